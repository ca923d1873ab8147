//! The base offsets of a partition's segments, wherever they are stored.

use alluvium_record_format::Offset;

/// Sorted base offsets. A reader checks for a loss at each gap, so it must not copy them.
pub(crate) trait BaseOffsets {
    /// Returns the number of segments.
    fn count(&self) -> usize;

    /// Returns the base offset of a segment. Panics if there is none at `index`.
    fn base(&self, index: usize) -> Offset;

    /// Returns the base offset of a segment, if there is one at `index`.
    fn try_base(&self, index: usize) -> Option<Offset> {
        (index < self.count()).then(|| self.base(index))
    }

    /// Returns the number of leading base offsets for which `is_before` holds, by binary search.
    fn count_while(&self, is_before: &dyn Fn(Offset) -> bool) -> usize {
        let mut unknown = 0..self.count();
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            if is_before(self.base(middle)) {
                unknown.start = middle + 1;
            } else {
                unknown.end = middle;
            }
        }
        unknown.start
    }
}

impl BaseOffsets for Vec<Offset> {
    fn count(&self) -> usize {
        self.len()
    }

    fn base(&self, index: usize) -> Offset {
        self[index]
    }
}
