//! Rules out an absent key for many sealed segments at once, in a log that is often asked for one.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use alluvium_key_index::{KeyHash, KeySummary};

use super::budget::Charge;
use super::part::Part;
use crate::log::OpenLog;

/// Fewer segments gain nothing. More would keep the index thread busy for seconds.
const SEGMENTS: Range<usize> = 8..128;
/// The searches of all segments, per segment, that justify reading their indexes.
const SEARCHES_PER_SEGMENT: usize = 100;
/// A summary is dropped once this many segments have been added or deleted.
const MAX_CHANGES: usize = 4;

/// The summary of one view, once it is built.
#[derive(Debug, Default)]
pub(super) struct Summary {
    built: OnceLock<Arc<Built>>,
    searches: AtomicUsize,
}

#[derive(Debug)]
struct Built {
    /// Has every key in `offsets`. Compaction and trims keep that true.
    keys: KeySummary,
    offsets: Range<u64>,
    segment_count: usize,
    _charge: Charge,
}

impl Summary {
    /// Returns the summary for a later view, if no truncation lies between them.
    pub(super) fn carry_over(&self, parts: &[Arc<Part>]) -> Self {
        let is_useful = |built: &&Arc<Built>| {
            let Range { start, end } = built.indexes(parts);
            built.segment_count.abs_diff(end - start) + parts.len() - end <= MAX_CHANGES
        };
        let built =
            self.built.get().filter(is_useful).cloned().map(OnceLock::from).unwrap_or_default();
        Self { built, ..Self::default() }
    }

    /// Returns the indexes of the parts that lack the key.
    #[inline]
    pub(super) fn excluded(&self, parts: &[Arc<Part>], hash: KeyHash) -> Range<usize> {
        self.built
            .get()
            .filter(|it| !it.keys.may_contain(hash))
            .map_or(0..0, |it| it.indexes(parts))
    }

    /// Counts a search that passed all parts. Returns whether it makes [`build`](Self::build) due.
    #[inline]
    pub(super) fn count_search(&self, parts: &[Arc<Part>]) -> bool {
        parts.len() > SEGMENTS.start
            && self.built.get().is_none()
            && self.searches.fetch_add(1, Ordering::Relaxed) == SEARCHES_PER_SEGMENT * parts.len()
    }

    pub(super) fn is_due(&self, parts: &[Arc<Part>]) -> bool {
        self.searches.load(Ordering::Relaxed) > SEARCHES_PER_SEGMENT * parts.len()
    }

    /// Summarizes the newest sealed parts, if that is due and the budget has room.
    pub(super) fn build(&self, log: &OpenLog, parts: &[Arc<Part>]) {
        if !self.is_due(parts) {
            return;
        }
        let Some((active, sealed)) = parts.split_last() else { return };
        // Only a part that is indexed whole has a filter.
        let filters: Vec<_> =
            sealed.iter().rev().map_while(|it| it.filter()).take(SEGMENTS.end).collect();
        let covered = &sealed[sealed.len() - filters.len()..];
        let empty = KeySummary::sized_for(filters);
        if let Some(first) = covered.first()
            && let Some(charge) = log.keys.budget.charge_filter(empty.memory_bytes())
            && let Some(keys) = covered.iter().try_fold(empty, |all, it| it.add_to(log, all))
        {
            let (offsets, segment_count) = (first.base..active.base, covered.len());
            self.built
                .get_or_init(|| Arc::new(Built { keys, offsets, segment_count, _charge: charge }));
        }
        self.searches.store(0, Ordering::Relaxed);
    }
}

impl Built {
    /// Returns the indexes of the parts that lie entirely in its offsets.
    fn indexes(&self, parts: &[Arc<Part>]) -> Range<usize> {
        let end = parts.partition_point(|it| it.base <= self.offsets.end).saturating_sub(1);
        parts[..end].partition_point(|it| it.base < self.offsets.start)..end
    }
}

#[cfg(test)]
mod tests {
    use crate::{Record, Store};

    #[test]
    fn a_summary_hides_no_key_after_rolls_a_trim_and_a_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let log = Store::open(&dir).unwrap().log("log").unwrap();
        let add_segment = |number: u8| {
            log.append((0..20).map(|it| Record::new([number, it], ""))).unwrap();
            log.raw().roll().unwrap();
        };
        let is_summarized = || {
            for record in log.records(..).map(Result::unwrap) {
                assert_eq!(log.latest(record.key.as_ref().unwrap()).unwrap(), Some(record));
            }
            (0..200).for_each(|it| assert_eq!(log.latest([it]).unwrap(), None));
            log.open.view().summary.built.get().is_some()
        };
        (0..10).for_each(add_segment);
        testkit::eventually(is_summarized);
        add_segment(10);
        log.trim(30).unwrap();
        assert!(is_summarized());
        log.truncate(180).unwrap();
        (11..13).for_each(add_segment);
        assert!(!is_summarized());
    }
}
