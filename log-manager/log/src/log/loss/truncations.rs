//! Remembers how far a log has been truncated, which later appends and compaction can hide.

use alluvium_record_format::Offset;

/// Above this number, the two oldest truncations count as one at the lower offset.
const MAX_ENTRIES: usize = 1024;

/// The truncations of an open log.
#[derive(Debug, Default)]
pub(super) struct Truncations {
    count: u64,
    /// The number and the offset of each truncation that no later one has reached. Both ascend.
    lowest: Vec<(u64, Offset)>,
}

impl Truncations {
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn push(&mut self, offset: Offset) {
        self.count += 1;
        self.lowest.truncate(self.lowest.partition_point(|it| it.1 < offset));
        self.lowest.push((self.count, offset));
        if self.lowest.len() > MAX_ENTRIES {
            self.lowest[0].0 = self.lowest.remove(1).0;
        }
    }

    /// Returns the lowest offset of the truncations after the first `count`.
    pub(super) fn lowest_after(&self, count: u64) -> Option<Offset> {
        self.lowest.get(self.lowest.partition_point(|it| it.0 <= count)).map(|it| it.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_later_truncation_is_never_overstated() {
        let mut all = Truncations::default();
        let offsets: Vec<_> = [9, 5, 7].into_iter().chain(10..3000).map(Offset::new).collect();
        for offset in &offsets {
            all.push(*offset);
        }
        assert_eq!(all.lowest.len(), MAX_ENTRIES);
        for (count, index) in (0..).zip(0..=offsets.len()) {
            let (found, lowest) = (all.lowest_after(count), offsets[index..].iter().min().copied());
            let is_merged = offsets.len() - index >= MAX_ENTRIES;
            assert_eq!(found, if is_merged { Some(Offset::new(5)) } else { lowest }, "{count}");
        }
    }
}
