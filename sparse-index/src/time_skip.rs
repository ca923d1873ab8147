//! Lets a time lookup pass a run of older batches: `docs/format/time-index.md#lookup`.

use alluvium_record_format::{Offset, Timestamp};

use crate::{OffsetEntry, TimeEntry};

/// The batches between two time index entries that a lookup need not read.
///
/// Each offset index entry is written with the largest timestamp so far. Up to the last offset
/// index entry below the later time entry, no batch is therefore newer than the earlier one.
/// Indexes that were not written together can break that rule, so the caller must
/// [`confirm`](Self::confirm) the skip.
///
/// # Examples
///
/// ```
/// use alluvium_sparse_index::{OffsetEntry, Position, TimeEntry, TimeSkip};
///
/// // 100 indexed batches of 16 KiB. Only the first and the last have recent timestamps.
/// let offsets: Vec<_> =
///     (1..100).map(|n| OffsetEntry::new(i64::from(n).into(), Position::new(n << 14))).collect();
/// let entry = |ms: i64, offset: i64| Some(TimeEntry::new(ms.into(), offset.into()));
/// let around = (entry(1000, 0), entry(2000, 99));
/// let skip = TimeSkip::new(1500.into(), around, 99, |slot| offsets.get(slot).copied()).unwrap();
///
/// let batch = |n: i64| (n.into(), Some(if n == 99 { 2000.into() } else { 5.into() }));
/// assert_eq!(skip.confirm((skip.check_from().offset.get()..).map(batch)), Some(98.into()));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSkip {
    /// No batch up to `end` is newer than this.
    bound: Timestamp,
    check_from: OffsetEntry,
    end: Offset,
    next: TimeEntry,
}

impl TimeSkip {
    /// The checked bytes before the end of a skip. They reveal every entry that a time index lacks
    /// because it was built separately, if its interval was at most this.
    pub const CHECKED_BYTES: u32 = 32 << 10;

    /// Returns the skip for a `target` between two adjacent time entries, if it saves any reads.
    ///
    /// The offset index has `slots` slots. `entry` reads one, and returns `None` for padding.
    pub fn new(
        target: Timestamp,
        (floor, next): (Option<TimeEntry>, Option<TimeEntry>),
        slots: usize,
        entry: impl Fn(usize) -> Option<OffsetEntry>,
    ) -> Option<Self> {
        let bound = floor.map_or(Timestamp::new(-1), |it| it.timestamp);
        let next = next.filter(|it| bound < target && target <= it.timestamp)?;
        let (end, slots) = last_slot(slots, |at| entry(at).filter(|it| it.offset < next.offset))?;
        let position = end.position.get().checked_sub(Self::CHECKED_BYTES)?;
        let (check_from, _) =
            last_slot(slots, |at| entry(at).filter(|it| it.position.get() <= position))?;
        let skip = Self { bound, check_from, end: end.offset, next };
        floor.is_none_or(|it| it.offset < check_from.offset).then_some(skip)
    }

    /// Returns the entry of the first batch that [`confirm`](Self::confirm) needs.
    #[must_use]
    pub const fn check_from(&self) -> OffsetEntry {
        self.check_from
    }

    /// Returns the offset at which the lookup may start, unless the log contradicts its indexes.
    ///
    /// `batches` yields the last offset and largest timestamp of each batch from
    /// [`check_from`](Self::check_from) on, and ends at an error. Only those up to the later time
    /// entry are read.
    pub fn confirm(
        &self,
        batches: impl IntoIterator<Item = (Offset, Option<Timestamp>)>,
    ) -> Option<Offset> {
        let mut batches = batches.into_iter().peekable();
        batches.peek().filter(|(last, _)| *last <= self.check_from.offset)?;
        // An older broker's entry can be inside a batch, whose earlier records can then match.
        let mut checked_until = None;
        for (last, time) in batches {
            if last <= self.end {
                checked_until = Some((time <= Some(self.bound)).then_some(last)?);
            } else if last >= self.next.offset {
                return checked_until.filter(|_| time == Some(self.next.timestamp));
            }
        }
        None
    }
}

/// Returns the value and number of the last slot that matches. The matching slots come first.
pub fn last_slot<T>(slots: usize, matches: impl Fn(usize) -> Option<T>) -> Option<(T, usize)> {
    let (mut low, mut high, mut found) = (0_usize, slots, None);
    while low < high {
        let middle = low.midpoint(high);
        match matches(middle) {
            Some(value) => (low, found) = (middle.saturating_add(1), Some((value, middle))),
            None => high = middle,
        }
    }
    found
}
