//! The conditions that select records.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use alluvium_log::read::RecordRef;
use alluvium_record_format::{Offset, ProducerId, Timestamp};
use alluvium_segment::EntryHead;

type Predicate = dyn Fn(&RecordRef<'_>) -> bool + Send + Sync;

/// Selects the records that meet all conditions. The default selects all data records.
#[derive(Clone)]
#[non_exhaustive]
pub struct RecordFilter {
    /// The offset range.
    pub offsets: Range<Offset>,
    /// The lowest timestamp, inclusive. A time bound excludes records without a timestamp.
    pub since: Option<Timestamp>,
    /// The highest timestamp, exclusive. It does not end a search, because timestamps can decrease.
    pub until: Option<Timestamp>,
    /// The accepted producers. An empty list accepts all.
    pub producers: Vec<ProducerId>,
    /// Whether control records can match.
    pub control_records: bool,
    /// A test of the key, value or headers. It may run more than once per record.
    pub predicate: Option<Arc<Predicate>>,
}

impl RecordFilter {
    /// Returns whether the record meets all conditions.
    #[must_use]
    #[inline]
    pub fn matches(&self, record: &RecordRef<'_>) -> bool {
        self.predicate.as_ref().is_none_or(|predicate| predicate(record))
            && self.offsets.contains(&record.offset)
            && record.timestamp >= self.since
            && self.until.is_none_or(|until| record.timestamp.is_some_and(|time| time < until))
            && self.accepts(record.batch.producer_id, record.batch.is_control)
    }

    /// Returns `false` if the header rules out every record of a batch.
    pub(super) fn may_match(&self, head: &EntryHead) -> bool {
        head.last_offset >= self.offsets.start
            && head.header.is_none_or(|header| {
                header.max_timestamp() >= self.since
                    && self.accepts(header.producer_id(), header.attributes().is_control())
            })
    }

    /// Returns whether the filter has a condition that the indexes cannot answer.
    pub(super) fn is_selective(&self) -> bool {
        self.predicate.is_some() || self.until.is_some() || !self.producers.is_empty()
    }

    fn accepts(&self, producer: Option<ProducerId>, is_control: bool) -> bool {
        let is_listed = producer.is_some_and(|id| self.producers.contains(&id));
        (self.control_records || !is_control) && (self.producers.is_empty() || is_listed)
    }
}

impl Default for RecordFilter {
    fn default() -> Self {
        Self {
            offsets: Offset::new(0)..Offset::MAX,
            since: None,
            until: None,
            producers: Vec::new(),
            control_records: false,
            predicate: None,
        }
    }
}

impl fmt::Debug for RecordFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordFilter").field("offsets", &self.offsets).finish_non_exhaustive()
    }
}
