//! Finds a segment's end offset and detects trailing bytes after its last complete batch.

use alluvium_record_format::{CorruptClass, Corruption, Offset, Position};

use super::Segment;
use crate::error::SegmentError;
use crate::headers::{HeaderScan, SCRATCH_BYTES, Step};
use crate::names::FileKind;

/// The state of the end of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Tail {
    /// The offset after the last complete batch, or the base offset if there is none.
    pub next_offset: Offset,
    /// The position after the last complete batch.
    pub end: Position,
    /// The corruption in the trailing bytes, if there are any.
    pub damage: Option<Corruption>,
}

impl Segment {
    /// Finds the end of the segment by scanning the headers after the last offset index entry.
    ///
    /// This is the cheap check after a clean shutdown. If [`Tail::damage`] is set, the shutdown was
    /// unclean or the directory was copied incompletely. Recover the segment before appending.
    /// Kafka instead appends after the fragment.
    ///
    /// Source: `LogSegment.readNextOffset` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Gone` or `Io` if the log file cannot be read.
    pub fn tail(&self) -> Result<Tail, SegmentError> {
        if self.size_bytes() == 0 {
            let end = Position::new(0);
            return Ok(Tail { next_offset: self.base, end, damage: None });
        }
        match self.tail_by_index()? {
            Some(tail) => Ok(tail),
            None if self.drop_bad_index()? => {
                let tail = self.tail_by_index()?;
                tail.map_or_else(|| self.tail_from_start(), Ok)
            }
            None => self.tail_from_start(),
        }
    }

    /// Returns the offset after the last complete batch, or the base offset if there is none.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the trailing bytes are not a batch. As in Kafka, an incomplete final
    /// batch is ignored. Returns `Gone` or `Io` if the log file cannot be read.
    pub fn next_offset(&self) -> Result<Offset, SegmentError> {
        if let Some(end) = self.written_end().filter(|_| self.suffix() == crate::Suffix::Cleaned) {
            // Reading the output of a compaction would load it into the page cache.
            return Ok(end);
        }
        self.log().truncations().retrying(|| {
            let tail = self.tail()?;
            match tail.damage {
                Some(damage) if damage.class() != CorruptClass::Incomplete => {
                    Err(SegmentError::corrupt(self.path(FileKind::Log), damage))
                }
                _ => Ok(tail.next_offset),
            }
        })
    }

    /// Scans from the last index entry. Returns `None` if that entry does not match the log.
    fn tail_by_index(&self) -> Result<Option<Tail>, SegmentError> {
        let last = self.offset_hints()?.as_ref().and_then(|hints| hints.last_entry());
        let Some(entry) = last else { return self.tail_from_start().map(Some) };
        if entry.position.get() >= self.size_bytes() {
            return Ok(None);
        }
        let mut first = true;
        let mut fits = true;
        let tail = self.tail_from(entry.position, |batch| {
            if std::mem::take(&mut first) {
                fits = self.fits(entry, batch)?;
            }
            Ok(fits)
        })?;
        Ok((fits && !first).then_some(tail))
    }

    fn tail_from_start(&self) -> Result<Tail, SegmentError> {
        self.tail_from(Position::new(0), |_| Ok(true))
    }

    /// Scans from `from` to the end, or until `proceed` returns false.
    fn tail_from(
        &self,
        from: Position,
        mut proceed: impl FnMut(&crate::BatchAt) -> Result<bool, SegmentError>,
    ) -> Result<Tail, SegmentError> {
        let file = self.log_file()?;
        let path = || self.path(FileKind::Log);
        let range = (from.get(), self.size_bytes());
        let mut scan = HeaderScan::new(self.dir.io(), &file, &path, range, SCRATCH_BYTES);
        let mut tail = Tail { next_offset: self.base, end: from, damage: None };
        loop {
            match scan.step()? {
                Step::Batch(batch) => {
                    tail.damage = batch.offset_overflow();
                    if tail.damage.is_none() {
                        tail.next_offset = batch.next_offset();
                        tail.end = batch.end();
                    }
                    if !proceed(&batch)? {
                        return Ok(tail);
                    }
                }
                Step::End => return Ok(tail),
                Step::Damage(damage) => return Ok(Tail { damage: Some(damage), ..tail }),
            }
        }
    }
}
