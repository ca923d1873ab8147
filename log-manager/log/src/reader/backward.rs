//! Reads from the newest record to the oldest, in windows that are each read forward.

use std::collections::VecDeque;
use std::iter::FusedIterator;
use std::ops::{ControlFlow, Range};

use alluvium_record_format::{BatchHeader, Offset};

use super::owned::QUEUE_BYTES;
use super::{BatchMeta, OwnedRecord, ReadError, ReadOptions, RecordReader, after, memory_of};

/// The number of offsets in the first window. A few records then cost one small fetch.
const FIRST_WIDTH: i64 = 16;

/// Each window is twice as wide as the one before, until one holds this much.
const TARGET_BYTES: usize = 1 << 20;

impl RecordReader {
    /// Returns the records that the options select, from the newest to the oldest.
    ///
    /// The range ends where the log does at the first read. Without a start offset, it starts at
    /// the oldest record that retention has left when the read arrives there. A reader of a
    /// directory skips the records of an open transaction, and also returns those after it.
    ///
    /// The cost depends on the records returned, not on the size of the log. Each window of about
    /// 1 MiB can also cost a search for the markers of its transactions.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, ReadOptions, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().open(disk.path().join("orders-0"))?;
    /// log.append_records(&[b"a", b"b"].map(|it| SimpleRecord::new().value(it)))?;
    /// let newest = log.reader(ReadOptions::new()).rev().next().ok_or("the log is empty")??;
    /// assert_eq!(newest.value.unwrap(), b"b");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("backwards", "reverse"))]
    pub fn rev(self) -> ReverseRecords {
        let left = self.options.last.unwrap_or(usize::MAX);
        ReverseRecords { reader: self, windows: None, log_end: None, left }
    }

    /// Moves to the first of the last `count` records. After an error, the call can be repeated.
    #[cold]
    pub(super) fn seek_last(&mut self, count: usize) -> Result<(), ReadError> {
        let options = self.options.clone();
        let truncations = self.truncations;
        if let Some(below) = options.last_below {
            self.options.end = options.end.min(below.max(options.start.unwrap_or_default()));
        }
        let first = Windows::new(self).and_then(|mut windows| {
            // A start time or offset that no record has reached yet must stay in force.
            if windows.options.start >= Some(windows.end) {
                return Ok(None);
            }
            let mut first = windows.end;
            for _ in 0..count {
                let Some(record) = windows.next(self)? else { return Ok(None) };
                first = record.offset;
            }
            Ok(Some(first))
        });
        self.restart(options);
        self.options.last.take_if(|_| first.is_ok());
        // With fewer records, the reader starts wherever the log does.
        let sought = first.map(|first| first.into_iter().for_each(|first| self.seek(first)));
        // `last_below` is older than these seeks, so the next fetch must see a truncation since.
        self.truncations = truncations;
        sought
    }

    /// Forgets what has been read, and applies other options.
    fn restart(&mut self, options: ReadOptions) {
        self.seek(Offset::default());
        self.position = options.start;
        self.end = options.end;
        self.since = options.since;
        self.lookup = options.since;
        self.options = options;
    }

    /// Returns the offset of the first record that `options` select.
    fn first_offset(&mut self, options: ReadOptions) -> Result<Option<Offset>, ReadError> {
        self.restart(options);
        self.visit(|record| ControlFlow::Break(record.offset))
    }
}

/// An iterator from the newest record to the oldest, created by [`RecordReader::rev`].
///
/// It fails like a forward read, or with [`ReadError::Overtaken`], and ends after the first error.
/// It holds about 1 MiB of records, and at most 32 MiB or one record.
///
/// An error's [`resume_offset`](ReadError::resume_offset) is for forward reads. The older records
/// are those that a forward read returns before it fails.
#[must_use = "iterators are lazy"]
pub struct ReverseRecords {
    reader: RecordReader,
    /// `None` until the first read has resolved the range.
    windows: Option<Windows>,
    /// The offset past which compaction must not reach, unless the caller has bounded the range.
    log_end: Option<Offset>,
    /// The most records still to return.
    left: usize,
}

impl ReverseRecords {
    fn read(&mut self) -> Result<Option<OwnedRecord>, ReadError> {
        let windows = match &mut self.windows {
            Some(windows) => windows,
            unresolved => {
                let ReadOptions { until, end, .. } = self.reader.options;
                let is_unbounded = until.is_none() && end == Offset::MAX;
                // Read before the end, so that a compaction between the two is noticed.
                let compacted = self.reader.source.compacted_below()?;
                let windows = unresolved.insert(Windows::new(&mut self.reader)?);
                self.log_end = is_unbounded.then(|| windows.end.max(compacted));
                windows
            }
        };
        let record = windows.next(&mut self.reader)?;
        // Compaction removes a key's oldest records first, so no earlier result was outdated.
        if record.is_none()
            && let Some(end) = self.log_end
            && self.reader.source.compacted_below()? > end
        {
            return Err(ReadError::Overtaken { offset: end });
        }
        Ok(record)
    }
}

impl Iterator for ReverseRecords {
    type Item = Result<OwnedRecord, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let item = self.read().transpose();
        if !matches!(item, Some(Ok(_))) {
            self.left = 0;
        }
        item
    }
}

impl FusedIterator for ReverseRecords {}

impl std::fmt::Debug for ReverseRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReverseRecords").field("reader", &self.reader).finish_non_exhaustive()
    }
}

/// The state of a backward read. It moves a reader that the caller owns.
struct Windows {
    /// The caller's options, with its start time resolved to an offset.
    options: ReadOptions,
    /// The end of the offsets that no window has covered yet.
    end: Offset,
    width: i64,
    /// The rest of the current window, oldest first.
    records: VecDeque<OwnedRecord>,
    /// The error that precedes those records in the log, and is therefore returned after them.
    error: Option<ReadError>,
    /// The newest batch read. If it is unchanged, all windows belong to one history of the log.
    newest: Option<Anchor>,
}

/// What a forward reader keeps to detect that its last batch was truncated.
struct Anchor {
    meta: BatchMeta,
    header: Option<BatchHeader>,
    truncations: u64,
}

/// The reason that the read of a window pauses.
enum Overflow {
    /// The older half alone exceeds the target, so the window starts again at `middle`.
    TooWide { middle: Offset },
    /// The window has reached its memory limit.
    Full,
}

impl Windows {
    fn new(reader: &mut RecordReader) -> Result<Self, ReadError> {
        // Going backwards, a tombstone precedes its value, and compaction removes the value first.
        let mut options = ReadOptions { last: None, skip_deletes: true, ..reader.options.clone() };
        let mut end = reader.source.end_offset(options.isolation)?.min(options.end);
        let until = options.until.take();
        if options.since.is_some() || options.start > Some(end) {
            // This also fails for a start past the end of the log.
            options.start = Some(reader.first_offset(options.clone())?.unwrap_or(end));
            options.since = None;
        }
        if let Some(time) = until {
            end = reader.first_offset(options.clone().since(time))?.map_or(end, |it| it.min(end));
        }
        let records = VecDeque::new();
        Ok(Self { options, end, width: FIRST_WIDTH, records, error: None, newest: None })
    }

    fn next(&mut self, reader: &mut RecordReader) -> Result<Option<OwnedRecord>, ReadError> {
        loop {
            if let Some(record) = self.records.pop_back() {
                return Ok(Some(record));
            }
            self.error.take().map_or(Ok(()), Err)?;
            let start = self.options.start.map_or_else(|| reader.source.start_offset(), Ok)?;
            if self.end <= start {
                if self.options.start.is_none() {
                    reader.check_remote(start)?;
                }
                // A truncation of the whole log also raises the start offset.
                self.check_newest(reader)?;
                return Ok(None);
            }
            let from = Offset::new(self.end.get().saturating_sub(self.width)).max(start);
            self.read(reader, from..self.end)?;
            self.check_newest(reader)?;
        }
    }

    /// Fills the empty window with the newest records in `offsets`.
    fn read(&mut self, reader: &mut RecordReader, offsets: Range<Offset>) -> Result<(), ReadError> {
        reader.restart(self.options.clone().offsets(offsets.clone()));
        self.end = offsets.start;
        let mut bytes = 0;
        while !reader.is_finished() {
            let visited = reader.visit(|record| {
                let record = OwnedRecord::from(record);
                bytes += memory_of(&record);
                // A window that has grown across a compacted range can reach far into a dense one.
                let middle = Offset::new(self.end.get().midpoint(offsets.end.get()));
                let is_too_wide = bytes > 2 * TARGET_BYTES && record.offset < middle;
                self.records.push_back(record);
                if is_too_wide {
                    ControlFlow::Break(Overflow::TooWide { middle })
                } else if bytes > QUEUE_BYTES {
                    ControlFlow::Break(Overflow::Full)
                } else {
                    ControlFlow::Continue(())
                }
            });
            match visited {
                Ok(Some(Overflow::TooWide { middle })) => {
                    self.records.clear();
                    self.error = None;
                    self.end = middle;
                    bytes = 0;
                    reader.seek(middle);
                }
                Ok(Some(Overflow::Full)) => self.drop_oldest(&mut bytes),
                Ok(None) => skip_open_transaction(reader, offsets.end)?,
                Err(error) => {
                    bytes = 0;
                    let resume = self.defer(error, reader.position())?;
                    reader.seek(resume.min(offsets.end));
                }
            }
        }
        let width = offsets.end.get() - self.end.get();
        self.width = width.saturating_mul(if bytes < TARGET_BYTES { 2 } else { 1 }).max(1);
        Ok(())
    }

    /// Leaves the older half of a full window to the next one.
    fn drop_oldest(&mut self, bytes: &mut usize) {
        while *bytes > QUEUE_BYTES / 2
            && self.records.len() > 1
            && let Some(oldest) = self.records.pop_front()
        {
            *bytes -= memory_of(&oldest);
            self.end = after(oldest.offset);
            self.error = None;
        }
    }

    /// Keeps an error until the records after it are returned, and returns where those start.
    fn defer(&mut self, error: ReadError, position: Option<Offset>) -> Result<Offset, ReadError> {
        let start =
            if let ReadError::OutOfRange { start, .. } = error { Some(start) } else { None };
        let Some(resume) = start.or(error.resume_offset()).filter(|it| Some(*it) > position) else {
            return Err(error);
        };
        self.records.clear();
        // Without a start offset, the read ends wherever the log starts.
        self.error = Some(error).filter(|_| start.is_none() || self.options.start.is_some());
        Ok(resume)
    }

    fn check_newest(&mut self, reader: &mut RecordReader) -> Result<(), ReadError> {
        let Some(newest) = &self.newest else {
            let (header, truncations) = (reader.anchor, reader.truncations);
            self.newest = reader.meta.map(|meta| Anchor { meta, header, truncations });
            return Ok(());
        };
        if reader.source.counts_truncations()
            && reader.source.truncation_count() == newest.truncations
        {
            return Ok(());
        }
        reader.position = Some(after(newest.meta.last_offset));
        reader.meta = Some(newest.meta);
        reader.anchor = newest.header;
        reader.truncations = newest.truncations;
        reader.check_anchor()
    }
}

/// Moves a reader that has stopped before `end` past the next batch, or to `end` without one.
fn skip_open_transaction(reader: &mut RecordReader, end: Offset) -> Result<(), ReadError> {
    if let Some(position) = reader.position().filter(|it| *it < end) {
        let header = reader.source.header_at(position)?;
        reader.position = Some(header.map_or(end, |it| it.next_offset().max(after(position))));
    }
    Ok(())
}
