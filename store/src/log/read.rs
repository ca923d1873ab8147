//! Chooses the offsets that a read includes.

use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::SystemTime;

use alluvium_log_manager::OffsetQuery;

use super::OpenLog;
use super::cursor::Cursor;
use crate::disk::partition::start_offset;
use crate::disk::source::Source;
use crate::values::error::{Error, Result};
use crate::values::units::{bounds, committed, from_offset, to_timestamp};

impl OpenLog {
    pub(crate) fn start_offset(&self) -> u64 {
        start_offset(&self.raw)
    }

    /// Returns the end offset, and makes later reads wait for the records below it.
    pub(crate) fn end_offset(&self) -> u64 {
        let visibility = &self.visibility;
        visibility.await_atomic_write();
        visibility.reveal(visibility.end(&self.raw))
    }

    pub(crate) fn readable_end_offset(&self) -> u64 {
        self.visibility.await_atomic_write();
        from_offset(self.raw.last_stable_offset())
    }

    /// See [`Log::offset_at`](crate::Log::offset_at).
    pub(crate) fn offset_at(&self, time: SystemTime) -> Result<u64> {
        self.visibility.await_atomic_write();
        // Read the bounds first, so that a concurrent append or commit is not skipped.
        let (stable, end) = (self.raw.last_stable_offset(), self.raw.log_end_offset());
        let time = to_timestamp(time).unwrap_or_default();
        if let Some(record) = self.source().reader(committed(&..).since(time))?.into_iter().next() {
            let offset = record?.offset;
            // A read from a time continues no copy of a table.
            self.raw.serving().fresh_read().stop_at(offset);
            return Ok(from_offset(offset));
        }
        // This lookup also matches transaction markers and aborted records.
        let found = self.raw.offset_for(OffsetQuery::AtOrAfter(time))?;
        Ok(from_offset(found.map_or(end, |found| found.offset.max(stable))))
    }

    /// Returns the source that includes the remote segments, if there are any.
    pub(crate) fn source(&self) -> Source {
        match self.disk.tiering.get() {
            Some(tiering) => Source::Tiered(self.raw.clone(), Arc::clone(tiering)),
            None => Source::Raw(self.raw.clone()),
        }
    }

    /// Returns a cursor that also returns later appends.
    pub(crate) fn follow(self: &Arc<Self>, offset: u64) -> Cursor {
        Cursor::of(self, Some(offset), None).holding(self.hold(Some(offset), false))
    }

    /// Waits until no truncation runs, and returns the epoch.
    pub(super) fn settled_epoch(&self) -> Result<u64> {
        loop {
            self.settle()?;
            if let Some(epoch) = Some(self.history.epoch()).filter(|it| it % 2 == 0) {
                return Ok(epoch);
            }
        }
    }

    /// Returns a cursor over the readable part of the range, which ends with the reason that the
    /// rest cannot be read.
    pub(crate) fn cursor(self: &Arc<Self>, offsets: &impl RangeBounds<u64>) -> Cursor {
        let (start, requested) = bounds(offsets);
        // First, so that no compaction passes the end that is chosen below.
        let hold = self.hold(start, true);
        loop {
            let (epoch, first, (end, error)) = match self.settled_epoch() {
                Ok(epoch) => (epoch, self.start_offset(), self.readable_below(start, requested)),
                Err(error) => {
                    return Cursor::new(Source::Raw(self.raw.clone()), None, Some(0))
                        .ending_with(Some(error), 0);
                }
            };
            if self.history.epoch() == epoch {
                // A deleted row may have been rewritten past the end, so the read must not skip it.
                let is_table = self.raw.config().cleanup_policy().compacts();
                let start = start.or_else(|| is_table.then_some(first));
                return Cursor::of(self, start, Some(end)).holding(hold).ending_with(error, epoch);
            }
        }
    }

    /// Makes the records readable that the read must include. Returns the end of the read, and the
    /// reason if that is too low.
    pub(crate) fn readable_below(
        &self,
        start: Option<u64>,
        requested: Option<u64>,
    ) -> (u64, Option<Error>) {
        let (visibility, mut error) = (&self.visibility, None);
        visibility.await_atomic_write();
        let mut end = requested.unwrap_or_else(|| visibility.promised_end(&self.raw));
        let mut readable = self.readable_end_offset();
        if readable < end {
            end = end.min(visibility.end(&self.raw));
        }
        if readable < end && start.unwrap_or(0) < end {
            error = self.release_readers(end).err();
            readable = self.readable_end_offset();
            if readable >= end {
                error = None;
            }
        }
        (requested.map_or(readable, |end| end.min(readable)), error)
    }

    pub(crate) fn readable_end(&self) -> Result<u64> {
        let (end, error) = self.readable_below(None, None);
        error.map_or(Ok(end), Err)
    }
}
