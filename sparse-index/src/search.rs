//! A binary search that probes the same slots as Kafka's, used by the read-only views.
//!
//! On a corrupt or padded index the result depends on the probe order, and tools must agree with
//! Kafka's. The file-backed indexes use a faster search that gives the same result on valid data.

use core::cmp::Ordering;

/// Returns the last of `count` slots whose key is at or below the target.
///
/// `order` compares a slot's key with the target. An exact match ends the search.
///
/// Source: `AbstractIndex.indexSlotRangeFor` in Kafka.
pub(crate) fn lower_bound(
    count: usize,
    warm_entries: usize,
    order: impl Fn(usize) -> Ordering,
) -> Option<usize> {
    match range(count, warm_entries, order) {
        Range::Empty | Range::BelowFirst => None,
        Range::Exact(slot) | Range::After(slot) => Some(slot),
    }
}

/// Returns the first slot whose key is at or above the target, or `count` if every key is below it.
/// An exact match on slot 0 returns slot 1, as in Kafka.
pub(crate) fn upper_bound(
    count: usize,
    warm_entries: usize,
    order: impl Fn(usize) -> Ordering,
) -> Option<usize> {
    match range(count, warm_entries, order) {
        Range::Empty => None,
        Range::BelowFirst => Some(0),
        Range::Exact(slot) => Some(slot),
        Range::After(slot) => slot.checked_add(1),
    }
}

enum Range {
    Empty,
    BelowFirst,
    Exact(usize),
    After(usize),
}

fn range(count: usize, warm_entries: usize, order: impl Fn(usize) -> Ordering) -> Range {
    let Some(last) = count.checked_sub(1) else { return Range::Empty };
    let first_hot = last.saturating_sub(warm_entries);
    if order(first_hot) == Ordering::Less {
        return between(first_hot, last, order);
    }
    if order(0) == Ordering::Greater {
        return Range::BelowFirst;
    }
    between(0, first_hot, order)
}

/// Bisects `low..=high`, rounding the midpoint up.
fn between(mut low: usize, mut high: usize, order: impl Fn(usize) -> Ordering) -> Range {
    while low < high {
        let middle = low.midpoint(high).saturating_add(low.abs_diff(high) % 2);
        match order(middle) {
            Ordering::Greater => high = middle.saturating_sub(1),
            Ordering::Less => low = middle,
            Ordering::Equal => return Range::Exact(middle),
        }
    }
    // The initial `low` is never probed, so it counts as below the target even if it is equal.
    Range::After(low)
}
