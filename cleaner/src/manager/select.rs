//! Selects the next log to compact.

use std::collections::BTreeSet;
use std::slice;
use std::sync::atomic::Ordering;

use alluvium_log_manager::tasks::TaskKind;
use alluvium_log_manager::{Log, LogError, ManagerError};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::TopicPartition;
use alluvium_segment::platform::Shortage;

use super::candidate::{Candidate, DirtyRange};
use super::job::{Job, catch_panic, disk_failed};
use super::ranking::{Moment, Ranking};
use super::uncleanable::has_room;
use super::{Outcome, Round, Shared};
use crate::error::CleanError;
use crate::open_log::roll_if_overdue;

impl Shared {
    /// Compacts at most one log, then applies retention. `thread` is 0 for `tick` calls.
    ///
    /// A round that can reuse `ranking` touches only the log that it compacts. A round is idle only
    /// after it has inspected every log.
    pub(super) fn round(&self, thread: usize, ranking: &mut Ranking) -> Round {
        self.delete_leftovers(thread);
        if ranking.reuse(self.moment())
            && let Some((partition, outcome)) = self.clean_dirtiest(thread, ranking)
        {
            let segments_deleted = self.retention(thread, slice::from_ref(&partition));
            return Round { partition: Some(partition), outcome, segments_deleted };
        }
        self.prune_marks();
        let started = self.moment();
        let failing = self.logs.tasks().status(TaskKind::Compaction).failing;
        // A log whose policy has changed can still have a failure to clear.
        let mut partitions = if failing.is_empty() {
            self.logs.cleaning().compacted_partitions()
        } else {
            self.logs.hosting().active_partitions()
        };
        let inspected = partitions.len();
        partitions.retain(|partition| {
            let log = self.logs.log(partition);
            log.is_ok_and(|it| is_compacted(&it) || failing.contains(it.name()))
                && self.serves(thread, partition)
        });
        *ranking = Ranking::new(self.due_logs(thread, &partitions, &failing), inspected, started);
        let (partition, outcome) = self.clean_dirtiest(thread, ranking).unzip();
        let segments_deleted = self.retention(thread, &partitions);
        self.gauge(thread);
        Round { partition, outcome: outcome.unwrap_or(Outcome::Idle), segments_deleted }
    }

    fn moment(&self) -> Moment {
        let generation = self.generation.load(Ordering::Acquire);
        Moment { monotonic_ms: self.clock.monotonic_ms(), generation }
    }

    /// Makes the next round of each thread, and the next `tick`, inspect every log.
    pub(super) fn expire_rankings(&self) {
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Returns the index of a thread's log directory, or `None` for `tick` calls, which serve all.
    fn dir_of(&self, thread: usize) -> Option<usize> {
        thread.checked_sub(1)?.checked_rem(self.dirs.len())
    }

    /// Returns whether a thread may wait for the disk of `partition`.
    pub(super) fn serves(&self, thread: usize, partition: &TopicPartition) -> bool {
        let is_in = |dir: usize| self.logs.dir_of(partition).is_ok_and(|it| it == self.dirs[dir]);
        self.dirs.len() == 1 || self.dir_of(thread).is_none_or(is_in)
    }

    /// Compacts the first log of `ranking` that is still due. Returns `None` if there is none.
    ///
    /// Source: `LogCleanerManager.grabFilthiestCompactedLog` in Kafka.
    fn clean_dirtiest(
        &self,
        thread: usize,
        ranking: &mut Ranking,
    ) -> Option<(TopicPartition, Outcome)> {
        let now = self.clock.now();
        while let Some(partition) = ranking.pop() {
            // Since the ranking, the log may have moved, or failed on another thread.
            if !self.serves(thread, &partition) || !self.may_try(&partition) {
                continue;
            }
            let Some(claim) = self.gate.begin(&partition) else { continue };
            let limit = || (!claim.must_stop()).then(|| self.config.read().threads.max(1));
            let turn = match self.dir_of(thread).map(|_| self.turns.wait(thread, limit)) {
                Some(None) => return Some((partition.clone(), Outcome::Stopped)),
                turn => turn.flatten(),
            };
            let job = Job { claim, thread, turn };
            // The wait for a turn can be long.
            let now = if job.turn.is_some() { self.clock.now() } else { now };
            // Inspect the log again: it may have been truncated before it was claimed.
            let outcome = match self.due(&partition, now) {
                Ok(Some(candidate)) => self.clean_until_full(candidate, &job, now),
                Ok(None) => continue,
                Err(error) => self.failed(&partition, error),
            };
            drop(job);
            return Some((partition, outcome));
        }
        None
    }

    /// Compacts a claimed log. Repeats a run that lacked room if it freed enough space itself.
    fn clean_until_full(&self, mut candidate: Candidate, job: &Job<'_>, now: Timestamp) -> Outcome {
        loop {
            let outcome = self.clean(&candidate, job, now);
            let Outcome::Failed(reason) = &outcome else { return outcome };
            if has_room(&candidate.log, reason) != Some(true) {
                return outcome;
            }
            let Ok(Some(next)) = catch_panic(|| self.inspect(&candidate.partition, now)) else {
                return outcome;
            };
            // Keep the range, so that appends cannot prolong the loop.
            let next = Candidate { range: candidate.range, ..next };
            if next.input_bytes() >= candidate.input_bytes() {
                return outcome;
            }
            candidate = next;
        }
    }

    /// Returns those of `partitions` that are due, with their dirty ratios.
    fn due_logs(
        &self,
        thread: usize,
        partitions: &[TopicPartition],
        failing: &BTreeSet<String>,
    ) -> Vec<(f64, TopicPartition)> {
        let now = self.clock.now();
        let mut due = Vec::new();
        let (mut max_ratio, mut max_overdue) = (0_f64, 0);
        for partition in partitions {
            if !self.gate.is_free(partition) || !self.may_try(partition) {
                continue;
            }
            match catch_panic(|| self.inspect_unclaimed(partition, now)) {
                Ok(Some(candidate)) => {
                    let ratio = candidate.range.ratio();
                    max_ratio = max_ratio.max(ratio);
                    max_overdue = max_overdue.max(candidate.range.overdue_ms);
                    if !candidate.is_due() {
                        self.not_due(partition, failing);
                    } else if !self.still_lacks_room(&candidate) {
                        due.push((ratio, candidate.partition));
                    }
                }
                Ok(None) => self.not_due(partition, failing),
                Err(error) => drop(self.failed(partition, error)),
            }
        }
        self.stats.record_selection(self.dir_of(thread), max_ratio, max_overdue);
        due
    }

    /// Returns when the maximum lag makes a compaction due. Returns time 0 if one is running, has
    /// failed or can become due for another reason.
    pub(super) fn deadline(&self, partition: &TopicPartition) -> Option<Timestamp> {
        let has_failed = self.uncleanable.lock().contains_key(partition);
        // By then, every compaction lag has passed.
        let inspected = (!has_failed && self.gate.is_free(partition))
            .then(|| catch_panic(|| self.inspect(partition, Timestamp::new(i64::MAX))));
        let Some(Ok(candidate)) = inspected else { return Some(Timestamp::new(0)) };
        let roll = self.roll_deadline(candidate.as_ref()?).unwrap_or(Some(Timestamp::new(0)));
        let Some(Candidate { view, range, .. }) = candidate.filter(Candidate::is_due) else {
            return roll;
        };
        let is_dirty = range.ratio() > view.config.min_cleanable_dirty_ratio();
        let due = Timestamp::new(if is_dirty { 0 } else { i64::MAX - range.overdue_ms });
        Some(roll.map_or(due, |it| it.min(due)))
    }

    /// Returns the time after which the cleaner rolls a log for its maximum lag.
    fn roll_deadline(&self, candidate: &Candidate) -> Result<Option<Timestamp>, CleanError> {
        let Candidate { log, view, range, .. } = candidate;
        if self.logs.hosting().caller_owns_cleanup() || range.first_dirty >= view.log_end_offset {
            return Ok(None);
        }
        log.cleaning()
            .compaction_roll_deadline()
            .map_err(|it| disk_failed(log, CleanError::segment(it)))
    }

    /// Inspects a log that the caller has not claimed, and rolls it if it is overdue.
    ///
    /// Claims the log before resetting an out-of-range checkpoint. Otherwise the reset could
    /// overwrite the checkpoint set by a concurrent truncation.
    fn inspect_unclaimed(
        &self,
        partition: &TopicPartition,
        now: Timestamp,
    ) -> Result<Option<Candidate>, CleanError> {
        let Some(found) = self.inspect(partition, now)? else { return Ok(None) };
        let must_roll = self.roll_deadline(&found)?.is_some_and(|it| it < now);
        if !must_roll && !found.range.is_reset {
            return Ok(Some(found));
        }
        let Some(_claim) = self.gate.begin(partition) else { return Ok(None) };
        if must_roll {
            roll_if_overdue(&found.log)?;
        }
        self.inspect_and_reset(partition, now)
    }

    fn due(
        &self,
        partition: &TopicPartition,
        now: Timestamp,
    ) -> Result<Option<Candidate>, CleanError> {
        let found = catch_panic(|| self.inspect_and_reset(partition, now))?;
        Ok(found.filter(Candidate::is_due))
    }

    /// Computes a log's dirty range. Returns `None` if the log is absent, closed or not compacted.
    fn inspect(
        &self,
        partition: &TopicPartition,
        now: Timestamp,
    ) -> Result<Option<Candidate>, CleanError> {
        let Ok(log) = self.logs.log(partition) else { return Ok(None) };
        let view = match log.cleaning().view() {
            Ok(view) => view,
            Err(LogError::Offline { .. }) => return Ok(None),
            Err(source) if Shortage::of(&source).is_some() => {
                return Err(CleanError::Log { source });
            }
            Err(_) => return Ok(None),
        };
        let awaits_guard = self.logs.hosting().caller_owns_cleanup()
            && log.cleaning().compaction_guard().is_none();
        if awaits_guard || !view.config.cleanup_policy().compacts() {
            return Ok(None);
        }
        let Ok(checkpoint) = self.logs.cleaning().cleaner_checkpoint(partition) else {
            return Ok(None);
        };
        let range = DirtyRange::of(&log, &view, checkpoint, now);
        let range = range.map_err(|error| disk_failed(&log, error))?;
        Ok(Some(Candidate { partition: partition.clone(), log, view, range }))
    }

    /// Inspects a claimed log and resets its checkpoint if that is out of range.
    fn inspect_and_reset(
        &self,
        partition: &TopicPartition,
        now: Timestamp,
    ) -> Result<Option<Candidate>, CleanError> {
        let Some(candidate) = self.inspect(partition, now)? else { return Ok(None) };
        if candidate.range.is_reset {
            let offset = candidate.range.first_dirty;
            if !candidate.view.config.cleanup_policy().deletes() {
                // Without the delete policy, retention does not explain the invalid checkpoint.
                tracing::warn!(%partition, %offset, "resetting out-of-range cleaner checkpoint");
            }
            self.set_checkpoint(partition, offset)?;
        }
        Ok(Some(candidate))
    }

    /// Updates the log's cleaner checkpoint.
    pub(super) fn set_checkpoint(
        &self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), CleanError> {
        self.logs.cleaning().set_cleaner_checkpoint(partition, offset).map_err(
            |error| match error {
                ManagerError::Log { source, .. } => CleanError::Log { source },
                source => CleanError::Checkpoint { source },
            },
        )
    }

    /// Applies retention to compacted logs and returns the number of deleted segments. This
    /// includes the pass that the log manager has left to a compaction.
    ///
    /// Source: `LogCleaner.cleanableLogs` and `deleteOldSegments` in Kafka.
    fn retention(&self, thread: usize, partitions: &[TopicPartition]) -> usize {
        if self.logs.hosting().caller_owns_cleanup() {
            return 0;
        }
        let mut deleted = 0;
        for partition in partitions.iter().filter(|it| self.serves(thread, it)) {
            let Some(log) = self.logs.log(partition).ok().filter(is_compacted) else { continue };
            let Some(_claim) = self.gate.begin(partition) else { continue };
            log.cleaning().warn_of_long_hold();
            // The log reports a failure itself.
            deleted += log.cleaning().retain_unless_compacting().unwrap_or(0);
        }
        deleted
    }
}

fn is_compacted(log: &Log) -> bool {
    log.config().cleanup_policy().compacts()
}

impl Candidate {
    /// Returns the size of the segments that a run rewrites.
    fn input_bytes(&self) -> u64 {
        let segments = self.view.segments.iter();
        let cleanable = segments.take_while(|it| it.base_offset() < self.range.first_uncleanable);
        cleanable.map(|segment| u64::from(segment.size_bytes())).sum()
    }

    fn is_due(&self) -> bool {
        self.range.is_due(self.view.config.min_cleanable_dirty_ratio())
    }
}
