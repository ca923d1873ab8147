//! The high watermark, last stable offset and log start offset.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;

use super::Writer;
use crate::hosting::{Hosting, Serving};
use crate::log::{Log, LogError, LogPosition, Shared};

impl Log {
    /// Returns the high watermark: the offset below which records are visible to consumers.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.shared.high_watermark()
    }

    /// Returns the offset below which every transaction is complete and replicated.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        self.shared.last_stable_offset()
    }

    /// Sets the high watermark, clamped to the log's offset range, and returns the new value.
    ///
    /// It may move backwards, as followers require. A leader calls
    /// [`Self::increment_high_watermark`] instead. An only copy raises its own high watermark.
    ///
    /// Source: `UnifiedLog.updateHighWatermark` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service, and `NotReplica` unless it is
    /// declared as a replica.
    pub fn update_high_watermark(&self, offset: Offset) -> Result<Offset, LogError> {
        let shared = &*self.shared;
        shared.check_replica()?;
        let mut writer = shared.lock_writer();
        shared.check_open()?;
        let set = writer.set_high_watermark(shared, offset);
        drop(writer);
        shared.notifier.notify();
        Ok(set)
    }

    /// Commits the records without waiting for any follower, and returns the high watermark.
    ///
    /// It passes every record except those that still wait for a sync, and never moves backwards.
    /// An only copy does this after each append.
    ///
    /// # Errors
    ///
    /// Returns `Closed` or `Offline` if the log is out of service.
    pub fn advance_high_watermark(&self) -> Result<Offset, LogError> {
        let shared = &*self.shared;
        let mut writer = shared.lock_writer();
        shared.check_open()?;
        let end = self.serving().acknowledgeable_offset().max(shared.high_watermark());
        let set = writer.set_high_watermark(shared, end);
        drop(writer);
        shared.notifier.notify();
        Ok(set)
    }

    /// Advances the high watermark, as a leader does. Returns the previous value, or `None` if it
    /// did not move.
    ///
    /// Source: `UnifiedLog.maybeIncrementHighWatermark` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `IllegalOffset` if `offset` exceeds the log end offset. Returns `Closed` or
    /// `Offline` if the log is out of service, and `NotReplica` unless it is declared as a replica.
    pub fn increment_high_watermark(&self, offset: Offset) -> Result<Option<Offset>, LogError> {
        self.shared.check_replica()?;
        self.hosting().raise_high_watermark(offset)
    }
}

impl Serving<'_> {
    /// Checks that a replication protocol may drive the log.
    ///
    /// # Errors
    ///
    /// Returns `NotReplica` unless the log is declared as a replica.
    pub fn check_replica(self) -> Result<(), LogError> {
        self.log.shared.check_replica()
    }
}

impl Hosting<'_> {
    /// Like [`Log::increment_high_watermark`], but also for an only copy, whose host decides when
    /// its records are committed.
    ///
    /// # Errors
    ///
    /// Returns `IllegalOffset`, `Closed` or `Offline`.
    pub fn raise_high_watermark(self, offset: Offset) -> Result<Option<Offset>, LogError> {
        let shared = &*self.log.shared;
        shared.check_open()?;
        let check = || {
            let (min, max) = (shared.log_start(), shared.log_end());
            if offset > max { Err(LogError::IllegalOffset { offset, min, max }) } else { Ok(()) }
        };
        check()?;
        // Align the current value to its batch first, to compare with what readers see.
        if let Err(error) = shared.high_watermark_position()
            // The records are written, so a shortage must not fail the append that publishes them.
            && !shared.health.tolerates(&error)
        {
            return Err(error);
        }
        // Every waiter of a group commit publishes the same offset.
        if offset <= shared.high_watermark() {
            return Ok(None);
        }
        let mut writer = shared.lock_writer();
        shared.check_open()?;
        check()?;
        let old = shared.high_watermark();
        if offset <= old {
            return Ok(None);
        }
        writer.set_high_watermark(shared, offset);
        drop(writer);
        shared.notifier.notify();
        Ok(Some(old))
    }
}

impl Shared {
    /// Refuses a call of a replication protocol. An only copy commits its records by itself, so
    /// consumers would see records that no follower has.
    pub(super) fn check_replica(&self) -> Result<(), LogError> {
        if self.copies.is_replicated() {
            return Ok(());
        }
        let remedy = "to replicate it, open it or start its manager with \
                      `copies(Copies::Replicated)`";
        Err(LogError::NotReplica { path: self.public_path(), remedy })
    }

    /// Raises the high watermark of an only copy to its durable offset, at startup. No replica
    /// would advance it, and the stored one lags after a crash.
    pub(crate) fn show_durable_records(&self) {
        let durable = self.flusher.commits().durable();
        if self.copies.is_sole() && self.high_watermark() < durable {
            self.writer.lock().set_high_watermark(self, durable);
        }
    }

    /// Returns the last stable offset.
    pub(crate) fn last_stable_offset(&self) -> Offset {
        let high_watermark = self.high_watermark();
        match &*self.view.first_unstable.load() {
            Some(unstable) if unstable.offset < high_watermark => unstable.offset,
            _ => high_watermark,
        }
    }

    /// Returns the high watermark with its file position.
    ///
    /// Resolving the position aligns the high watermark to the start of its batch, so that readers
    /// never see a partial batch.
    ///
    /// Source: `UnifiedLog.fetchHighWatermarkMetadata` in Kafka.
    pub(crate) fn high_watermark_position(&self) -> Result<LogPosition, LogError> {
        let seen = self.view.high_watermark.load();
        let current = seen.position;
        if current.place.is_some() {
            return Ok(current);
        }
        let Some(found) = self.locate_bound(&current)? else { return Ok(current) };
        self.view.high_watermark.fill_in(seen, found);
        // Kafka treats this as an update. Do not block: an active writer publishes the first
        // unstable offset itself. Reload the value, because a truncation may have intervened.
        if let Some(mut writer) = self.writer.try_lock() {
            writer.producers.on_high_watermark(self.high_watermark());
            writer.publish_first_unstable(self);
        }
        Ok(found)
    }

    /// Resolves the position of a read bound. Returns `None` if it is out of range, which happens
    /// briefly while a writer moves either end of the log. Reads are empty until then.
    fn locate_bound(&self, bound: &LogPosition) -> Result<Option<LogPosition>, LogError> {
        match self.locate(bound.offset) {
            Err(LogError::OffsetOutOfRange { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the last stable offset with its file position.
    ///
    /// Source: `UnifiedLog.fetchLastStableOffsetMetadata` in Kafka.
    pub(crate) fn last_stable_position(&self) -> Result<LogPosition, LogError> {
        let high_watermark = self.high_watermark_position()?;
        let unstable = self.view.first_unstable.load();
        match &*unstable {
            Some(unstable) if unstable.offset < high_watermark.offset => {
                if unstable.place.is_some() {
                    return Ok(**unstable);
                }
                let Some(found) = self.locate_bound(unstable)? else { return Ok(**unstable) };
                self.view.first_unstable.compare_and_swap(unstable, Some(Arc::new(found)));
                Ok(found)
            }
            _ => Ok(high_watermark),
        }
    }
}

impl Writer {
    /// Sets the high watermark within its bounds.
    pub(crate) fn set_high_watermark(&mut self, shared: &Shared, offset: Offset) -> Offset {
        let end = shared.log_end_position(&self.segments);
        let position = if offset < shared.log_start() {
            LogPosition::offset_only(shared.log_start())
        } else if offset >= end.offset {
            end
        } else {
            LogPosition::offset_only(offset)
        };
        self.publish_high_watermark(shared, position);
        position.offset
    }

    /// Resets the high watermark to the log end position if it is at or past the log end offset,
    /// after a truncation or roll.
    ///
    /// Source: `UnifiedLog.updateHighWatermarkWithLogEndOffset` in Kafka.
    pub(super) fn cap_high_watermark(&mut self, shared: &Shared) {
        if shared.high_watermark() >= shared.log_end() {
            let end = shared.log_end_position(&self.segments);
            self.publish_high_watermark(shared, end);
        }
    }

    fn publish_high_watermark(&mut self, shared: &Shared, position: LogPosition) {
        shared.view.high_watermark.store(position);
        self.producers.on_high_watermark(position.offset);
        self.publish_first_unstable(shared);
    }

    /// Raises the log start offset, and with it the high watermark and recovery point.
    ///
    /// Source: `UnifiedLog.updateLogStartOffset` in Kafka.
    pub(super) fn raise_log_start(&mut self, shared: &Shared, offset: Offset) {
        shared.view.log_start.store(offset.get(), Ordering::Release);
        if shared.high_watermark() < offset {
            self.set_high_watermark(shared, offset);
        }
        shared.flusher.skip_below(offset);
    }
}
