//! The deliberate durability bugs, as patches to the storage crates.

use crate::patch::Patch;

/// The environment variable that names the enabled fault.
pub const VARIABLE: &str = "ALLUVIUM_MUTANT";

/// A bug that is compiled in and enabled at run time.
#[derive(Debug)]
pub struct Fault {
    pub name: &'static str,
    pub description: &'static str,
    pub(super) file: &'static str,
    pub(super) old: &'static str,
    /// The replacement. `$old` is the replaced text, and `$on` is whether the fault is enabled.
    pub(super) new: &'static str,
}

impl Fault {
    pub(super) fn patch(&self) -> Patch {
        let Self { name, file, old, new, .. } = *self;
        let on = format!("std::env::var_os({VARIABLE:?}).is_some_and(|name| name == {name:?})");
        Patch { file, old, new: new.replace("$old", old).replace("$on", &on) }
    }
}

/// Returns the patches of all faults. They are applied together.
pub fn patches() -> Vec<Patch> {
    [WRITE_FAULTS, SHARED_FAULTS, RECOVERY_FAULTS, JOURNAL_FAULTS, STORE_FAULTS, ATOMIC_FAULTS]
        .into_iter()
        .flatten()
        .map(Fault::patch)
        .collect()
}

/// Faults in the syncs that appends or logs share.
pub const SHARED_FAULTS: &[Fault] = &[
    Fault {
        name: "early-response",
        description: "a synced append is acknowledged before its sync",
        file: "log-manager/log/src/log/durability/deferred.rs",
        old: "self.owed.store(end.get(), Ordering::Release);",
        new: "if $on { return is_due; } $old",
    },
    Fault {
        name: "unsynced-shutdown",
        description: "a shutdown does not sync the file system",
        file: "log-manager/log/src/log/durability/shared_sync.rs",
        old: "let _one_at_a_time = self.syncing.lock();",
        new: "if $on { return true; } $old",
    },
];

/// Faults in the write path.
pub const WRITE_FAULTS: &[Fault] = &[
    Fault {
        name: "no-directory-sync",
        description: "no directory is synced",
        file: "segment/src/io.rs",
        old: "self.ask(|| IoCall::SyncDir { path }).map_err(failed_sync)?;",
        new: "if $on { return Ok(()); } $old",
    },
    Fault {
        name: "no-log-sync",
        description: "no log file is synced",
        file: "segment/src/io.rs",
        old: "sync_data(file)",
        new: "if $on && path().extension() == Some(\"log\".as_ref()) { return Ok(()); } $old",
    },
    Fault {
        name: "swapped-rename",
        description: "old segments are renamed before the new ones have `.swap`",
        file: "segment/src/replace.rs",
        old: "        steps\n    }",
        new: "steps.sort_by_key(|step| \
              !($on && matches!(step, ReplaceStep::Rename { to: Suffix::Deleted, .. }))); $old",
    },
    Fault {
        name: "early-marker",
        description: "the clean-shutdown marker is written before the logs are closed",
        file: "log-manager/src/manager/stop.rs",
        old: "let threads = sync_threads(logs.len(), &self.pool);",
        new: "if $on { self.mark_clean(dir, broker_epoch); } $old",
    },
    Fault {
        name: "early-recovery-point",
        description: "the checkpoint has the log end for the recovery point",
        file: "log-manager/src/manager/checkpoints.rs",
        old: "Some(log.recovery_point())",
        new: "if $on { Some(log.log_end_offset()) } else { $old }",
    },
    Fault {
        name: "early-resume-point",
        description: "the resume point is stored before the log is flushed",
        file: "log-manager/log/src/log/durability/resume.rs",
        old: "self.flush(offset_after(offset, 1), offset)?;",
        new: "if $on && let Some(bytes) = &snapshot { \
              let path = SnapshotDir::with_offsets(&self.dir, [].into()).path(offset); \
              replace_file(self.dir.io(), &path, bytes)?; \
              point.store(self.dir.io(), &self.dir.path(), true)?; } $old",
    },
    Fault {
        name: "late-recovery-point",
        description: "a truncation runs before the checkpoint is lowered",
        file: "log-manager/log/src/log/offsets.rs",
        old: "keeper.lower(offset)",
        new: "if $on { return Ok(()); } $old",
    },
    Fault {
        name: "forgotten-log-start",
        description: "retention deletes segments without persisting the log start",
        file: "log-manager/log/src/log/offsets/log_start.rs",
        old: "let kept = keeper.keep_log_start(",
        new: "if $on { return Ok(true); } $old",
    },
    Fault {
        name: "unsynced-cut",
        description: "a truncation is not synced",
        file: "log-manager/log/src/log/write/truncation.rs",
        old: "fn sync_truncation(&mut self, shared: &Shared) -> Result<(), LogError> {",
        new: "$old if $on { return Ok(()); }",
    },
    Fault {
        name: "unsynced-name",
        description: "a new log is used before its directory entry is durable",
        file: "log-manager/src/manager/create.rs",
        old: "fn sync_name(&self, dir: &DataDir) -> Result<(), FileError> {",
        new: "$old if $on { return Ok(()); }",
    },
    Fault {
        name: "unsynced-snapshots",
        description: "the producer snapshot that a roll writes is not synced",
        file: "log-manager/log/src/log/write/snapshots.rs",
        old: "let offsets = std::mem::take(&mut writer.unsynced_snapshots);",
        new: "if $on { return Ok(false); } $old",
    },
    Fault {
        name: "unsynced-leftovers",
        description: "indexes that a killed process has written are not synced",
        file: "segment/src/segment.rs",
        old: "opened.mark_indexes_unsynced();\n            opened.mark_transactions_unsynced();",
        new: "if !$on { $old }",
    },
];

/// Faults in recovery. These mutants run the explorer themselves.
pub const RECOVERY_FAULTS: &[Fault] = &[Fault {
    name: "trusted-snapshot",
    description: "a producer snapshot past the log end is loaded",
    file: "recovery/src/producers/snapshots.rs",
    old: "outside.copied()",
    new: "$old.filter(|_| !$on)",
}];

/// Faults in the commit journal, which only a store has.
pub const JOURNAL_FAULTS: &[Fault] = &[
    Fault {
        name: "early-journal-reuse",
        description: "a journal file is reused before its segments are synced",
        file: "log-manager/log/src/log/durability/shared_sync.rs",
        old: "logs.filter(|log| log.has_unsynced_batches())",
        new: "$old.filter(|_| !$on)",
    },
    Fault {
        name: "trusting-replay",
        description: "replay takes equal bytes in the page cache for written",
        file: "recovery/src/journal.rs",
        old: "restore::distrust_cache(io, &log_dir.join(name), entries)?;",
        new: "if !$on { $old }",
    },
    Fault {
        name: "stale-journal-lap",
        description: "a released lap keeps its header, so its entries are replayed",
        file: "store/src/disk/journal/file.rs",
        old: "self.aligned(0, BLOCK_BYTES).fill(0);",
        new: "if $on { return Ok(true); } $old",
    },
    Fault {
        name: "stale-journal-entry",
        description: "records are removed while the journal has them",
        file: "store/src/disk/journal/member.rs",
        old: "let laps = self.coverage.lock().laps;",
        new: "if $on { return Ok(()); } $old",
    },
];

/// Faults in a store's atomic writes.
pub const ATOMIC_FAULTS: &[Fault] = &[
    Fault {
        name: "early-decision",
        description: "the decision of an atomic write counts without its batches",
        file: "store/src/commit/round.rs",
        old: "(key::tentative(key), value.clone())",
        new: "if $on { (key.clone(), value.clone()) } else { $old }",
    },
    Fault {
        name: "unsynced-output",
        description: "an atomic write does not sync the batches that bypass the journal",
        file: "store/src/commit/output.rs",
        old: "commit_below(&self.log.raw, to_offset(self.next)).map(drop)",
        new: "if $on { return Ok(()); } $old",
    },
];

/// Faults in a store's unjournaled appends and truncations.
pub const STORE_FAULTS: &[Fault] = &[
    Fault {
        name: "trusting-load",
        description: "a load takes valid batches in the page cache for written",
        file: "recovery/src/loader/failed_sync.rs",
        old: "if config.clean_shutdown {",
        new: "if $on || config.clean_shutdown {",
    },
    Fault {
        name: "unsaved-kept-batch",
        description: "a batch is split before the part that stays is saved",
        file: "store/src/log/truncate.rs",
        old: "self.disk.commit_state(|_| Ok(vec![(key::kept_batch(name), Some(kept.clone()))]))?;",
        new: "if !$on { $old }",
    },
];
