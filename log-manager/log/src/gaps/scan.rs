//! Finds gaps in segment files by reading batch headers.

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;

use alluvium_node::StoredConfig;
use alluvium_record_format::{
    BatchHeader, CorruptKind, Entries, Entry, Offset, Position, ProducerId,
};
use alluvium_recovery::evidence::marker_name;
use alluvium_recovery::read_snapshot;
use alluvium_segment::{BatchWalker, FileKind, Io, SegmentFileName, WalkStep};

use super::{BaseOffsets, Ledger};
use crate::LogError;
use crate::reader::{SegmentFile, after};

/// The number of segments on each side of a gap that are searched for other gaps.
const NEIGHBOURS: usize = 8;

/// The bytes that are searched in each of them.
const SAMPLE_BYTES: u32 = 4 << 20;

/// The segment files of a partition, which may be changing.
pub(crate) struct Scan<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) bases: &'a dyn BaseOffsets,
    /// Returns whether a file that cannot be found is lost, as opposed to deleted by its owner.
    pub(crate) is_lost: &'a dyn Fn(Offset) -> bool,
    /// Whether a sealed segment that ends inside a batch has lost the offsets from that batch on.
    pub(crate) is_torn_lost: bool,
}

impl Scan<'_> {
    /// Returns the gap that contains `offset`, if it extends to the base offset of a segment.
    ///
    /// A lost, emptied or truncated file always leaves such a gap.
    pub(crate) fn gap_at(&self, offset: Offset) -> Result<Option<Range<Offset>>, LogError> {
        let Some(index) = self.floor(offset) else { return Ok(None) };
        let Some(mut start) = self.end_of(index)?.filter(|end| *end <= offset) else {
            return Ok(None);
        };
        let (mut first, mut next) = (index, index + 1);
        while first > 0 && start == self.bases.base(first) {
            first -= 1;
            start = self.end_of(first)?.map_or(start, |end| end.min(start));
        }
        while self.end_of(next)? == Some(self.bases.base(next)) {
            next += 1;
        }
        Ok(Some(start..self.bases.base(next)))
    }

    /// Returns whether the files around `gap` show that a log operation left it.
    pub(crate) fn explains(&self, gap: &Range<Offset>, ledger: &Ledger) -> Result<bool, LogError> {
        Ok(self.is_sparse_near(gap, ledger)? || self.is_truncated_batch(gap)?)
    }

    /// Returns whether recovery has marked a segment that ends in `gap` as incomplete or corrupt.
    pub(super) fn is_lost_tail(&self, gap: &Range<Offset>) -> bool {
        self.indexes(gap.clone())
            .any(|index| self.dir.join(marker_name(self.bases.base(index))).exists())
    }

    /// Returns whether a broker truncated inside a batch and then rolled. The gap is then shorter
    /// than a batch, and the producer snapshot of that roll has no batch in it.
    fn is_truncated_batch(&self, gap: &Range<Offset>) -> Result<bool, LogError> {
        // A store never truncates, and its plain batches are not in the producer snapshot.
        let is_kafka = !StoredConfig::exists(self.dir)
            || self.dir.join(alluvium_segment::files::PARTITION_METADATA).exists();
        let Some(index) = self.floor(gap.start).filter(|_| is_kafka) else { return Ok(false) };
        let Some(mut walker) = self.walk(index)? else { return Ok(false) };
        let mut longest = 0;
        while walker.position().get() < SAMPLE_BYTES
            && let WalkStep::Entry(head) = walker.step()?
        {
            // The snapshot would not show a lost transaction marker either.
            let header = head
                .header
                .filter(|it| it.producer_id().is_some() && !it.attributes().is_transactional());
            let Some(header) = header else { return Ok(false) };
            longest = longest.max(header.last_offset_delta());
        }
        if gap.end.get().saturating_sub(gap.start.get()) > longest.into() {
            return Ok(false);
        }
        let name = SegmentFileName::new(gap.end, FileKind::Snapshot).to_string();
        match read_snapshot(&Io::new(), &self.dir.join(name)) {
            Err(error) if error.is_not_found() || error.damage().is_some() => Ok(false),
            read => Ok(read?
                .iter()
                .filter_map(|it| it.last_batch())
                .all(|it| it.last_offset < gap.start)),
        }
    }

    /// Returns whether batches near `gap` skip offsets in a way that `ledger` does not explain. A
    /// lost file cannot cause that, so the log has been compacted, imported or salvaged.
    pub(super) fn is_sparse_near(
        &self,
        gap: &Range<Offset>,
        ledger: &Ledger,
    ) -> Result<bool, LogError> {
        let [before, next] = [gap.start, gap.end].map(|offset| self.floor(offset).unwrap_or(0));
        let earlier = (0..=before).rev().take(NEIGHBOURS);
        for index in (next..self.bases.count()).take(NEIGHBOURS).chain(earlier) {
            let Some(mut walker) = self.walk(index)? else { continue };
            let mut next = self.bases.base(index);
            while walker.position().get() < SAMPLE_BYTES
                && let WalkStep::Entry(head) = walker.step()?
            {
                if head.header.is_some_and(|header| is_sparse(&header, next, ledger)) {
                    return Ok(true);
                }
                next = after(head.last_offset);
            }
        }
        Ok(false)
    }

    /// Returns the offset of each producer's last transaction marker in the segments of `offsets`.
    pub(crate) fn last_markers(
        &self,
        offsets: Range<Offset>,
    ) -> Result<HashMap<ProducerId, Offset>, LogError> {
        let mut markers = HashMap::new();
        let end = self.bases.count_while(&|base| base < offsets.end);
        for index in self.floor(offsets.start).unwrap_or(0)..end {
            let Some(mut walker) = self.walk(index)? else { continue };
            while let WalkStep::Entry(head) = walker.step()? {
                let marker = head.header.filter(|header| header.attributes().is_control());
                markers.extend(marker.and_then(|it| Some((it.producer_id()?, head.last_offset))));
            }
        }
        Ok(markers)
    }

    /// Returns the gaps that overlap `offsets` and precede a batch of one segment. Stops at
    /// corruption, which can resemble a gap.
    pub(super) fn inner_gaps(
        &self,
        index: usize,
        offsets: &Range<Offset>,
    ) -> Result<Vec<Range<Offset>>, LogError> {
        let (mut gaps, mut end, mut previous) = (Vec::new(), self.bases.base(index), None);
        let Some(mut walker) = self.walk(index)? else { return Ok(gaps) };
        let limit = self.bases.try_base(index + 1).unwrap_or(Offset::MAX);
        if let Some(hint) = SegmentFile::at(end).index_floor(self.dir, offsets.start)
            && hint.position < walker.end()
        {
            walker.seek(hint.position);
            match walker.step()? {
                WalkStep::Entry(head) if head.last_offset == hint.offset => {
                    (end, previous) = (after(head.last_offset), Some(head));
                }
                _ => walker.seek(Position::new(0)),
            }
        }
        while end < offsets.end
            && let WalkStep::Entry(head) = walker.step()?
            && (end..limit).contains(&head.last_offset)
        {
            if head.header.is_some() && head.base_offset > end.max(offsets.start) {
                let next = walker.position();
                // The CRC does not cover the base offset.
                if let WalkStep::Entry(following) = walker.step()?
                    && following.base_offset <= head.last_offset
                {
                    break;
                }
                let earlier = previous.as_ref().map(|it| walker.check_crc(it)).transpose()?;
                if earlier.is_some_and(|it| it.is_err()) || walker.check_crc(&head)?.is_err() {
                    break;
                }
                walker.seek(next);
                gaps.push(end..head.base_offset);
            }
            (end, previous) = (after(head.last_offset), Some(head));
        }
        Ok(gaps)
    }

    /// Returns the [inner gaps](Self::inner_gaps) of all segments of `offsets`.
    pub(crate) fn all_inner_gaps(
        &self,
        offsets: &Range<Offset>,
    ) -> Result<Vec<Range<Offset>>, LogError> {
        let mut gaps = Vec::new();
        for index in self.indexes(offsets.clone()) {
            gaps.extend(self.inner_gaps(index, offsets)?);
        }
        Ok(gaps)
    }

    /// Returns the offsets that a segment has past the base offset of its successor.
    pub(super) fn overlap(&self, index: usize) -> Result<Option<Range<Offset>>, LogError> {
        let Some(end) = self.end_of(index)?.filter(|end| *end > self.bases.base(index + 1)) else {
            return Ok(None);
        };
        let Some(mut walker) = self.walk(index)? else { return Ok(None) };
        let mut expected = self.bases.base(index);
        while let WalkStep::Entry(head) = walker.step()? {
            if after(head.last_offset) == end {
                // Otherwise the header of the last batch is corrupt.
                let is_valid = head.base_offset == expected && walker.check_crc(&head)?.is_ok();
                return Ok(is_valid.then(|| self.bases.base(index + 1)..end));
            }
            expected = after(head.last_offset);
        }
        Ok(None)
    }

    /// Returns the indexes of the segments that overlap `offsets`.
    pub(super) fn indexes(&self, offsets: Range<Offset>) -> Range<usize> {
        let end = self.bases.count_while(&|base| base < offsets.end && !offsets.is_empty());
        self.floor(offsets.start).unwrap_or(0)..end
    }

    /// Returns the size of a segment's file, if it exists.
    pub(super) fn size_of(&self, index: usize) -> Result<Option<u32>, LogError> {
        Ok(self.walk(index)?.map(|walker| walker.end().get()))
    }

    pub(super) fn floor(&self, offset: Offset) -> Option<usize> {
        self.bases.count_while(&|base| base <= offset).checked_sub(1)
    }

    /// Returns the offset after the last batch of a sealed segment. Returns `None` if the segment
    /// is active, being deleted or corrupt. Corruption is reported by the read that reaches it.
    pub(super) fn end_of(&self, index: usize) -> Result<Option<Offset>, LogError> {
        if index + 1 >= self.bases.count() {
            return Ok(None);
        }
        let base = self.bases.base(index);
        let Some(mut walker) = self.walk(index)? else {
            return Ok((self.is_lost)(base).then_some(base));
        };
        let entry = SegmentFile::at(base).index_floor(self.dir, Offset::MAX);
        let hint = entry.map(|entry| entry.position).filter(|at| *at < walker.end());
        for position in hint.into_iter().chain([Position::new(0)]) {
            walker.seek(position);
            let mut end = base;
            loop {
                match walker.step()? {
                    WalkStep::Entry(head) if head.base_offset.min(head.last_offset) >= end => {
                        end = after(head.last_offset);
                    }
                    WalkStep::End => return Ok(Some(end)),
                    WalkStep::Corrupt(fault)
                        if matches!(fault.kind(), CorruptKind::Truncated { .. })
                            && self.is_torn_lost
                            && position.get() == 0 =>
                    {
                        return Ok(Some(end));
                    }
                    _ => break,
                }
            }
        }
        Ok(None)
    }

    /// Opens a segment, or returns `None` if its file does not exist.
    fn walk(&self, index: usize) -> Result<Option<BatchWalker>, LogError> {
        match SegmentFile::at(self.bases.base(index)).walk(self.dir) {
            Err(error) if error.is_not_found() => Ok(None),
            walker => Ok(Some(walker?)),
        }
    }
}

/// Like `Scan::is_sparse_near`, for the first `batches` of a segment that starts at `base`.
pub(crate) fn has_sparse_batch(batches: &[u8], base: Offset, ledger: &Ledger) -> bool {
    let mut next = base;
    Entries::new(batches, Position::new(0)).map_while(Result::ok).any(|entry| {
        let expected = std::mem::replace(&mut next, after(entry.last_offset()));
        matches!(entry, Entry::Batch(batch) if is_sparse(batch.header(), expected, ledger))
    })
}

/// Returns whether a batch starts after `expected` or shows that the cleaner has rewritten it.
fn is_sparse(header: &BatchHeader, expected: Offset, ledger: &Ledger) -> bool {
    let offsets = header.base_offset()..after(header.last_offset());
    let is_copied = ledger.copied.as_ref().is_some_and(|it| it.contains(&offsets.start));
    !is_copied
        && (!ledger.explains(expected..offsets.start)
            || (is_cleaned(header) && !ledger.explains(offsets)))
}

/// Returns whether a batch shows that a cleaner has rewritten it.
pub(crate) fn is_cleaned(header: &BatchHeader) -> bool {
    header.record_count() <= header.last_offset_delta() || header.delete_horizon().is_some()
}
