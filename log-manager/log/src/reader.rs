//! Reads the records of a partition, as a consumer sees them.

mod backward;
mod batch;
mod corruption;
mod decoder;
mod dir;
mod error;
mod log_source;
mod markers;
mod missing;
mod options;
mod outcomes;
mod owned;
mod record;
mod source;

use std::mem;
use std::ops::ControlFlow;
use std::path::Path;

use alluvium_record_format::{
    BatchHeader, CorruptKind, Corruption, Entry, Offset, Prefix, Timestamp,
};

use crate::Log;

pub use backward::ReverseRecords;
pub use batch::{BatchRecords, ReadBatch};
pub(crate) use decoder::MAX_DECOMPRESSED_BYTES;
pub use decoder::RecordDecoder;
pub use dir::TxnOutcomes;
pub(crate) use dir::files::SegmentFile;
pub use dir::index::{last_match, skip_older};
pub use error::ReadError;
pub use log_source::LogSource;
pub use options::ReadOptions;
pub(crate) use outcomes::IdleScans;
pub use owned::OwnedRecords;
pub(crate) use owned::{AHEAD_BYTES, memory_of};
pub use record::{BatchMeta, OwnedRecord, RecordRef};
pub use source::{Chunk, FetchRequest, RecordSource};

use dir::DirSource;
pub(crate) use options::{after, bounds_of, overlap};

/// The size of the first fetch. It grows from here, so that a point read stays cheap.
const FIRST_FETCH_BYTES: u32 = 16 << 10;

/// Reads records in offset order from a [`Log`] or a partition directory.
///
/// The reader verifies CRCs, decompresses every codec and magic, and skips control records. By
/// [default](ReadOptions::isolation) it skips aborted transactions, and stops at an open one and at
/// the high watermark. It buffers one fetch and one decompressed batch, and keeps no file open
/// between calls.
///
/// Reaching the end of the log is not final: the next call returns what was appended since. Rolls
/// and compaction are transparent. If retention deletes unread records, the next fetch returns
/// [`ReadError::OutOfRange`]. If records already read are truncated, it returns
/// [`ReadError::Truncated`]. If a lost or truncated segment file has left a gap, it returns
/// [`ReadError::Missing`]. If compaction has removed a tombstone that it needs, it
/// returns [`ReadError::MissedDeletes`]. It skips lost and corrupt batches only once they are
/// [accepted](Log::accept_missing).
///
/// # Examples
///
/// ```
/// use alluvium_log::{Log, LogConfig, ReadOptions, RecordReader};
///
/// let disk = tempfile::tempdir()?;
/// let dir = disk.path().join("orders-0");
/// let log = Log::open(&dir, LogConfig::default())?;
///
/// // Owned records.
/// for record in log.reader(ReadOptions::new()) {
///     println!("{:?}", record?.value);
/// }
///
/// // Borrowed records, from a directory that another process may own.
/// let mut reader = RecordReader::open(&dir, ReadOptions::new())?;
/// while let Some(batch) = reader.next_batch()? {
///     for record in batch.records()? {
///         println!("{:?}", record?.value);
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "CompletedFetch")]
pub struct RecordReader {
    source: Box<dyn RecordSource>,
    options: ReadOptions,
    decoder: RecordDecoder,
    /// The next offset, or `None` for wherever the log starts.
    position: Option<Offset>,
    /// The end of the range, which is lowered when `until` is reached.
    end: Offset,
    /// The start time, until a record reaches it.
    since: Option<Timestamp>,
    /// The start time, until it has been looked up in the time index.
    lookup: Option<Timestamp>,
    chunk: Chunk,
    /// The index of the next entry in the chunk.
    cursor: usize,
    fetch_bytes: u32,
    /// The last entry read since the last seek.
    meta: Option<BatchMeta>,
    /// The header of that entry, which each fetch compares with the log to detect truncation.
    anchor: Option<BatchHeader>,
    /// The source's truncation count at the last seek or successful fetch.
    truncations: u64,
    /// The offset of the last fetch, which a lookup by time can put past the position.
    fetched_at: Offset,
}

impl std::fmt::Debug for RecordReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordReader")
            .field("source", &self.source)
            .field("position", &self.position)
            .field("end", &self.end)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Returns a reader over this log's records. See [`RecordReader`] for an example.
    #[must_use]
    pub fn reader(&self, mut options: ReadOptions) -> RecordReader {
        if options.last.is_some() {
            options.last_below = Some(self.serving().visible_end_offset(options.isolation));
        }
        RecordReader::new(LogSource::new(self.clone()), options)
    }
}

impl RecordReader {
    /// Creates a reader over any source. Performs no I/O.
    pub fn new(source: impl RecordSource + 'static, options: ReadOptions) -> Self {
        Self {
            truncations: source.truncation_count(),
            source: Box::new(source),
            decoder: options.max_decompressed_bytes.map(RecordDecoder::new).unwrap_or_default(),
            position: options.start,
            end: options.end,
            since: options.since,
            lookup: options.since,
            chunk: Chunk::default(),
            cursor: 0,
            fetch_bytes: FIRST_FETCH_BYTES,
            meta: None,
            anchor: None,
            fetched_at: Offset::default(),
            options,
        }
    }

    /// Opens a partition directory read-only and without its lock. A broker may be running on it.
    ///
    /// The log start offset comes from the checkpoint, which can lag a running broker. An
    /// incomplete last batch counts as the end of the log. A missing or stale offset index only
    /// slows the reader down. The time index of a sealed segment is trusted.
    ///
    /// `read_committed` reads ahead for transaction markers, so it needs no transaction index. It
    /// stops at the first batch in its range whose transaction is still open. A replica stores its
    /// exact high watermark only at a clean shutdown. Without one, the reader uses the log end.
    ///
    /// # Errors
    ///
    /// Returns `NotAPartition` for any other directory, and `Node` or `File` if it is unreadable.
    /// Also returns `File` if acknowledged records are only in a store's commit journal.
    pub fn open(dir: impl AsRef<Path>, options: ReadOptions) -> Result<Self, ReadError> {
        alluvium_recovery::journal::check_replayed(&alluvium_segment::Io::new(), dir.as_ref())?;
        Ok(Self::new(DirSource::open(dir.as_ref(), &options)?, options))
    }

    /// Returns the next offset to read, or `None` while that is the unresolved log start offset.
    #[must_use]
    pub const fn position(&self) -> Option<Offset> {
        self.position
    }

    /// Returns whether the end of the requested range has been reached.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.position.is_some_and(|position| position >= self.end)
    }

    /// Continues at `offset`, replacing the start that the options have chosen.
    pub fn seek(&mut self, offset: Offset) {
        (self.since, self.lookup, self.meta, self.anchor) = (None, None, None, None);
        (self.end, self.fetch_bytes) = (self.options.end, FIRST_FETCH_BYTES);
        (self.position, self.fetched_at) = (Some(offset), offset);
        self.truncations = self.source.truncation_count();
        self.options.start = Some(offset);
        self.options.since = None;
        self.options.last = None;
        self.chunk.bytes.clear();
    }

    /// Returns the next batch and advances past it, or `None` at the end of the range or the log.
    ///
    /// The batch may have no records in range, or none at all after compaction.
    ///
    /// # Errors
    ///
    /// Returns any [`ReadError`]. The reader stays before the failure, so the call can be retried.
    pub fn next_batch(&mut self) -> Result<Option<ReadBatch<'_>>, ReadError> {
        let Some((index, from)) = self.advance()? else { return Ok(None) };
        self.batch(index, from)
    }

    /// Passes records to `visit` until it breaks or none are left. Returns the break value.
    ///
    /// The next call continues after the record that broke, and decodes its batch again.
    ///
    /// # Errors
    ///
    /// Returns any [`ReadError`]. The reader stays after the last record visited.
    pub fn visit<B>(
        &mut self,
        mut visit: impl FnMut(RecordRef<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        while let Some(next) = self.advance()? {
            if let Some(value) = self.visit_batch(next, &mut visit)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Visits the batch that `advance` found, and steps back into it if records are left.
    fn visit_batch<B>(
        &mut self,
        (index, from): (usize, Offset),
        mut visit: impl FnMut(RecordRef<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        let Some(batch) = self.batch(index, from)? else { return Ok(None) };
        let mut last = None;
        let result = batch.visit(|record| {
            last = Some(record.offset);
            visit(record)
        });
        let next = Some(last.map_or(from, after));
        if !matches!(result, Ok(None)) && next < self.position {
            (self.position, self.cursor) = (next, index);
        }
        result
    }

    fn batch(&mut self, index: usize, from: Offset) -> Result<Option<ReadBatch<'_>>, ReadError> {
        let entry = self.chunk.entry(index).map_err(ReadError::corrupt(&self.chunk.path))?;
        // The reader has verified the CRC before it advanced to this batch.
        let entry = entry.skipping_crc();
        let offsets = from..self.end;
        let (path, decoder) = (&*self.chunk.path, &mut self.decoder);
        Ok(self.meta.as_ref().map(|meta| ReadBatch { entry, meta, path, offsets, decoder }))
    }

    /// Advances past the next visible batch. Returns its chunk index and first wanted offset.
    fn advance(&mut self) -> Result<Option<(usize, Offset)>, ReadError> {
        if let Some(count) = self.options.last {
            self.seek_last(count)?;
        }
        while !self.is_finished() {
            if self.cursor >= self.chunk.bytes.len() {
                match self.fetch() {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(error) => {
                        self.pass_corruption(error)?;
                        continue;
                    }
                }
            }
            let index = self.cursor;
            match self.take_entry() {
                Ok(Some(Wanted { from, is_aborted })) => {
                    // An abort after a loss proves nothing, because a commit can have preceded it.
                    if let Err(error) = self.check_outcome() {
                        (self.position, self.cursor) = (Some(from), index);
                        return Err(error);
                    }
                    if !is_aborted {
                        return Ok(Some((index, from)));
                    }
                }
                Ok(None) => {}
                Err(corruption) => {
                    // A chunk can end in a partial entry, so fetch again before reporting one.
                    // A fetch would skip a batch whose offset is too low.
                    let is_misplaced = matches!(corruption.kind(), CorruptKind::OutOfRange { .. });
                    if !is_misplaced {
                        self.cursor = self.chunk.bytes.len();
                    }
                    if index == 0 || is_misplaced {
                        let error = ReadError::corrupt(&self.chunk.path)(corruption);
                        self.pass_corruption(error)?;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Consumes the entry at the cursor. Returns `None` if the options exclude it.
    fn take_entry(&mut self) -> Result<Option<Wanted>, Corruption> {
        let Chunk { bytes, position, aborted, gapless_from, .. } = &mut self.chunk;
        let rest = &bytes[self.cursor..];
        let entry = Entry::parse(rest, position.saturating_add_len(self.cursor))?;
        entry.verify_crc()?;
        let meta = BatchMeta::of(&entry);
        let mut from = self.position.unwrap_or_default();
        // The CRC does not cover the offset, so check a jump against the following entry.
        let overlaps_next = || {
            let next = Prefix::parse(&rest[entry.bytes().len()..], entry.position());
            next.is_ok_and(|next| next.offset() <= meta.last_offset)
        };
        if meta.last_offset < from || (meta.base_offset > from && overlaps_next()) {
            return Err(CorruptKind::out_of_range(meta.last_offset.get()).at(entry.position()));
        }
        if meta.base_offset > from && self.cursor > 0 && gapless_from.is_some_and(|it| it <= from) {
            // A fetch at the gap checks it.
            (self.cursor, self.fetch_bytes) = (bytes.len(), FIRST_FETCH_BYTES);
            return Ok(None);
        }
        let header = if let Entry::Batch(batch) = &entry { Some(batch.header()) } else { None };
        let is_aborted = header.is_some_and(|header| aborted.is_aborted(header));
        let is_hidden = header.is_some_and(|header| header.base_offset() >= self.end)
            || (meta.is_control && !self.options.control_records);
        if !(is_hidden || is_aborted) {
            if let Some(first) = self.decoder.find_time(&entry, &meta, from, self.since)? {
                (from, self.since) = (first, None);
            }
            if let Some(end) = self.decoder.find_time(&entry, &meta, from, self.options.until)? {
                self.end = self.end.min(end);
            }
        }
        let is_early = self.since.is_some();
        self.cursor += entry.bytes().len();
        self.position = Some(after(meta.last_offset).min(self.end));
        (self.meta, self.anchor) = (Some(meta), header.copied());
        Ok((!is_hidden && !is_early && from < self.end).then_some(Wanted { from, is_aborted }))
    }

    /// Replaces the chunk. Returns whether it has data.
    fn fetch(&mut self) -> Result<bool, ReadError> {
        self.cursor = 0;
        // The chunk must belong to one count, or a later truncation could pass for an earlier one.
        let mut truncations = self.source.truncation_count();
        let outcomes = loop {
            let fetched = self.fetch_from_start();
            let is_unchanged = truncations == self.truncations && self.source.counts_truncations();
            let checked = match self.meta {
                _ if is_unchanged => Ok(()),
                Some(_) => self.check_anchor(),
                None => self.check_start(),
            };
            if mem::replace(&mut truncations, self.source.truncation_count()) == truncations {
                break (checked, fetched);
            }
        };
        let result = match outcomes {
            (Err(error @ ReadError::Truncated { .. }), _) if self.meta.is_some() => Err(error),
            (Err(error), Ok(())) => Err(error),
            (_, Err(ReadError::OutOfRange { offset, start }))
                if offset >= start && self.meta.is_some() =>
            {
                Err(ReadError::Truncated { offset })
            }
            (_, fetched) => fetched,
        };
        if result.is_ok() {
            self.truncations = truncations;
        }
        if result.is_err() || self.is_finished() {
            self.chunk.bytes.clear();
        }
        result.map(|()| !self.chunk.bytes.is_empty())
    }

    /// Resolves the start offset and start time if necessary, and fetches.
    fn fetch_from_start(&mut self) -> Result<(), ReadError> {
        let max_bytes = self.fetch_bytes.min(self.options.fetch_bytes);
        self.fetch_bytes = max_bytes.saturating_mul(4);
        // A reader that waits for a log's first record follows that log to a new start.
        let awaits_first = self.options.start.is_none() && self.meta.is_none();
        if awaits_first && self.truncations != self.source.truncation_count() {
            self.position = None;
        }
        let mut offset = self.position.map_or_else(|| self.source.start_offset(), Ok)?;
        let requested = offset;
        // The lookup must not hide that an explicit start offset has been deleted.
        if let Some(time) = self.lookup
            && offset >= self.source.start_offset()?
        {
            offset = offset.max(self.source.offset_before(time)?);
        }
        let mut is_looked_up = offset > requested;
        let ReadOptions { isolation, uncached, .. } = self.options;
        let fetched = loop {
            self.chunk.aborted.clear();
            self.fetched_at = offset;
            (self.chunk.loss, self.chunk.gapless_from) = (None, None);
            self.chunk.follows_in_file = false;
            let request = FetchRequest { offset, max_bytes, isolation, uncached };
            match self.source.fetch(request, &mut self.chunk) {
                Err(ReadError::OutOfRange { start, .. })
                    if self.position.is_none() && start > offset =>
                {
                    // The start offset is that of a lost first segment, or retention has moved it.
                    if !self.options.skip_missing
                        && let Some(missing) = self.source.missing_at(offset)?
                    {
                        return Err(ReadError::Missing(missing));
                    }
                    (offset, is_looked_up) = (start, false);
                }
                fetched => break fetched,
            }
        };
        self.check_fetch(offset, is_looked_up, fetched)?;
        if self.position.is_none() {
            self.check_remote(offset)?;
        }
        if !self.options.skip_deletes {
            self.source.check_deletes(offset)?;
        }
        (self.position, self.lookup) = (Some(offset), None);
        Ok(())
    }

    /// Fails if `first` is the reader's first offset only because earlier ones are not local.
    fn check_remote(&mut self, first: Offset) -> Result<(), ReadError> {
        let offsets = self.source.remote_offsets()?;
        let is_whole = offsets.is_empty() || offsets.end < first;
        if is_whole { Ok(()) } else { Err(ReadError::Remote { offsets }) }
    }

    /// Fails if the log was truncated below the start offset, so that later appends can precede it.
    fn check_start(&mut self) -> Result<(), ReadError> {
        let Some(offset) = self.options.start else { return Ok(()) };
        let last = Offset::new(offset.get().saturating_sub(1));
        let is_truncated = self.source.was_truncated(last, self.truncations)?;
        if is_truncated { Err(ReadError::Truncated { offset }) } else { Ok(()) }
    }

    /// Fails if another batch has replaced the last one read.
    fn check_anchor(&mut self) -> Result<(), ReadError> {
        let Some(last) = self.meta.as_ref().map(|it| it.last_offset) else { return Ok(()) };
        let new = self.anchor.map(|_| self.source.header_at(last)).transpose()?.flatten();
        let truncated = || ReadError::Truncated { offset: self.position.unwrap_or_default() };
        if let Some((old, new)) = self.anchor.zip(new) {
            let identity = |it: &BatchHeader| {
                (it.base_offset(), it.last_offset(), it.leader_epoch(), it.producer_id())
            };
            let is_same = identity(&new) == identity(&old);
            // A follower can fetch the same batches again after a truncation.
            if is_same && new.crc() == old.crc() {
                return Ok(());
            }
            // Compaction removes a batch, removes some of its records or sets its delete horizon.
            let is_cleaned = new.record_count() < old.record_count()
                || new.delete_horizon() != old.delete_horizon();
            if new.base_offset() <= last && !(is_same && is_cleaned) {
                return Err(truncated());
            }
        }
        if self.source.was_truncated(last, self.truncations)? { Err(truncated()) } else { Ok(()) }
    }
}

/// A batch in the requested range.
struct Wanted {
    /// Its first offset in the range.
    from: Offset,
    is_aborted: bool,
}
