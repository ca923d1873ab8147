//! Online backup: copies a prefix of every log, then recovers the copy to verify and index it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::hosting::ShortagePolicy;
use alluvium_log_manager::lifecycle::CleaningGate;
use alluvium_log_manager::{Copies, LogManager};
use alluvium_recovery::evidence::StartFile;
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::Io;
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::platform::Shortage;
use parking_lot::Mutex;

use super::engine::{Engine, broker_config, stop_manager};
use crate::disk::directory::create_dir;
use crate::log::backup_copy::{LogCopy, Snapshot, Threat, refuse_missing};
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::options::Options;

/// The partial directories that failed backups could not delete.
static ABANDONED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

impl Engine {
    /// See [`Store::backup`](crate::Store::backup).
    pub(crate) fn backup(&self, destination: &Path) -> Result<()> {
        self.check_open()?;
        for (partition, _) in self.report.dirs.iter().flat_map(|dir| &dir.not_loaded) {
            self.disk.manager.log(partition)?;
        }
        let destination = resolve_destination(destination, &self.path)?;
        self.logs.load_all(&self.logs.deferred_names()).pop().map_or(Ok(()), |it| Err(it.1))?;
        let mut name = destination.file_name().unwrap_or_default().to_owned();
        name.push(".partial");
        let partial = destination.with_file_name(name);
        let template = if destination.try_exists()? { &destination } else { &self.path };
        let access = FileAccess::of(&fs::metadata(template)?);
        remove_abandoned(&partial)?;
        access.create_dir(&partial).map_err(|error| {
            let exists = error.kind() == io::ErrorKind::AlreadyExists;
            let action = "back up until a running backup ends, or until you remove";
            Error::io(if exists { action } else { "create directory" }, &partial)(error)
        })?;
        let result = copy_tiers(self, &partial).and_then(|logs| {
            verify(&logs, &partial)?;
            // A concurrent close or disk failure hides logs from the manager's list.
            self.check_open()?;
            let (io, parent) = (Io::new(), destination.parent().unwrap_or(&destination));
            // Opened first, so that a lack of descriptors cannot fail the call after the rename.
            let renamed = File::open(parent).and_then(|opened| {
                io.rename(&partial, &destination)?;
                io.sync_dir_with(parent, Some(&opened))
            });
            renamed.map_err(Error::io("move the backup to", &destination))
        });
        if result.is_err() {
            // This call created the directory. The first error is the one to report.
            ABANDONED.lock().insert(partial.clone());
            drop(remove_abandoned(&partial));
        }
        result
    }
}

/// Deletes `partial` if a failed backup in this process could not. Any other may be in use.
fn remove_abandoned(partial: &Path) -> Result<()> {
    let mut abandoned = ABANDONED.lock();
    if abandoned.contains(partial) {
        match fs::remove_dir_all(partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove", partial)(error));
            }
            _ => abandoned.remove(partial),
        };
    }
    Ok(())
}

/// Validates the destination, creates its parent and returns its absolute path.
fn resolve_destination(path: &Path, store: &Path) -> Result<PathBuf> {
    let reject = |why| Error::invalid(format!("backup destination {} {why}", path.display()));
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok());
    if existing.is_some_and(|dir| dir.starts_with(store)) {
        return Err(reject("is inside the store"));
    }
    let is_free = match fs::read_dir(&path).and_then(|mut dir| dir.next().transpose()) {
        Err(error) if Shortage::of(&error).is_some() => {
            return Err(Error::io("list", &path)(error));
        }
        Err(_) => !path.exists(),
        Ok(first) => first.is_none(),
    };
    match path.parent().zip(path.file_name()) {
        Some((parent, name)) if is_free => Ok(create_dir(parent)?.join(name)),
        _ => Err(reject("must be a new or empty directory")),
    }
}

/// Also downloads the remote segments. Two stores that shared them would delete each other's.
fn copy_tiers(engine: &Engine, to: &Path) -> Result<Vec<Snapshot>> {
    let _paused = engine.disk.tiering().map(|tiering| tiering.pause());
    let _no_retention = engine.disk.deletions.begin_backup();
    let Some(tiering) = engine.disk.tiering() else { return copy_logs(engine, to) };
    let mut logs = copy_logs(engine, to)?;
    for log in &mut logs {
        log.segment_sizes.extend(tiering.download(&log.partition.to_string(), &log.view, to)?);
    }
    Ok(logs)
}

fn copy_logs(engine: &Engine, to: &Path) -> Result<Vec<Snapshot>> {
    let no_deletion = engine.disk.deletions.exclude_deletions();
    let registry = engine.logs.lock();
    let partitions = engine.disk.manager.partitions();
    for partition in &partitions {
        engine.gate.abort_and_pause(partition);
    }
    let logs = snapshot(engine, to);
    for log in logs.iter().flatten() {
        match registry.get(log.partition.topic()) {
            Some(open) => open.holds.set_backup(log),
            // The state log can be rewritten at any time, but is never truncated.
            None => log.preserve(Threat::DeleteBelow(u64::MAX)),
        }
    }
    drop((registry, no_deletion));
    let copied = logs.and_then(|logs| logs.into_iter().map(|log| log.finish()).collect());
    for partition in &partitions {
        engine.gate.resume(partition);
    }
    copied
}

fn snapshot(engine: &Engine, to: &Path) -> Result<Vec<Arc<LogCopy>>> {
    let _no_round = engine.rounds.exclude();
    let (_no_appends, pins) = (engine.disk.reserve.block_appends(), Arc::default());
    let snapshot = |partition: &TopicPartition| {
        LogCopy::new(partition.clone(), engine.disk.manager.log(partition)?, to, &pins)
            .map(Arc::new)
    };
    // The state log can be created up to here.
    engine.disk.manager.partitions().iter().map(snapshot).collect()
}

/// Recovers the copy, which checks every CRC and builds the indexes and producer state.
fn verify(logs: &[Snapshot], dir: &Path) -> Result<()> {
    let starts: OffsetCheckpoint =
        logs.iter().map(|log| (log.partition.clone(), log.view.log_start_offset)).collect();
    starts.write(&Io::new(), CheckpointKind::LogStart, dir)?;
    let mut start_files = Vec::new();
    for path in logs.iter().map(|log| dir.join(log.partition.to_string())) {
        start_files.extend(StartFile::read(&Io::new(), &path)?.map(|file| (path, file)));
    }
    // A replica's recovery truncates at the first invalid batch, which the sizes then reveal.
    let options =
        LogManager::options(broker_config(dir, &Options::default())?).copies(Copies::Replicated);
    let (manager, _) = options.shortage_policy(ShortagePolicy::Retry).start()?;
    for Snapshot { partition, segment_sizes, .. } in logs {
        let copied: u64 = segment_sizes.iter().copied().map(u64::from).sum();
        let valid = manager.log(partition)?.size_bytes();
        if valid != copied {
            let message = format!(
                "cannot back up {partition}: only {valid} of {copied} bytes are valid; \
                 run `alluvium verify`"
            );
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        // The copy has no recovery point, so its startup accepts the gaps that it finds.
        refuse_missing(manager.log(partition)?.hosting().missing_at_open().to_vec())?;
        refuse_missing(manager.log(partition)?.missing_offsets()?)?;
    }
    stop_manager(&manager)?;
    drop(manager);
    // A replica's startup clears the gapless offset.
    for (path, file) in start_files {
        file.store(&Io::new(), &path, true)?;
    }
    record_evidence(dir)
}

/// Opens the verified copy as a store does, which completes its start files and manifests.
fn record_evidence(dir: &Path) -> Result<()> {
    let options = LogManager::options(broker_config(dir, &Options::default())?);
    let (manager, _) = options.copies(Copies::Sole).start()?;
    stop_manager(&manager)
}
