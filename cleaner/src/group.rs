//! Grouping of consecutive segments for merging.

use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_segment::Segment;

use crate::error::CleanError;
use crate::options::CleanOptions;

/// Returns the segments that may contain offsets in `from..to`.
///
/// Source: `LogSegments.values` in Kafka.
pub(crate) fn overlapping(segments: &[Arc<Segment>], from: Offset, to: Offset) -> &[Arc<Segment>] {
    if from >= to {
        return &[];
    }
    let start = segments.partition_point(|segment| segment.base_offset() <= from);
    let end = segments.partition_point(|segment| segment.base_offset() < to);
    segments.get(start.saturating_sub(1)..end).unwrap_or_default()
}

/// Combined file sizes of a group, in bytes.
#[derive(Clone, Copy)]
struct Sizes {
    log: u64,
    offset_index: u64,
    time_index: u64,
}

/// Splits `segments` into groups that are each merged into one segment.
///
/// A group grows while its log and index sizes stay within their limits and its offsets stay within
/// `i32::MAX` of its base offset. Empty segments are exempt from the offset limit.
///
/// Source: `Cleaner.groupSegmentsBySize` in Kafka.
pub(crate) fn group<'a>(
    segments: &'a [Arc<Segment>],
    options: &CleanOptions,
) -> Result<Vec<&'a [Arc<Segment>]>, CleanError> {
    let mut groups = Vec::new();
    let mut rest = segments;
    while let Some(first) = rest.first() {
        let base = first.base_offset();
        let mut sizes = sizes(first)?;
        let first_period = period(first, options)?;
        let mut len = 1;
        while let Some(next) = rest.get(len) {
            let more = sizes.plus(next)?;
            let fits = more.fit(options) && offsets_fit(base, rest, len, options);
            if !fits || period(next, options)? != first_period {
                break;
            }
            sizes = more;
            len += 1;
        }
        let (group, after) = rest.split_at(len);
        groups.push(group);
        rest = after;
    }
    Ok(groups)
}

/// Returns the number of the period in which a segment got its last record, if that matters.
fn period(segment: &Segment, options: &CleanOptions) -> Result<Option<u64>, CleanError> {
    let Some(period_ms) = options.merge_period_ms else { return Ok(None) };
    let arrival = segment.observed_arrival().map_or_else(|| segment.modified(), Ok);
    Ok(Some(arrival.map_err(CleanError::segment)?.get().unsigned_abs() / period_ms))
}

/// Returns `true` if the last offset of `segments[index]` can be stored relative to `base`.
fn offsets_fit(
    base: Offset,
    segments: &[Arc<Segment>],
    index: usize,
    options: &CleanOptions,
) -> bool {
    if segments[index].size_bytes() == 0 {
        return true;
    }
    let next = segments.get(index + 1).map(|segment| segment.base_offset());
    let end = next.unwrap_or(options.first_uncleanable).get();
    end.saturating_sub(1).saturating_sub(base.get()) <= i64::from(i32::MAX)
}

fn sizes(segment: &Segment) -> Result<Sizes, CleanError> {
    let offsets = segment.offset_index().map_err(CleanError::segment)?.len();
    let times = segment.time_index().map_err(CleanError::segment)?.len();
    Ok(Sizes {
        log: segment.size_bytes().into(),
        offset_index: 8 * offsets as u64,
        time_index: 12 * times as u64,
    })
}

impl Sizes {
    fn plus(self, segment: &Segment) -> Result<Self, CleanError> {
        let more = sizes(segment)?;
        Ok(Self {
            log: self.log + more.log,
            offset_index: self.offset_index + more.offset_index,
            time_index: self.time_index + more.time_index,
        })
    }

    fn fit(self, options: &CleanOptions) -> bool {
        let max_index = options.segment.max_index_bytes.into();
        self.log <= options.segment_bytes.into()
            && self.offset_index <= max_index
            && self.time_index <= max_index
    }
}
