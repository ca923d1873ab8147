//! The cleaner's interface: a snapshot of the log, and segment replacement.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{SnapshotDir, SnapshotStore};
use alluvium_segment::Segment;
use alluvium_segment::replace::{Expired, Replacement};

use super::Change;
use crate::hosting::Cleaning;
use crate::log::{Effects, LogError, SegmentList, Shared};
use crate::trace;

/// A point-in-time view of a log for the cleaner.
///
/// The view does not lock the log. A [pass](Cleaning::begin) excludes truncation, which could
/// delete the record that supersedes an older one. Appends only change the active segment.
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

/// What a replacement has removed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Compaction,
    /// The records of the first segment that precede the log start offset.
    Erasure {
        below: Offset,
    },
}

/// The progress of a segment replacement.
#[derive(Debug)]
pub(crate) struct Swap {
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

impl Cleaning<'_> {
    /// Returns the current segments, offsets and config.
    ///
    /// Blocks only to complete a swap or truncation that a shortage interrupted.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service, or the shortage if it persists.
    pub fn view(self) -> Result<CleaningView, LogError> {
        let shared = &*self.log.shared;
        shared.check_open()?;
        self.log.shared.finish_interrupted()?;
        // Load the bounds first, so that the segment list covers them.
        let (high_watermark, last_stable_offset) =
            (self.log.high_watermark(), shared.last_stable_offset());
        let segments = shared.segments();
        Ok(CleaningView {
            segments: segments.to_vec(),
            log_start_offset: shared.log_start(),
            log_end_offset: shared.log_end(),
            high_watermark,
            last_stable_offset,
            config: shared.config.load_full(),
        })
    }

    /// Flushes the log, then replaces old segments with cleaned ones.
    ///
    /// The old segments must be sealed and consecutive. The new ones must be durable, have the
    /// `.cleaned` suffix and stay within the old offset range. The caller is responsible for their
    /// records, and for the entries of their transaction indexes.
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
    pub fn replace_segments(self, replacement: Replacement) -> Result<(), LogError> {
        let shared = &self.log.shared;
        let (old, new) = (replacement.old_segments().len(), replacement.new_segments().len());
        let mut effects = Effects::default();
        let replaced = shared.replace(replacement, Purpose::Compaction, &mut effects);
        effects.run(shared);
        replaced.inspect(|()| trace::info!(log = shared.name(), old, new, "replaced segments"))
    }

    /// Records that compaction has left these sealed segments unchanged. Call this in place of
    /// [`replace_segments`](Self::replace_segments), before the cleaner checkpoint passes them.
    ///
    /// # Errors
    ///
    /// Returns `Missing` if the log has lost records, which would then pass for compacted ones.
    /// Otherwise fails like a flush.
    pub fn keep_segments(self, kept: &[Arc<Segment>]) -> Result<(), LogError> {
        let (shared, mut effects) = (&self.log.shared, Effects::default());
        let noted = shared.lock_layout(&mut effects).and_then(|_layout| {
            shared.flush_all()?;
            shared.note_cleaned(shared.begin_cleaning(kept, Expired::default())?.end);
            shared.list_segments(shared.flusher.flushed());
            shared.try_save_gaps().map_err(|source| shared.failed(LogError::File { source }))
        });
        effects.run(shared);
        noted
    }
}

impl Shared {
    /// Checks that no loss would be hidden, and allows gaps in the sealed segments. Returns the
    /// offsets that `old` covers.
    fn begin_cleaning(
        &self,
        old: &[Arc<Segment>],
        expired: Expired,
    ) -> Result<Range<Offset>, LogError> {
        let (end, last) = (self.active_base(), old.iter().map(|it| it.base_offset()).max());
        let first = old.first().map_or(end, |it| it.base_offset());
        let after = self.segments().base_after(last.unwrap_or(Offset::new(i64::MIN)));
        let offsets = first..after.unwrap_or(end);
        self.find_mismatches(offsets.clone())?;
        self.refuse_missing_below(end)?;
        self.note_compaction(end, expired)
            .map_err(|source| self.failed(LogError::File { source }))?;
        Ok(offsets)
    }

    /// Durably allows the gaps that the swap leaves.
    fn allow_gaps(&self, replacement: &Replacement, purpose: Purpose) -> Result<(), LogError> {
        let old = replacement.old_segments();
        let noted = match purpose {
            Purpose::Compaction => self.note_swap(self.begin_cleaning(old, replacement.expired())?),
            Purpose::Erasure { below } => {
                let base = old.first().map_or(below, |it| it.base_offset());
                let end = self.segments().base_after(base).unwrap_or(below);
                self.find_mismatches(base..end)?;
                self.note_erasure(base..below, end)
            }
        };
        noted.map_err(|source| self.failed(LogError::File { source }))
    }

    pub(super) fn replace(
        &self,
        mut replacement: Replacement,
        purpose: Purpose,
        effects: &mut Effects,
    ) -> Result<(), LogError> {
        let ready = self.lock_layout(effects).and_then(|layout| {
            let list = replaced(self, &replacement)?;
            replacement.authorize(&*self.owner()?);
            replacement.check()?;
            for new in replacement.new_segments() {
                if list.base_after(new.base_offset()) < Some(new.next_offset()?) {
                    return Err(LogError::SegmentsChanged { path: self.dir.path() });
                }
            }
            // The newer records, transaction markers and snapshots that supersede the removed
            // records must be durable first.
            self.sync_producer_state()?;
            self.flush_all()?;
            let last = replacement.old_segments().iter().map(|it| it.base_offset()).max();
            self.release_journal(last.unwrap_or_default())?;
            self.allow_gaps(&replacement, purpose)?;
            let arrival = replacement.old_segments().iter().map(|it| it.observed_arrival()).max();
            if let Some(time) = arrival.flatten() {
                replacement.new_segments().iter().for_each(|it| it.note_arrival(time));
            }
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
        if self.list_segments(self.flusher.flushed()) {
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
        let snapshots = if let Some(snapshots) = snapshots {
            snapshots
        } else {
            let mut writer = self.writer.lock();
            snapshots.insert(writer.publish_replacement(
                self,
                replacement,
                replaced(self, replacement)?,
            ))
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

/// Returns the segment list with the replacement applied.
fn replaced(shared: &Shared, replacement: &Replacement) -> Result<SegmentList, LogError> {
    let segments = shared.segments();
    let (old, new) = (replacement.old_segments(), replacement.new_segments());
    let changed = || LogError::SegmentsChanged { path: shared.dir.path() };
    let first = old.first().ok_or_else(changed)?;
    let start = segments.index_of(first.base_offset()).ok_or_else(changed)?;
    let mut rest = segments.reaching(first.base_offset());
    let is_run = old.iter().all(|old| rest.next().is_some_and(|found| Arc::ptr_eq(found, old)));
    let next = rest.next().ok_or_else(changed)?;
    let fits = new.is_sorted_by(|a, b| a.base_offset() < b.base_offset())
        && new.iter().all(|segment| {
            (first.base_offset()..next.base_offset()).contains(&segment.base_offset())
        });
    if !is_run || !fits {
        return Err(changed());
    }
    Ok(segments.replacing(start..start + old.len(), new))
}
