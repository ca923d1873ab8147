//! The store's rules, for tools that change the files of a closed store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::hosting::CompactionGuard;
use alluvium_log_manager::node::{LogDir, PartitionPath};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, TopicPartition};
use alluvium_segment::{Io, PartitionDirState, files};

use super::read_only::interrupted;
use crate::disk::directory::refuse_broker;
use crate::disk::entries::{Change, Entries, LOST, key, set};
use crate::disk::source::Source;
use crate::disk::state_log::{NAME, is_foreign};
use crate::log::consumers::{consumers, slowest};
use crate::log::deletion::holds::protected_consumers;
use crate::log::record_gaps::{after_last_record, joined, skip};
use crate::log::truncate::plan::{Target, check_whole_batches};
use crate::values::error::{Error, Result};
use crate::values::limits::Limits;
use crate::values::units::from_offset;

/// The key and value of a record that a repair tool appends to the state log.
pub type StateChange = (Vec<u8>, Option<Vec<u8>>);

fn encode((key, value): Change) -> StateChange {
    (key.into_bytes(), value)
}

/// The consumer positions, limits and commit decisions of a closed store, for repair tools.
///
/// It writes nothing. Applications use [`Store`](crate::Store), which applies the same rules.
///
/// # Examples
///
/// ```
/// use alluvium_store::log_manager::node::PartitionPath;
/// use alluvium_store::{Config, Store, StoreState};
///
/// let dir = tempfile::tempdir()?;
/// Store::open(&dir)?.log_with("jobs", Config::queue())?;
///
/// let state = StoreState::of_store(dir.path())?.unwrap();
/// let jobs = PartitionPath::resolve(&dir.path().join("jobs-0"))?;
/// assert!(state.log(&jobs).unwrap().compaction_guard().is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct StoreState {
    entries: Entries,
    /// Whether an application owns the log that has the state log's name.
    is_foreign: bool,
}

impl StoreState {
    /// Returns whether a store may open `dir`, which need not exist. It never opens a broker's.
    #[must_use]
    pub fn applies_to(dir: &Path) -> bool {
        refuse_broker(dir).is_ok()
    }

    /// Reads the state of the store in `dir`. Returns `None` for any other directory.
    ///
    /// # Errors
    ///
    /// Fails if the state log cannot be read for a reason other than corruption.
    pub fn of_store(dir: &Path) -> Result<Option<Self>> {
        let state_log = dir.join(TopicPartition::new(NAME, 0).to_string());
        if !Self::applies_to(dir) {
            return Ok(None);
        }
        if state_log.try_exists().map_err(Error::io("open", &state_log))? {
            return Self::read(&state_log).map(Some);
        }
        let own = [files::RESERVE, files::JOURNAL[0]];
        Ok(own.iter().any(|it| dir.join(it).exists()).then(Self::default))
    }

    /// Reads the partition directory of a state log.
    ///
    /// # Errors
    ///
    /// Fails like [`of_store`](Self::of_store).
    pub fn read(state_log: &Path) -> Result<Self> {
        let source = Source::Dir(state_log.into());
        let is_foreign = is_foreign(&source)?;
        let entries = if is_foreign { Entries::default() } else { Entries::read(&source)?.0 };
        Ok(Self { entries, is_foreign })
    }

    /// Like [`read`](Self::read), but gives the consumers of `logs` their positions at `time_ms`.
    /// A consumer that was created later gets its first position.
    ///
    /// # Errors
    ///
    /// Also returns `InvalidInput` if those positions are deleted, or one was being committed.
    pub fn read_at(state_log: &Path, logs: &[&str], time_ms: i64) -> Result<Self> {
        let (mut state, source) = (Self::read(state_log)?, Source::Dir(state_log.into()));
        let all = logs.iter().flat_map(|it| state.entries.under(key::consumer(it, "")));
        let mut positions: BTreeMap<_, _> = all.map(|it| (it.0.clone(), None)).collect();
        let (mut first_ms, mut is_late, mut then) = (None, false, Entries::default());
        source.salvage(|record| {
            first_ms = first_ms.or(record.timestamp_ms);
            is_late |= record.timestamp_ms > Some(time_ms);
            let key = record.key_str().unwrap_or_default().to_owned();
            match positions.get_mut(&key) {
                Some(position) if !is_late || position.is_none() => *position = record.value,
                None if !is_late => then.apply((key, record.value)),
                _ => {}
            }
            true
        })?;
        if positions.keys().any(|it| then.get(&key::tentative(it)).is_some()) {
            return Err(Error::invalid(format!(
                "an atomic write was moving a consumer at time {time_ms}; use another time, or \
                 restore the whole store"
            )));
        }
        let is_rewritten = !positions.is_empty() && source.start_offset()? > 0;
        if let Some(first_ms) = first_ms.filter(|it| is_rewritten && *it > time_ms) {
            return Err(Error::invalid(format!(
                "the consumer positions at time {time_ms} are unknown, because the state log \
                 starts at {first_ms}; use a later time or an earlier backup"
            )));
        }
        for position in positions {
            state.entries.apply(position);
        }
        Ok(state)
    }

    /// Returns whether no entry is lost, and no atomic write awaits recovery.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.entries.get(LOST).is_none() && self.entries.under(key::tentative("")).next().is_none()
    }

    /// Returns the changes that replace the entries of `log` with those in `saved`.
    #[must_use]
    pub fn restore(&self, log: &str, saved: &Self) -> Vec<StateChange> {
        let mut changes = BTreeMap::from_iter(self.entries.removal(key::all(log)));
        changes
            .extend(saved.entries.under(key::all(log)).map(|it| (it.0.clone(), Some(it.1.into()))));
        changes.retain(|key, value| self.entries.get(key) != value.as_deref());
        changes.into_iter().map(encode).collect()
    }

    /// Returns the other logs that may keep their part of an atomic write if only `logs` return to
    /// the `saved` state. The state does not show which logs and consumers shared a write.
    #[must_use]
    pub fn split_by_rollback(&self, logs: &[&str], saved: &Self) -> BTreeSet<&str> {
        let has_commits = |log: &str| {
            let last = |it: &Self| it.entries.offsets(key::decision(log, "")).map(|it| it.1).max();
            last(self) > last(saved)
        };
        let has_acks = |log: &str| {
            let old: BTreeMap<_, _> = saved.entries.offsets(key::consumer(log, "")).collect();
            let mut new = self.entries.offsets(key::consumer(log, ""));
            new.any(|(key, position)| position > old.get(key).copied().unwrap_or(0))
        };
        let undoes_commits = logs.iter().any(|it| has_commits(it));
        let undoes_any = undoes_commits || logs.iter().any(|it| has_acks(it));
        let mut others: BTreeSet<_> =
            self.entries.under(String::new()).filter_map(|it| key::log_of(it.0)).collect();
        others.retain(|it| !logs.contains(it));
        others.retain(|it| (undoes_any && has_commits(it)) || (undoes_commits && has_acks(it)));
        others
    }

    /// Returns the change that makes the store report lost entries.
    #[must_use]
    pub fn loss_marker() -> StateChange {
        encode(set(LOST.into(), 1))
    }

    /// Returns the rules for a partition of this store, unless the store ignores that directory.
    #[must_use]
    pub fn log<'a>(&'a self, partition: &'a PartitionPath) -> Option<OfflineLog<'a>> {
        let name = partition.name()?;
        let is_log = name.partition == 0 && name.state == PartitionDirState::Current;
        is_log.then_some(OfflineLog { state: self, name: &name.topic, partition })
    }
}

/// The rules for changing one log of a closed store. See [`StoreState`].
#[derive(Clone, Copy, Debug)]
pub struct OfflineLog<'a> {
    state: &'a StoreState,
    name: &'a str,
    partition: &'a PartitionPath,
}

impl OfflineLog<'_> {
    /// Returns whether this is the state log, whose records only the store may delete.
    #[must_use]
    pub fn is_state_log(&self) -> bool {
        self.name == NAME && !self.state.is_foreign
    }

    /// Checks that a tool may delete or replace records of this log, which has `offsets`.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` for the state log, and if recovery needs the log as a crash left it.
    pub fn check_change(&self, offsets: Range<Offset>) -> Result<()> {
        if self.is_state_log() {
            return Err(self.refusal(
                "holds the consumer positions and limits of all logs; change them with \
                 `Consumer::seek` or `Store::log_with`",
            ));
        }
        let (entries, offsets) =
            (&self.state.entries, from_offset(offsets.start)..from_offset(offsets.end));
        // Recovery would append the kept batch to any log that ends below it.
        let kept = entries.get(&key::kept_batch(self.name)).map(|_| "has an unfinished truncation");
        match interrupted(entries, self.name, &self.source(), &offsets).or(kept) {
            Some(problem) => {
                Err(self.refusal(&format!("{problem}; open and close the store first")))
            }
            None => Ok(()),
        }
    }

    /// Checks that deleting the batches from `offset` on keeps all earlier records as they are.
    /// `offsets` are the local offsets, and `active` is the base offset of the last segment.
    ///
    /// # Errors
    ///
    /// Fails like [`check_change`](Self::check_change). Returns `InvalidInput` for an `offset`
    /// inside a batch or a transaction, or in a segment that may be compacted or uploaded.
    pub fn check_truncation(
        &self,
        offset: Offset,
        offsets: Range<Offset>,
        active: Offset,
        config: &LogConfig,
    ) -> Result<()> {
        self.check_change(offsets.clone())?;
        let has_remote_records = config.remote_storage() && active.get() > 0;
        if has_remote_records && offset < active {
            return Err(self.refusal(&format!(
                "may have offset {offset} in its bucket; truncate at {active} or later"
            )));
        }
        if offset >= offsets.end || (offset <= offsets.start && !has_remote_records) {
            return Ok(());
        }
        let compacted = if config.cleanup_policy().compacts() {
            Some(active)
        } else {
            let checkpoints = LogDir::new(self.partition.log_dir()).checkpoints(&Io::new())?;
            checkpoints.offset(CheckpointKind::Cleaner, &TopicPartition::new(self.name, 0))
        };
        let target = Target {
            name: self.name,
            source: self.source(),
            offsets: from_offset(offsets.start)..from_offset(offsets.end),
            compacted_below: compacted.map_or(0, from_offset),
            has_remote_records,
        };
        check_whole_batches(&target, from_offset(offset))
    }

    /// Returns the guard that keeps the tombstones that a consumer has yet to read.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` for a queue or a capped log.
    pub fn compaction_guard(&self) -> Result<Arc<dyn CompactionGuard>> {
        let entries = &self.state.entries;
        if Limits::read(entries, self.name) != Limits::default() {
            return Err(self.refusal("is a queue or has `max_bytes`, and cannot be compacted"));
        }
        let positions = protected_consumers(entries, self.name).into_iter().map(|it| it.1);
        let unknown = entries.check_complete().is_err().then_some(0);
        Ok(Arc::new(TombstonesFrom(positions.chain(unknown).min().unwrap_or(u64::MAX))))
    }

    /// Plans the deletion of the oldest `offsets`. Returns the consumers that lose records, and the
    /// change that lets the others pass deleted transaction markers.
    #[must_use]
    pub fn plan_deletion(&self, offsets: Range<Offset>) -> (Vec<String>, Option<StateChange>) {
        let (entries, name) = (&self.state.entries, self.name);
        let (start, end) = (from_offset(offsets.start), from_offset(offsets.end));
        if start >= end || slowest(entries, name).is_none_or(|it| it >= end) {
            return (Vec::new(), None);
        }
        // Unreadable offsets count as records.
        let gap = after_last_record(self.source(), start..end).unwrap_or(end)..end;
        let behind = consumers(entries, name, start).into_iter().filter(|it| it.1 < gap.start);
        let is_new = skip(entries, name, gap.start, end) < end;
        (behind.map(|it| it.0).collect(), is_new.then(|| encode(joined(entries, name, &gap))))
    }

    /// Reads every committed record, and returns the offsets that are corrupt or lost.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read for another reason.
    pub fn verify(&self) -> Result<Vec<Range<u64>>> {
        super::read::read_partition(self.partition.path(), ..)?.scan.unreadable()
    }

    fn source(&self) -> Source {
        Source::Dir(self.partition.path().into())
    }

    fn refusal(&self, reason: &str) -> Error {
        Error::invalid(format!("log `{}` {reason}", self.name))
    }
}

/// Keeps the tombstones at and after an offset.
#[derive(Debug)]
struct TombstonesFrom(u64);

impl CompactionGuard for TombstonesFrom {
    fn compactable_below(&self, _: Offset) -> Offset {
        Offset::MAX
    }

    fn may_remove_tombstones(&self, last_offset: Offset, _: u64) -> bool {
        from_offset(last_offset) < self.0
    }
}
