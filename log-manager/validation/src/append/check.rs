//! Per-record validation.
//!
//! Source: `LogValidator.validateRecord` in Kafka.

use alluvium_node::LogConfig;
use alluvium_record_format::{Position, RecordsSummary, Timestamp, TimestampType};

use super::{InvalidBatch, InvalidRecord, RecordError, ValidationError};

/// Validates records in order and tracks their largest timestamp.
#[derive(Debug)]
pub(super) struct RecordValidator {
    needs_key: bool,
    topic_type: TimestampType,
    batch_type: TimestampType,
    earliest: i64,
    latest: i64,
    count: u32,
    max_timestamp: i64,
    inner_offset: Option<InvalidBatch>,
    errors: Vec<RecordError>,
}

impl RecordValidator {
    /// Creates a validator for a batch with timestamp type `batch_type`.
    pub(super) fn new(config: &LogConfig, batch_type: TimestampType, now: Timestamp) -> Self {
        let limit = |ms: u64| i64::try_from(ms).ok().filter(|&ms| ms != i64::MAX);
        let after = limit(config.message_timestamp_after_max_ms());
        // In Kafka, `now - timestamp` overflows for earlier timestamps, and they exceed `after`.
        let before = limit(config.message_timestamp_before_max_ms()).or(after.map(|_| i64::MAX));
        Self {
            needs_key: config.cleanup_policy().compacts(),
            topic_type: config.message_timestamp_type(),
            batch_type,
            earliest: before.map_or(i64::MIN, |ms| now.get().saturating_sub(ms)),
            latest: after.map_or(i64::MAX, |ms| now.get().saturating_add(ms)),
            count: 0,
            max_timestamp: -1,
            inner_offset: None,
            errors: Vec::new(),
        }
    }

    /// Validates a whole batch from its summary. Returns `None` if a record may be invalid, in
    /// which case the caller must check them individually.
    pub(super) fn all(&self, seen: &RecordsSummary) -> Option<Checked> {
        let min = seen.min_timestamp.map_or(i64::MAX, Timestamp::get);
        let max = seen.max_timestamp.map_or(-1, Timestamp::get);
        let in_time = self.topic_type == TimestampType::LogAppendTime
            || seen.min_timestamp.is_none()
            || (min >= self.earliest && max <= self.latest);
        let keyed = seen.all_keyed || !self.needs_key;
        let valid = keyed && in_time && self.batch_type == TimestampType::CreateTime;
        let checked = Checked { count: seen.record_count, max_timestamp: max.max(-1) };
        (valid && seen.offsets_dense).then_some(checked)
    }

    /// Validates the next record. Pass its offset delta as `offset` to require consecutive deltas.
    #[inline]
    pub(super) fn record(&mut self, has_key: bool, timestamp: i64, offset: Option<i64>) {
        let index = self.count;
        self.count += 1;
        if let Some(offset) = offset
            && offset != i64::from(index)
        {
            self.inner_offset.get_or_insert(InvalidBatch::InnerOffset { index, offset });
        }
        match self.violation(has_key, timestamp) {
            None => self.max_timestamp = self.max_timestamp.max(timestamp),
            Some(reason) => self.errors.push(RecordError { index, reason }),
        }
    }

    /// Rejects the next record for a reason that the caller found.
    pub(super) fn reject_record(&mut self, reason: InvalidRecord) {
        self.errors.push(RecordError { index: self.count, reason });
        self.count += 1;
    }

    /// Sets the timestamp type of subsequent records. Each legacy message has its own.
    pub(super) fn set_batch_type(&mut self, batch_type: TimestampType) {
        self.batch_type = batch_type;
    }

    /// Returns `true` if no record has been rejected.
    pub(super) fn is_valid(&self) -> bool {
        self.errors.is_empty() && self.inner_offset.is_none()
    }

    /// Returns the summary of the records, or the errors found.
    pub(super) fn finish(self, position: Position) -> Result<Checked, ValidationError> {
        if !self.errors.is_empty() {
            return Err(ValidationError::Records { records: self.errors });
        }
        if let Some(reason) = self.inner_offset {
            return Err(ValidationError::Batch { position, reason });
        }
        Ok(Checked { count: self.count, max_timestamp: self.max_timestamp })
    }

    #[inline]
    fn violation(&self, has_key: bool, timestamp: i64) -> Option<InvalidRecord> {
        if self.needs_key && !has_key {
            return Some(InvalidRecord::NoKey);
        }
        if self.topic_type == TimestampType::CreateTime && timestamp != -1 {
            if timestamp < self.earliest || timestamp > self.latest {
                let (min, max) = (self.earliest, self.latest);
                return Some(InvalidRecord::Timestamp { timestamp, min, max });
            }
        } else if self.batch_type == TimestampType::LogAppendTime {
            return Some(InvalidRecord::TimestampType);
        }
        None
    }
}

/// The record count and largest timestamp (-1 if none) of a valid append.
#[derive(Clone, Copy, Debug)]
pub(super) struct Checked {
    pub(super) count: u32,
    pub(super) max_timestamp: i64,
}
