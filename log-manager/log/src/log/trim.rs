//! Raises the log start offset only once it is stored.

use std::sync::atomic::Ordering;

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;

use super::{Effects, Log, LogError, Shared};
use crate::retention::end_of;

impl Log {
    /// Like [`increment_log_start_offset`](Self::increment_log_start_offset), but a managed log
    /// first stores the offset. Neither readers nor retention see an offset that a crash can undo.
    ///
    /// The records below `offset` must be durable.
    ///
    /// # Errors
    ///
    /// Also returns the shortage that prevents storing the offset. The log start offset is then
    /// unchanged, but can still move if the process crashes before the next checkpoint.
    pub fn commit_log_start_offset(&self, offset: Offset) -> Result<bool, LogError> {
        let shared = &self.shared;
        if shared.host.get().is_none() {
            return self.increment_log_start_offset(offset);
        }
        let mut effects = Effects::default();
        let moved = shared.lock_layout(&mut effects).and_then(|_no_truncation| {
            let moved = shared.store_and_raise(offset, &mut effects);
            shared.pending_log_start.store(0, Ordering::Release);
            moved
        });
        effects.run(shared);
        shared.notifier.notify();
        moved
    }

    /// Returns whether [`delete_segments_below_start`](Self::delete_segments_below_start) has work.
    #[must_use]
    pub fn has_segment_below_start(&self) -> bool {
        self.shared.has_segment_below_start()
    }
}

impl Shared {
    fn has_segment_below_start(&self) -> bool {
        let (segments, start) = (self.segments.load(), self.log_start());
        let next = segments.all().nth(1).map(|it| it.base_offset());
        // The deletion reports a shortage.
        let end = |next| end_of(segments.first(), next, start..self.log_end()).unwrap_or(next);
        next.is_some_and(|next| end(next) <= start)
    }

    fn store_and_raise(&self, offset: Offset, effects: &mut Effects) -> Result<bool, LogError> {
        self.check_open()?;
        let (min, max) = (self.log_start(), self.high_watermark.load().offset);
        if offset > max {
            return Err(LogError::OffsetOutOfRange { offset, min, max });
        }
        let start = offset.max(min);
        self.pending_log_start.store(start.get(), Ordering::Release);
        if let Some(keeper) = self.keeper.as_ref().filter(|_| self.needs_log_start_entry(start))
            && !keeper.keep_log_start(start).map_err(|error| self.failed(error))?
        {
            return Err(LogError::directory(&self.dir.path(), Shortage::Space));
        }
        let moved = self.writer.lock().increment_log_start(self, offset, effects)?;
        // Otherwise the deletion of the first segment writes the start file.
        if !self.has_segment_below_start() {
            self.note_log_start();
            self.save_gaps();
        }
        Ok(moved)
    }
}
