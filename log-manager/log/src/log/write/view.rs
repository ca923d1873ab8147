//! The state that the writer publishes, and that readers load without a lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;
use alluvium_recovery::{LeaderEpochCache, LoadedLog};
use arc_swap::Guard;

use super::position_cell::PositionCell;
use crate::log::{LogPosition, SegmentList, Shared};
use crate::sync::{ArcSwap, ArcSwapOption, AtomicI64};

/// The segments and offsets of a log. Only the writer changes an offset or the list.
#[derive(Debug)]
pub(crate) struct View {
    pub(super) segments: ArcSwap<SegmentList>,
    pub(super) log_start: AtomicI64,
    pub(super) log_end: AtomicI64,
    pub(super) high_watermark: PositionCell,
    pub(super) first_unstable: ArcSwapOption<LogPosition>,
    pub(super) epochs: ArcSwap<LeaderEpochCache>,
}

impl View {
    pub(super) fn new(loaded: &LoadedLog, segments: &Arc<SegmentList>) -> Self {
        let local_start = loaded.log_start_offset.max(segments.first().base_offset());
        Self {
            segments: ArcSwap::new(Arc::clone(segments)),
            log_start: AtomicI64::new(loaded.log_start_offset.get()),
            log_end: AtomicI64::new(loaded.log_end_offset.get()),
            high_watermark: PositionCell::new(LogPosition::offset_only(local_start)),
            first_unstable: ArcSwapOption::empty(),
            epochs: ArcSwap::from_pointee(loaded.epochs.clone()),
        }
    }
}

impl Shared {
    /// Borrows the segment list for a short time.
    pub(crate) fn segments(&self) -> Guard<Arc<SegmentList>> {
        self.view.segments.load()
    }

    /// Returns the segment list, for a caller that keeps it during I/O.
    pub(crate) fn owned_segments(&self) -> Arc<SegmentList> {
        self.view.segments.load_full()
    }

    pub(crate) fn epochs(&self) -> Guard<Arc<LeaderEpochCache>> {
        self.view.epochs.load()
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.view.high_watermark.load().position.offset
    }

    pub(crate) fn log_start(&self) -> Offset {
        Offset::new(self.view.log_start.load(Ordering::Acquire))
    }

    pub(crate) fn local_log_start(&self) -> Offset {
        self.log_start().max(self.segments().first().base_offset())
    }

    pub(crate) fn log_end(&self) -> Offset {
        Offset::new(self.view.log_end.load(Ordering::Acquire))
    }

    pub(crate) fn active_base(&self) -> Offset {
        self.segments().active().base_offset()
    }
}
