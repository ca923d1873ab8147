//! The steps of retention and compaction that run under the writer lock.

use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::{SnapshotDir, SnapshotStore};
use alluvium_segment::Segment;
use alluvium_segment::replace::Replacement;

use super::Writer;
use crate::log::{Effects, LogError, LogPosition, SegmentList, Shared};
use crate::trace;

/// Segments below the log start offset, and their producer snapshots.
pub(crate) struct Expired {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) snapshots: SnapshotDir,
}

impl Writer {
    pub(crate) fn increment_log_start(
        &mut self,
        shared: &Shared,
        offset: Offset,
        effects: &mut Effects,
    ) -> Result<bool, LogError> {
        let (min, max) = (shared.log_start(), shared.high_watermark());
        if offset > max {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        if offset <= min {
            return Ok(false);
        }
        trace::info!(
            log = shared.name(),
            from = min.get(),
            to = offset.get(),
            "incremented log start offset"
        );
        self.raise_log_start(shared, offset);
        if self.epochs.truncate_from_start(offset) {
            self.publish_epochs(shared);
            effects.write_epochs();
        }
        self.producers.on_log_start(offset, self.snapshots.newest());
        self.publish_first_unstable(shared);
        Ok(true)
    }

    /// Advances the log start offset past the first `count` segments, unless they are uploaded.
    /// Returns them with their snapshots.
    pub(crate) fn expire_first(
        &mut self,
        count: usize,
        is_uploaded: bool,
        shared: &Shared,
        effects: &mut Effects,
    ) -> Result<Expired, LogError> {
        let segments = Arc::clone(&self.segments);
        let mut all = segments.all();
        let going: Vec<_> = all.by_ref().take(count).cloned().collect();
        let new_start = all.next().map_or(shared.log_end(), |next| next.base_offset());
        if !is_uploaded && new_start > shared.log_start() {
            self.increment_log_start(shared, new_start, effects)?;
        }
        let snapshots = self.snapshots.take(going.iter().map(|segment| segment.base_offset()));
        Ok(Expired { segments: going, snapshots })
    }

    /// Publishes the new segments in the current list, and returns the obsolete snapshots.
    pub(crate) fn publish_replacement(
        &mut self,
        shared: &Shared,
        replacement: &Replacement,
        list: SegmentList,
    ) -> SnapshotDir {
        self.publish_segments(shared, list);
        self.invalidate_positions(shared, replacement.old_segments());
        // A resume point's snapshot can hold a transaction whose marker is now removed.
        let last = replacement.old_segments().last().map(|it| it.base_offset());
        let end = last.and_then(|last| self.segments.base_after(last));
        self.take_inner_snapshots(end.unwrap_or_default())
    }

    /// Invalidates cached file positions in the replaced segments.
    fn invalidate_positions(&mut self, shared: &Shared, old: &[Arc<Segment>]) {
        let is_replaced = |position: &LogPosition| {
            let base = position.place.map(|place| place.segment_base);
            old.iter().any(|segment| Some(segment.base_offset()) == base)
        };
        let high_watermark = shared.view.high_watermark.load().position;
        if is_replaced(&high_watermark) {
            shared.view.high_watermark.store(LogPosition::offset_only(high_watermark.offset));
        }
        let unstable = shared.view.first_unstable.load();
        if let Some(position) = unstable.as_deref()
            && is_replaced(position)
        {
            let offset_only = Arc::new(LogPosition::offset_only(position.offset));
            shared.view.first_unstable.compare_and_swap(&*unstable, Some(offset_only));
        }
        self.located_unstable = self.located_unstable.filter(|(_, found)| !is_replaced(found));
    }
}
