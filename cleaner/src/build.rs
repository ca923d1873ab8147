//! First pass: builds the offset map from the dirty range of a log.

use std::ops::ControlFlow;
use std::sync::Arc;

use alluvium_record_format::{Batch, CorruptKind, Corruption, Entry, Offset, Position, Records};
use alluvium_segment::{FileKind, Segment};

use crate::aborted::collect_aborted;
use crate::error::CleanError;
use crate::group::overlapping;
use crate::host::{CleanHost, Progress, REPORT_BYTES};
use crate::keys::{Hashed, Key, LOOKUP_BATCH_LEN, Reader, control_type, visit_keys};
use crate::offset_map::{OffsetMap, Put};
use crate::options::CleanOptions;
use crate::pipeline;
use crate::scan::{BatchValidator, walk};
use crate::status::StatusBitmaps;
use crate::transactions::Transactions;

/// The result of building the offset map.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MapSummary {
    /// The last offset that the map covers.
    pub(crate) latest: Option<Offset>,
    /// Number of records scanned.
    pub(crate) records: u64,
    /// Number of bytes read.
    pub(crate) bytes: u64,
    /// Offset of the first record that did not fit in the map.
    pub(crate) first_unmapped: Option<Offset>,
    /// The first mapped batch whose transaction has no marker.
    pub(crate) first_open: Option<Offset>,
}

impl MapSummary {
    /// Returns `true` if the map filled up before the end of the dirty range.
    pub(crate) const fn is_full(&self) -> bool {
        self.first_unmapped.is_some()
    }

    /// Checks the record offsets on both sides of the point in `entry` where the map filled up.
    ///
    /// The cleaned range ends there. An offset past the end of the entry could extend that range
    /// over uncleanable segments, including the active one.
    fn check_boundary(&self, entry: &Entry<'_>) -> Result<(), Corruption> {
        match self.latest.max(self.first_unmapped) {
            Some(offset) if offset > entry.last_offset() => {
                Err(CorruptKind::out_of_range(offset.get()).at(entry.position()))
            }
            _ => Ok(()),
        }
    }
}

/// Records the latest offset of every key in the dirty range, until the map is full.
///
/// Verifies the CRC of every batch, because a corrupt key in the map could cause valid records to
/// be deleted permanently.
///
/// Source: `Cleaner.buildOffsetMap` in Kafka; `docs/format/compaction.md#offset-map`.
pub(crate) fn build(
    (map, status): (&mut OffsetMap, &mut StatusBitmaps),
    (reader, mut codec_reader): (&mut Reader, Option<&mut Reader>),
    segments: &[Arc<Segment>],
    options: &CleanOptions,
    host: &mut dyn CleanHost,
) -> Result<MapSummary, CleanError> {
    map.clear(options.first_dirty);
    status.clear(options.first_dirty);
    let mut transactions = Transactions::default();
    let (from, to) = (options.first_dirty, options.first_uncleanable);
    transactions.add_aborted(collect_aborted(segments, options, from, to)?);
    let dirty = overlapping(segments, from, to);
    let mut build = MapBuilder {
        map,
        status,
        reader,
        transactions,
        options,
        summary: MapSummary::default(),
        queue: Vec::new(),
        replaced: Vec::new(),
        unindexed: None,
    };
    for (index, segment) in dirty.iter().enumerate() {
        let next = dirty.get(index + 1).map_or(to, |next| next.base_offset());
        let validator = BatchValidator::within(segment, segments);
        build.segment(segment, validator, codec_reader.as_deref_mut(), host)?;
        if build.summary.is_full() {
            break;
        }
        build.summary.latest = Some(Offset::new(next.get().saturating_sub(1)));
    }
    build.confirm_commits(segments)?;
    build.summary.first_open = build.transactions.first_unconfirmed();
    Ok(build.summary)
}

struct MapBuilder<'a> {
    map: &'a mut OffsetMap,
    status: &'a mut StatusBitmaps,
    reader: &'a mut Reader,
    transactions: Transactions,
    options: &'a CleanOptions,
    summary: MapSummary,
    /// Records that are hashed but not yet inserted.
    queue: Vec<Hashed>,
    /// Offsets superseded by the records just inserted.
    replaced: Vec<Offset>,
    /// The offset of the first abort marker that no transaction index lists.
    unindexed: Option<Offset>,
}

impl MapBuilder<'_> {
    /// Fails if the map has aborted records, which would replace committed ones. That happens if a
    /// transaction index is lost or corrupt.
    fn confirm_commits(&mut self, segments: &[Arc<Segment>]) -> Result<(), CleanError> {
        let from = self.summary.latest.unwrap_or(self.options.first_dirty);
        for segment in overlapping(segments, from, Offset::MAX) {
            if !self.transactions.has_unconfirmed() {
                break;
            }
            let mut walker = walk(segment, Position::new(0))?;
            while self.transactions.has_unconfirmed() {
                let entry = match walker.next_entry() {
                    // Corruption outside the cleaned range does not prevent compaction.
                    Err(error) if error.is_corruption() => None,
                    entry => entry.map_err(CleanError::segment)?,
                };
                let Some(entry) = entry else { break };
                if let Entry::Batch(batch) = entry
                    && batch.header().attributes().is_control()
                    && batch.header().last_offset() > from
                {
                    self.check_marker(&batch).ok();
                    self.transactions.confirm(batch.header());
                }
            }
        }
        let Some(offset) = self.unindexed else { return Ok(()) };
        let segment = overlapping(segments, offset, Offset::MAX).first();
        let path = segment.map(|it| it.path(FileKind::TransactionIndex)).unwrap_or_default();
        Err(CleanError::UnindexedAbort { path, offset })
    }

    /// Notes an abort marker that no index lists, and returns the control type.
    fn check_marker(&mut self, batch: &Batch<'_>) -> Result<Option<i16>, Corruption> {
        let kind = control_type(self.reader, batch, self.options.max_record_bytes)?;
        if self.transactions.is_unindexed(batch.header(), kind) {
            self.unindexed.get_or_insert(batch.header().last_offset());
        }
        Ok(kind)
    }

    fn segment(
        &mut self,
        segment: &Segment,
        mut validator: BatchValidator,
        codec_reader: Option<&mut Reader>,
        host: &mut dyn CleanHost,
    ) -> Result<(), CleanError> {
        let first_dirty = self.options.first_dirty;
        let start = if segment.base_offset() < first_dirty {
            match segment.batch_of(first_dirty).map_err(CleanError::segment)? {
                Some(batch) => batch.position,
                None => return Ok(()),
            }
        } else {
            Position::new(0)
        };
        let corrupt = |source| CleanError::Corrupt { path: segment.path(FileKind::Log), source };
        let mut walker = walk(segment, start)?;
        let mut unreported = 0;
        let limit = self.options.max_record_bytes;
        let decompress = codec_reader.map(|reader| {
            move |batch: &Batch<'_>| {
                reader.inflate(batch, limit).ok()??;
                Some(reader.buffer.clone())
            }
        });
        pipeline::scan(&mut walker, decompress, |entry, payload| {
            unreported += entry.bytes().len() as u64;
            validator.check(entry).map_err(corrupt)?;
            self.entry(entry, payload).map_err(corrupt)?;
            if self.summary.is_full() {
                self.summary.check_boundary(entry).map_err(corrupt)?;
                return Ok(ControlFlow::Break(()));
            }
            let last = entry.last_offset();
            if last >= first_dirty {
                self.summary.latest = Some(last);
            }
            if unreported >= REPORT_BYTES {
                self.summary.bytes += unreported;
                host.progress(Progress::read(std::mem::take(&mut unreported)))?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.summary.bytes += unreported;
        host.progress(Progress::read(unreported))?;
        match walker.tail() {
            Some(corruption) if !self.summary.is_full() => Err(corrupt(corruption)),
            _ => Ok(()),
        }
    }

    /// Maps the keys of an entry. `payload` holds its records if they are already decompressed.
    fn entry(&mut self, entry: &Entry<'_>, payload: Option<&[u8]>) -> Result<(), Corruption> {
        match entry {
            Entry::Batch(batch) if batch.header().attributes().is_control() => {
                let kind = self.check_marker(batch)?;
                self.transactions.control(batch.header(), kind);
                self.summary.records += 1;
                Ok(())
            }
            Entry::Batch(batch) if self.transactions.data(batch.header()) => {
                let count = batch.header().record_count();
                self.summary.records += u64::try_from(count).unwrap_or(0);
                Ok(())
            }
            Entry::Batch(batch) => {
                let header = batch.header();
                let (mut put, reader) = self.put();
                put.tracks_status = header.base_offset() >= put.first_dirty;
                put.status.begin_batch(header);
                if let Some(payload) = payload {
                    let records = Records::new(header, payload, batch.payload_position())?;
                    visit_keys(records, |key| put.key(key))?;
                } else {
                    reader.keys(batch, put.max_record_bytes, |key| put.key(key))?;
                }
                put.flush();
                Ok(())
            }
            Entry::Legacy(entry) => {
                let (mut put, reader) = self.put();
                reader.legacy_keys(entry, |key| put.key(key))?;
                put.flush();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn put(&mut self) -> (KeyInserter<'_>, &mut Reader) {
        self.queue.clear();
        let keys = KeyInserter {
            map: self.map,
            status: self.status,
            first_dirty: self.options.first_dirty,
            max_record_bytes: self.options.max_record_bytes,
            tracks_status: false,
            summary: &mut self.summary,
            queue: &mut self.queue,
            replaced: &mut self.replaced,
        };
        (keys, self.reader)
    }
}

/// Inserts the keys of one batch into the map.
struct KeyInserter<'a> {
    map: &'a mut OffsetMap,
    status: &'a mut StatusBitmaps,
    first_dirty: Offset,
    max_record_bytes: usize,
    /// Whether to record each record's status for the second pass.
    tracks_status: bool,
    summary: &'a mut MapSummary,
    queue: &'a mut Vec<Hashed>,
    replaced: &'a mut Vec<Offset>,
}

impl KeyInserter<'_> {
    /// Queues a record for insertion. Returns `false` once the map is full.
    fn key(&mut self, key: Key<'_>) -> bool {
        self.queue.push(Hashed::of(self.map, key));
        self.queue.len() < LOOKUP_BATCH_LEN || self.flush()
    }

    /// Inserts all queued records. Returns `false` once the map is full.
    fn flush(&mut self) -> bool {
        self.map.prefetch(self.queue.iter().filter_map(|record| record.place));
        for record in &*self.queue {
            let place = record.place.filter(|_| record.offset >= self.first_dirty);
            if let Some(place) = place {
                match self.map.put_at(place, record.offset) {
                    Put::Full => {
                        self.summary.first_unmapped = Some(record.offset);
                        break;
                    }
                    Put::Replaced(before) => self.replaced.push(before),
                    Put::New => {}
                }
                self.summary.latest = Some(record.offset);
            }
            if self.tracks_status {
                self.status.note(record.offset, place.is_some(), record.is_tombstone);
            }
            self.summary.records += 1;
        }
        self.queue.clear();
        self.status.replaced(self.replaced.drain(..));
        !self.summary.is_full()
    }
}
