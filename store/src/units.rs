//! Saturating conversions between standard types and Kafka's signed offsets and milliseconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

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
    Some(Timestamp::new(signed(time.duration_since(UNIX_EPOCH).ok()?.as_millis())))
}

pub(crate) fn from_millis(ms: i64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(ms.try_into().ok()?))
}
