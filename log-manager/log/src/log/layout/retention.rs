//! Applying retention and advancing the log start offset.
//!
//! While an only copy is open, age advances with the monotonic clock. A step of the wall clock
//! expires no record or tombstone, and a suspend delays retention. A segment that exists only in
//! remote storage ages from its upload.
//!
//! To keep transactions whole, an only copy starts at the last offset at which none was open, which
//! can be inside a segment. Overlapping ones may never pause, so after eight segments retention
//! splits one that has expired.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_node::LogConfig;
use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_recovery::SnapshotDir;
use alluvium_segment::{Segment, SegmentError, Suffix};
use tracing::field::Empty;

use crate::hosting::Hosting;
use crate::log::{Effects, Expired, Log, LogError, SegmentList, Shared, bytes_of};
use crate::retention::{
    RetentionFinding, RetentionPlan, RetentionRule, RetentionState, RuleEvaluator, end_of,
    pause_after,
};
use crate::tasks::TaskKind;
use crate::trace;

impl Log {
    /// Deletes the oldest segments that retention no longer keeps, and returns their number.
    ///
    /// Only whole segments below the high watermark are deleted. Their files are unlinked after
    /// `file.delete.delay.ms`, and reads in progress continue. A compact-only log loses only
    /// segments below the log start offset.
    ///
    /// An only copy counts a record's age from its arrival, if that is later than its timestamp,
    /// and keeps a transaction until all of it has expired. Within a week, it also erases trimmed
    /// records from its first segment. Quarantine files expire with the log's records.
    ///
    /// A tiered log also loses only segments below the log start offset, because the others may not
    /// have been uploaded.
    ///
    /// The deletions are durable on return, and a crash never leaves a readable gap. This costs one
    /// directory fsync per segment. If more than three segments are deleted and an
    /// [`OffsetKeeper`](crate::hosting::OffsetKeeper) stores the log start offset first, one fsync
    /// covers all.
    ///
    /// Appends continue concurrently. Truncation and compaction swaps wait for at most 500
    /// segments, and a close waits for one.
    ///
    /// Source: `UnifiedLog.deleteOldSegments` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Closed`, or `Segment` if timestamps cannot be read. A failed rename takes the log
    /// directory `Offline`, unless the cause is a [`Shortage`] that the
    /// [`ShortagePolicy`](crate::hosting::ShortagePolicy) retries, or that the pass has relieved.
    /// Segments already deleted stay deleted.
    pub fn delete_old_segments(&self) -> Result<usize, LogError> {
        let config = self.config();
        if self.shared.check_open().is_ok() {
            self.shared.store_arrivals_after_step();
        }
        let deleted = self.apply_retention(RetentionRule::of(&config), &config, None)?;
        // These follow the deletions, which can free the space that they need.
        if let Err(error) = self.roll_for_retention() {
            self.shared.record_failure(TaskKind::Retention, &error);
        }
        self.erase_deleted_records();
        Ok(deleted)
    }

    /// Applies `rules`. With `uploaded`, deletes only below it and keeps the log start offset.
    pub(super) fn apply_retention(
        &self,
        rules: &[RetentionRule],
        config: &LogConfig,
        uploaded: Option<Offset>,
    ) -> Result<usize, LogError> {
        let shared = &self.shared;
        let mut effects = Effects::default();
        let deleted = shared.delete_old_segments(rules, config, uploaded, &mut effects);
        effects.run(shared);
        match &deleted {
            Ok(count) => self.tasks().succeeded(TaskKind::Retention, self.name(), *count as u64),
            Err(error) => shared.record_failure(TaskKind::Retention, error),
        }
        if !matches!(deleted, Ok(0)) {
            shared.notifier.notify();
            shared.save_state_or_defer()?;
        }
        deleted
    }

    /// Returns what [`delete_old_segments`](Self::delete_old_segments) would do with each segment
    /// and why, without changing anything.
    ///
    /// # Errors
    ///
    /// Returns `Segment` if timestamps cannot be read.
    pub fn retention_plan(&self) -> Result<RetentionPlan, LogError> {
        let shared = &self.shared;
        let segments = shared.owned_segments();
        let state = shared.retention_state(None);
        Ok(RetentionPlan::new(&segments.to_vec(), &shared.config.load(), state)?)
    }
}

impl Hosting<'_> {
    /// Deletes only the segments that are entirely below the log start offset, and returns their
    /// number. This completes a deletion that a crash interrupted.
    ///
    /// # Errors
    ///
    /// See [`delete_old_segments`](Log::delete_old_segments).
    pub fn delete_segments_below_start(self) -> Result<usize, LogError> {
        self.log.apply_retention(&[RetentionRule::LogStart], &self.log.config(), None)
    }

    /// Returns the offset below which to delete in place of `base`, the base offset of a segment,
    /// so that the transactions that are open there go whole.
    ///
    /// If they overlap with later ones without a pause, or have not ended, this is `base`.
    #[must_use]
    pub fn end_of_transactions_at(self, base: Offset) -> Offset {
        let shared = &self.log.shared;
        pause_after(shared.owned_segments().all(), base, shared.log_start()).unwrap_or(base)
    }

    /// Returns whether [`delete_segments_below_start`](Self::delete_segments_below_start) has work.
    #[must_use]
    pub fn has_segment_below_start(self) -> bool {
        self.log.shared.has_segment_below_start()
    }
}

impl Shared {
    /// Applies each retention rule in chunks. The writer lock is held only to move the log start
    /// offset, to publish the list, and to re-evaluate a deletion that includes the active segment.
    fn delete_old_segments(
        self: &Arc<Self>,
        rules: &[RetentionRule],
        config: &LogConfig,
        uploaded: Option<Offset>,
        effects: &mut Effects,
    ) -> Result<usize, LogError> {
        let (name, segments, bytes) = (self.name(), Empty, Empty);
        let span = trace::info_span!("retention", log = name, segments, bytes).entered();
        let (mut deleted, mut deleted_bytes) = (0, 0);
        for &rule in rules {
            loop {
                // Released after each chunk, so that a waiting truncation can proceed.
                let layout = self.lock_layout(effects)?;
                let gone = self.delete_for(rule, config, uploaded, effects);
                // The next holder of the lock finds these segments gone, and may need their space.
                effects.publish_deletions(self);
                drop(layout);
                let gone = gone?;
                deleted += gone.len();
                deleted_bytes += bytes_of(&gone);
                if gone.len() < DELETE_CHUNK {
                    break;
                }
            }
        }
        if deleted > 0 {
            span.record("segments", deleted).record("bytes", deleted_bytes);
        }
        Ok(deleted)
    }

    /// Deletes and returns up to [`DELETE_CHUNK`] segments that have expired under `rule`.
    fn delete_for(
        self: &Arc<Self>,
        rule: RetentionRule,
        config: &LogConfig,
        uploaded: Option<Offset>,
        effects: &mut Effects,
    ) -> Result<Vec<Arc<Segment>>, LogError> {
        let (segments, judged_at) = (self.owned_segments(), self.retention_state(uploaded));
        let findings = RuleEvaluator::new(rule, config, judged_at, segments.all(), &self.pauses)?;
        if let Some(start) = findings.new_start() {
            self.expire_below(start, effects)?;
        }
        let mut count = self.count_expired(findings)?;
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut rolled = None;
        let mut writer = self.writer.lock();
        self.check_open()?;
        let watermark = self.high_watermark();
        if count == segments.len() || watermark < judged_at.high_watermark {
            // Re-evaluate: a concurrent append or a lowered high watermark may retain more.
            let segments = self.owned_segments();
            count = self.count_for(rule, config, &segments, self.retention_state(uploaded))?;
            if count == 0 {
                return Ok(Vec::new());
            }
            if count == segments.len() {
                match writer.roll(self, config, None, effects) {
                    Ok(_) => rolled = Some(Ok(())),
                    // Deleting the sealed segments frees the space for the next attempt.
                    Err(error) if count > 1 && self.is_mere_shortage(&error) => {
                        (count, rolled) = (count - 1, Some(Err(error)));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        trace::info!(log = self.name(), count, ?rule, "deleting old segments");
        let mut leaving = writer.expire_first(count, uploaded.is_some(), self, effects)?;
        drop(writer);
        let deletes_all = matches!(rolled, Some(Ok(())));
        let mut snapshots = Vec::new();
        let (count, removed) = match self.prepare_deletion(count, deletes_all, uploaded.is_some()) {
            Ok(is_start_kept) => self.rename_all(&mut leaving, is_start_kept, &mut snapshots),
            Err(error) => (0, Err(error)),
        };
        let mut gone = leaving.segments;
        gone.truncate(count);
        let mut writer = self.writer.lock();
        // The next pass deletes what is left, because it is below the log start offset.
        writer.restore_snapshots(leaving.snapshots);
        // Publish even after a failed rename, so that the list matches the disk.
        let list = self.segments().without_first(gone.len());
        writer.publish_segments(self, list);
        drop(writer);
        crate::metrics::segments_deleted(gone.len());
        effects.delete(config.file_delete_delay_ms(), gone.clone(), snapshots);
        removed.and(rolled.unwrap_or(Ok(()))).map(|()| gone)
    }

    /// Returns whether `error` is a shortage that has left the directory online, under any policy.
    fn is_mere_shortage(&self, error: &LogError) -> bool {
        Shortage::of(error).is_some() && self.health.failure().is_none()
    }

    /// Makes durable what must outlive `count` segments. Returns whether the log start offset is.
    fn prepare_deletion(
        &self,
        count: usize,
        deletes_all: bool,
        is_uploaded: bool,
    ) -> Result<bool, LogError> {
        let last = self.segments().all().take(count).last().map(|it| it.base_offset());
        self.release_journal(last.unwrap_or_default())?;
        // From here on, only the snapshots record the producers of these segments.
        self.sync_producer_state()?;
        if deletes_all {
            self.sync_new_segment_entry()?;
        }
        self.note_deletion(count);
        if is_uploaded {
            // Recovery cannot rebuild the epochs of remote segments.
            return self.write_epochs().map(|()| false);
        }
        self.keep_log_start(count)
    }

    pub(crate) fn has_segment_below_start(&self) -> bool {
        let (segments, start) = (self.segments(), self.log_start());
        let next = segments.all().nth(1).map(|it| it.base_offset());
        // The deletion reports a shortage.
        let end = |next| end_of(segments.first(), next, start..self.log_end()).unwrap_or(next);
        next.is_some_and(|next| end(next) <= start)
    }

    /// Counts the oldest segments that have expired under `rule`, up to one chunk.
    pub(super) fn count_for(
        &self,
        rule: RetentionRule,
        config: &LogConfig,
        segments: &SegmentList,
        state: RetentionState,
    ) -> Result<usize, LogError> {
        self.count_expired(RuleEvaluator::new(rule, config, state, segments.all(), &self.pauses)?)
    }

    fn count_expired(
        &self,
        findings: impl Iterator<Item = Result<RetentionFinding, SegmentError>>,
    ) -> Result<usize, LogError> {
        let mut count = 0;
        for found in findings.take(DELETE_CHUNK) {
            let found = found?;
            warn_of_future(self, found);
            if !found.lets_go() {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Marks segments as deleted, oldest first, and collects the paths of their snapshots. Returns
    /// how many can leave the list.
    fn rename_all(
        &self,
        leaving: &mut Expired,
        is_start_kept: bool,
        snapshots: &mut Vec<PathBuf>,
    ) -> (usize, Result<(), LogError>) {
        let mut gone = 0;
        let removed = leaving.segments.iter().try_for_each(|oldest| {
            // Stop early if a close is waiting.
            self.check_open()?;
            if gone > 0 && !is_start_kept {
                // Order the renames on disk, so that a crash cannot leave a gap.
                self.sync_names()?;
            }
            match self.mark_deleted(oldest, &mut leaving.snapshots, snapshots) {
                // A longer name can need a directory block. The next write takes the space of the
                // segments that are renamed, so the disk no longer counts as full.
                Err(error) if gone > 0 && self.is_mere_shortage(&error) => return Err(error),
                renamed => renamed.map_err(|error| self.failed(error))?,
            }
            gone += 1;
            Ok(())
        });
        // Sync before publishing the list. Checkpoints then omit the log start offset, so a segment
        // that reappeared after a crash would be readable.
        match self.sync_names() {
            Err(error) if self.health.tolerates(&error) => (0, Err(error)),
            synced => (gone, removed.and(synced)),
        }
    }

    /// Adds the `.deleted` suffix to a segment's files and its producer snapshot.
    pub(crate) fn mark_deleted(
        &self,
        segment: &Segment,
        from: &mut SnapshotDir,
        renamed: &mut Vec<PathBuf>,
    ) -> Result<(), LogError> {
        match segment.rename(Suffix::Deleted) {
            // Deleting a lost segment is the way past it.
            Err(SegmentError::Gone { .. }) => segment.delete_files()?,
            renamed => renamed?,
        }
        let snapshot = from.mark_deleted(segment.base_offset())?;
        renamed.extend(snapshot.map(|name| self.dir.file_path(name)));
        Ok(())
    }

    pub(in crate::log) fn retention_state(&self, uploaded: Option<Offset>) -> RetentionState {
        let state = RetentionState::new(self.log_start(), self.log_end(), self.clock.now())
            .high_watermark(self.high_watermark().min(uploaded.unwrap_or(Offset::MAX)));
        if self.copies.is_sole() {
            state.only_copy(self.steady_now(), self.last_stable_offset())
        } else {
            state
        }
    }
}

/// Warns about a future timestamp, which blocks retention of its segment and all later ones.
fn warn_of_future(shared: &Shared, found: RetentionFinding) {
    if let RetentionFinding::Ages { largest, .. } = found
        && found.is_from_the_future()
    {
        let timestamp = largest.get();
        trace::warn!(log = shared.name(), timestamp, "a future timestamp blocks retention");
    }
}

/// Segments deleted per acquisition of the layout lock. Without a keeper, each costs a directory
/// fsync: a few milliseconds on a hard disk.
const DELETE_CHUNK: usize = 500;
