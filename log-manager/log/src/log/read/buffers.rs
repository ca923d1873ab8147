//! Appends from and reads into [`Bytes`], for a server whose protocol library owns the buffers.

use std::cell::LazyCell;
use std::io;
use std::ops::Range;

use alluvium_record_format::{Entries, Entry, Offset, Position};
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::FileKind;
use bytes::Bytes;

use super::fetch::{AbortedTransaction, Isolation};
use super::loss_check::LossCheck;
use crate::log::{Log, LogError, offset_after};

/// The result of [`Log::read_bytes`].
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FetchedBytes {
    /// Complete record batches. The first may begin before the requested offset.
    pub records: Bytes,
    /// The offset at which the next read continues.
    pub next_offset: Offset,
    /// See [`Fetched::aborted`](crate::Fetched::aborted).
    pub aborted: Option<Vec<AbortedTransaction>>,
}

impl std::fmt::Debug for FetchedBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FetchedBytes")
            .field("size_bytes", &self.records.len())
            .field("next_offset", &self.next_offset)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Reads up to `max_bytes` into memory, beginning with the batch that contains `start`.
    ///
    /// Unlike [`read`](Self::read), this continues into later segments, returns only complete
    /// batches and keeps no file open. A first batch that exceeds `max_bytes` is returned only with
    /// `min_one_message`. The call waits for the disk if the data is not in the page cache.
    ///
    /// # Errors
    ///
    /// Fails like `read`, or with `File` if the data cannot be read. A later loss or failure
    /// ends the result early, and the next read reports it.
    pub fn read_bytes(
        &self,
        start: Offset,
        max_bytes: u32,
        isolation: impl Into<LossCheck<Isolation>>,
        min_one_message: bool,
    ) -> Result<FetchedBytes, LogError> {
        let isolation = isolation.into();
        loop {
            let truncations = self.shared.flusher.commits().lower_count();
            let mut copy = Copied { next_offset: start, bytes: Vec::new(), aborted: Vec::new() };
            let filled = copy.fill(self, max_bytes, isolation, min_one_message);
            // Appends reuse the offsets and file positions of truncated records.
            if truncations != self.shared.flusher.commits().lower_count() {
                continue;
            }
            let Copied { next_offset, bytes, mut aborted } = copy;
            if bytes.is_empty() {
                filled?;
            }
            // Each segment lists a transaction that spans several.
            aborted.sort_unstable_by_key(|it| (it.first_offset, it.producer_id.get()));
            aborted.dedup();
            let aborted = (isolation.request == Isolation::TxnCommitted).then_some(aborted);
            return Ok(FetchedBytes { records: bytes.into(), next_offset, aborted });
        }
    }

    /// Reports a batch past the end of its segment, unless a truncation may be hiding it. The next
    /// read then reports any real corruption.
    fn corrupt_unless_truncating(&self, offsets: Range<Offset>) -> Result<(), LogError> {
        // A truncation lowers the log end offset first, and holds this lock until it is counted.
        let layout = &self.shared.layout;
        if layout.try_lock().is_none() || layout.is_interrupted() {
            return Ok(());
        }
        Err(self.corrupt(offsets))
    }

    /// Returns an error that names the segment at `base`, or the directory if there is none.
    fn read_failed(&self, base: Offset, source: io::Error) -> LogError {
        let segments = self.shared.segments();
        let segment = segments.at(base);
        let path = segment.map_or_else(|| self.shared.public_path(), |it| it.path(FileKind::Log));
        FileError::io(&path, FileAction::Read, source).into()
    }
}

/// The batches that a read has copied so far.
struct Copied {
    next_offset: Offset,
    bytes: Vec<u8>,
    aborted: Vec<AbortedTransaction>,
}

impl Copied {
    fn fill(
        &mut self,
        log: &Log,
        mut room: u32,
        isolation: LossCheck<Isolation>,
        min_one_message: bool,
    ) -> Result<(), LogError> {
        // Lazy, because it takes a lock that a log without gaps does not need.
        let gapless_from = LazyCell::new(|| log.gapless_from());
        loop {
            let (start, mut len) = (self.next_offset, self.bytes.len());
            let fetched = log.read(start, room, isolation, min_one_message && len == 0)?;
            let Some(slice) = fetched.slice.filter(|it| !it.first_entry_incomplete()) else {
                return Ok(());
            };
            // Only a marker ends a listed transaction, and a loss can have taken that marker.
            if slice.base_offset() > start && !self.aborted.is_empty() {
                return Ok(());
            }
            let read = slice.read_to(&mut self.bytes);
            if slice.is_truncated() {
                self.bytes.truncate(len);
                continue;
            }
            read.map_err(|source| log.read_failed(slice.segment_base(), source))?;
            self.aborted.extend(fetched.aborted.into_iter().flatten());
            let (log_end, segments) = (log.log_end_offset(), log.shared.segments());
            let end = segments
                .reaching(slice.segment_base())
                .map(|it| it.base_offset())
                .find(|it| *it > slice.segment_base())
                .unwrap_or(log_end);
            let first = len;
            for entry in Entries::new(&self.bytes[len..], Position::new(0)).map_while(Result::ok) {
                // A read checks only the gap at its start, so the next one must start here.
                if let Entry::Batch(batch) = &entry
                    && let base = batch.header().base_offset()
                    && (base > self.next_offset && len > first && !isolation.skip_missing)
                    && gapless_from.is_some_and(|from| from < base)
                {
                    self.bytes.truncate(len);
                    return Ok(());
                }
                // No CRC covers the base offset. The next read would skip valid records.
                if entry.last_offset() >= end {
                    self.bytes.truncate(len);
                    return log.corrupt_unless_truncating(self.next_offset..end);
                }
                len += entry.bytes().len();
                self.next_offset = offset_after(entry.last_offset(), 1);
            }
            self.bytes.truncate(len);
            room = room.saturating_sub(slice.len());
            if room == 0 || !fetched.is_on_older_segment || self.next_offset <= start {
                return Ok(());
            }
        }
    }
}
