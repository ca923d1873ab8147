//! The cleaner's interface: a snapshot of the log, and segment replacement.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{ProducerEntry, SnapshotDir, SnapshotStore};
use alluvium_segment::Segment;
use alluvium_segment::replace::Replacement;

use super::layout::Change;
use super::{Effects, Log, LogError, LogPosition, SegmentList, Shared, Writer};
use crate::trace;

/// A point-in-time view of a log for the cleaner.
///
/// The view does not lock the log. The cleaner excludes truncation through its
/// `CleaningGate`, and appends only change the active segment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CleaningView {
    /// All segments, in order; the last one is active.
    pub segments: Vec<Arc<Segment>>,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// The offset of the next record.
    pub log_end_offset: Offset,
    /// The offset below which records are replicated.
    pub high_watermark: Offset,
    /// The last stable offset, which bounds compaction.
    pub last_stable_offset: Offset,
    /// The log's config.
    pub config: Arc<LogConfig>,
}

/// The progress of a segment replacement.
#[derive(Debug)]
pub(super) struct Swap {
    replacement: Replacement,
    /// The obsolete producer snapshots, once the new segments are published.
    snapshots: Option<SnapshotDir>,
    renamed_snapshots: Vec<PathBuf>,
}

impl CleaningView {
    /// Returns the active segment, which is never compacted.
    #[must_use]
    pub fn active(&self) -> Option<&Arc<Segment>> {
        self.segments.last()
    }
}

impl Log {
    /// Returns the current segments, offsets and config.
    ///
    /// Blocks only to complete a swap or truncation that a shortage interrupted.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service, or the shortage if it persists.
    pub fn cleaning_view(&self) -> Result<CleaningView, LogError> {
        let shared = &*self.shared;
        shared.check_open()?;
        self.shared.finish_interrupted()?;
        // Load the bounds first, so that the segment list covers them.
        let (high_watermark, last_stable_offset) =
            (self.high_watermark(), shared.last_stable_offset());
        let segments = shared.segments.load();
        Ok(CleaningView {
            segments: segments.to_vec(),
            log_start_offset: shared.log_start(),
            log_end_offset: shared.log_end(),
            high_watermark,
            last_stable_offset,
            config: shared.config.load_full(),
        })
    }

    /// Keeps truncations and other compactions waiting until the guard is dropped.
    ///
    /// Take it before the [`cleaning_view`](Self::cleaning_view): a truncation can delete the
    /// record that supersedes an older one. The lock is not reentrant.
    #[must_use]
    pub fn lock_for_cleaning(&self) -> impl Sized + '_ {
        self.shared.cleaning.lock()
    }

    /// Returns the active producers in arbitrary order.
    ///
    /// Compaction must retain each one's last batch, even if empty, so that recovery can restore
    /// its sequence number.
    ///
    /// Source: `UnifiedLog.lastRecordsOfActiveProducers` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service.
    pub fn active_producers(&self) -> Result<Vec<ProducerEntry>, LogError> {
        let writer = self.shared.writer.lock();
        self.shared.check_open()?;
        Ok(writer.producers.producers().cloned().collect())
    }

    /// Flushes the log, then replaces old segments with cleaned ones.
    ///
    /// The old segments must be sealed and consecutive. The new ones must be durable, have the
    /// `.cleaned` suffix and stay within the old offset range.
    ///
    /// Reads in progress continue on the old files, which are unlinked with their obsolete
    /// snapshots after `file.delete.delay.ms`. Appends block only while the list is swapped.
    /// Retention and truncation wait for the whole call.
    ///
    /// Source: `UnifiedLog.replaceSegments` in Kafka; `docs/format/segment.md#swap`.
    ///
    /// # Errors
    ///
    /// Returns `SegmentsChanged` if retention or truncation removed an old segment, or `Closed`. In
    /// both cases the new segments are deleted and the log is unchanged. Returns `Offline` if a
    /// rename or sync fails; the next startup resolves the swap.
    ///
    /// After a [`Shortage`](alluvium_platform::Shortage), the log owns the new segments. It deletes
    /// them if the swap had not started, and otherwise completes the swap once it can.
    pub fn replace_segments(&self, replacement: Replacement) -> Result<(), LogError> {
        let shared = &self.shared;
        let (old, new) = (replacement.old_segments().len(), replacement.new_segments().len());
        let mut effects = Effects::default();
        let replaced = shared.replace(replacement, &mut effects);
        effects.run(shared);
        replaced.inspect(|()| trace::info!(log = shared.name(), old, new, "replaced segments"))
    }

    /// Takes the log directory offline after an I/O failure outside the log, such as in the
    /// cleaner. Returns the error that its logs report from now on.
    ///
    /// Source: `LogDirFailureChannel.maybeAddOfflineLogDir` in Kafka.
    #[must_use]
    pub fn dir_failed(&self, source: impl Into<LogError>) -> LogError {
        self.shared.disk_failed(source.into())
    }
}

impl Shared {
    fn replace(&self, mut replacement: Replacement, effects: &mut Effects) -> Result<(), LogError> {
        let ready = self.lock_layout(effects).and_then(|layout| {
            self.check_open()?;
            let list = replaced(self, &replacement)?.to_vec();
            replacement.authorize(&*self.owner()?);
            replacement.check()?;
            for new in replacement.new_segments() {
                let next =
                    list.iter().map(|it| it.base_offset()).find(|it| *it > new.base_offset());
                if next < Some(new.next_offset()?) {
                    return Err(LogError::SegmentsChanged { path: self.dir.path() });
                }
            }
            // The newer records, transaction markers and snapshots that supersede the removed
            // records must be durable first.
            self.sync_producer_state()?;
            self.flush_all()?;
            let last = replacement.old_segments().iter().map(|it| it.base_offset()).max();
            self.release_journal(last.unwrap_or_default())?;
            let end = self.active_base();
            let first = replacement.old_segments().first().map_or(end, |it| it.base_offset());
            let after =
                self.segments.load().all().map(|it| it.base_offset()).find(|it| Some(*it) > last);
            let offsets = first..after.unwrap_or(end);
            self.find_mismatches(offsets.clone())?;
            self.refuse_missing_below(end)?;
            self.note_compaction(end).map_err(|source| self.failed(LogError::File { source }))?;
            self.note_swap(offsets).map_err(|source| self.failed(LogError::File { source }))?;
            Ok(layout)
        });
        let mut layout = ready.inspect_err(|error| {
            if !error.must_reopen() {
                replacement.discard();
            }
        })?;
        let swap = Swap { replacement, snapshots: None, renamed_snapshots: Vec::new() };
        self.run_change(&mut layout, Change::Swap(swap), effects).map(drop)
    }

    /// Performs or resumes the swap. The caller holds the layout lock.
    pub(super) fn swap(&self, swap: &mut Swap, effects: &mut Effects) -> Result<(), LogError> {
        self.rename_and_publish(swap).map_err(|error| self.failed(error))?;
        if self.list_segments(Offset::new(self.flushed.load(Ordering::Acquire))) {
            self.save_gaps();
        }
        let delay_ms = self.config.load().file_delete_delay_ms();
        let snapshots = std::mem::take(&mut swap.renamed_snapshots);
        effects.delete(delay_ms, swap.replacement.old_segments().to_vec(), snapshots);
        Ok(())
    }

    /// Holds the writer lock only to publish the new list.
    fn rename_and_publish(&self, swap: &mut Swap) -> Result<(), LogError> {
        let Swap { replacement, snapshots, renamed_snapshots } = swap;
        replacement.to_swap()?;
        let snapshots = match snapshots {
            Some(snapshots) => snapshots,
            None => snapshots.insert(self.writer.lock().publish_replacement(self, replacement)?),
        };
        replacement.retire_unsynced()?;
        for base in snapshots.offsets().clone() {
            let snapshot = snapshots.mark_deleted(base)?;
            renamed_snapshots.extend(snapshot.map(|name| self.dir.file_path(name)));
        }
        // Old files are not removed before the new names are durable.
        Ok(replacement.retire()?)
    }
}

impl Writer {
    /// Publishes the new segments in the current list, and returns the obsolete snapshots.
    fn publish_replacement(
        &mut self,
        shared: &Shared,
        replacement: &Replacement,
    ) -> Result<SnapshotDir, LogError> {
        let list = replaced(shared, replacement)?;
        self.publish_segments(shared, list);
        self.invalidate_positions(shared, replacement.old_segments());
        // A resume point's snapshot can hold a transaction whose marker is now removed.
        let last = replacement.old_segments().last().map(|it| it.base_offset());
        let end = self.segments.all().map(|it| it.base_offset()).find(|it| Some(*it) > last);
        Ok(self.take_inner_snapshots(end.unwrap_or_default()))
    }

    /// Unlists and returns the snapshots below `end` at which no segment starts.
    pub(super) fn take_inner_snapshots(&mut self, end: Offset) -> SnapshotDir {
        let earlier = self.snapshots.offsets().range(..end).copied();
        let inner: Vec<_> = earlier.filter(|it| self.segments.at(*it).is_none()).collect();
        self.snapshots.take(inner)
    }

    /// Invalidates cached file positions in the replaced segments.
    fn invalidate_positions(&mut self, shared: &Shared, old: &[Arc<Segment>]) {
        let is_replaced = |position: &LogPosition| {
            let base = position.place.map(|place| place.segment_base);
            old.iter().any(|segment| Some(segment.base_offset()) == base)
        };
        let high_watermark = shared.high_watermark.load();
        if is_replaced(&high_watermark) {
            let offset_only = Arc::new(LogPosition::offset_only(high_watermark.offset));
            shared.high_watermark.compare_and_swap(&*high_watermark, offset_only);
        }
        let unstable = shared.first_unstable.load();
        if let Some(position) = unstable.as_deref()
            && is_replaced(position)
        {
            let offset_only = Arc::new(LogPosition::offset_only(position.offset));
            shared.first_unstable.compare_and_swap(&*unstable, Some(offset_only));
        }
        self.located_unstable = self.located_unstable.filter(|(_, found)| !is_replaced(found));
    }
}

/// Returns the segment list with the replacement applied.
fn replaced(shared: &Shared, replacement: &Replacement) -> Result<SegmentList, LogError> {
    let segments = shared.segments.load();
    let (all, old, new) =
        (segments.to_vec(), replacement.old_segments(), replacement.new_segments());
    let changed = || LogError::SegmentsChanged { path: shared.dir.path() };
    let first = old.first().ok_or_else(changed)?;
    let start = all.iter().position(|segment| Arc::ptr_eq(segment, first)).ok_or_else(changed)?;
    let (before, rest) = all.split_at(start);
    let (found, after) = rest.split_at_checked(old.len()).ok_or_else(changed)?;
    let is_run = found.iter().zip(old).all(|(found, old)| Arc::ptr_eq(found, old));
    let next = after.first().ok_or_else(changed)?;
    let fits = new.is_sorted_by(|a, b| a.base_offset() < b.base_offset())
        && new.iter().all(|segment| {
            (first.base_offset()..next.base_offset()).contains(&segment.base_offset())
        });
    if !is_run || !fits {
        return Err(changed());
    }
    Ok(SegmentList::new(&[before, new, after].concat()))
}
