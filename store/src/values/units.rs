//! Saturating conversions between standard types and Kafka's signed offsets and milliseconds.

use std::ops::{Bound, RangeBounds};
use std::time::{SystemTime, UNIX_EPOCH};

use alluvium_log_manager::ReadOptions;
use alluvium_record_format::{Offset, Timestamp};

pub(crate) fn signed(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

pub(crate) fn to_offset(offset: u64) -> Offset {
    Offset::new(signed(offset))
}

#[inline]
pub(crate) fn from_offset(offset: Offset) -> u64 {
    u64::try_from(offset.get()).unwrap_or(0)
}

/// Returns `None` for a time before 1970, which the format cannot store.
pub(crate) fn to_timestamp(time: SystemTime) -> Option<Timestamp> {
    (time >= UNIX_EPOCH).then(|| time.into())
}

pub(crate) fn from_millis(ms: i64) -> Option<SystemTime> {
    Timestamp::new(ms).to_system_time().filter(|_| ms >= 0)
}

/// Returns the first offset of a range and the one after it, if they are bounded.
pub(crate) fn bounds(offsets: &impl RangeBounds<u64>) -> (Option<u64>, Option<u64>) {
    let after = |bound: Bound<&u64>, is_start| match (bound, is_start) {
        (Bound::Unbounded, _) => None,
        (Bound::Included(offset), true) | (Bound::Excluded(offset), false) => Some(*offset),
        (Bound::Included(offset) | Bound::Excluded(offset), _) => Some(offset.saturating_add(1)),
    };
    (after(offsets.start_bound(), true), after(offsets.end_bound(), false))
}

pub(crate) fn committed(offsets: &impl RangeBounds<u64>) -> ReadOptions {
    let convert = |bound: Bound<&u64>| bound.cloned().map(to_offset);
    // A cursor checks its start itself, and its hold then keeps the tombstones.
    ReadOptions::new()
        .skip_deletes(true)
        .offsets((convert(offsets.start_bound()), convert(offsets.end_bound())))
}
