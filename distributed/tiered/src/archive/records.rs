//! Reads the records of a part or a local partition as hashes, for comparison.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use alluvium_log_manager::read::BatchMeta;
use alluvium_log_manager::repair::{LogFile, Partition, PayloadReader, Scanner};
use alluvium_record_format::{
    ControlRecord, Corruption, Entries, Entry, LeaderEpoch, Offset, Position, ProducerId,
    TxnOutcome,
};

use super::{ArchiveError, ArchivedLog, Result};
use crate::{Bucket, RemoteSegment};

/// What the comparison needs of a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hashed {
    pub(super) offset: Offset,
    /// Covers the key, value and timestamp.
    pub(super) content: u64,
    /// Compaction and an import preserve it, but a restore may lower it.
    pub(super) epoch: Option<LeaderEpoch>,
    pub(super) key: Option<u64>,
    pub(super) is_tombstone: bool,
    /// The producer, if the record is transactional.
    pub(super) producer: Option<ProducerId>,
    /// The outcome, if the record is a transaction marker.
    pub(super) outcome: Option<TxnOutcome>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The decoded records of one batch.
#[derive(Default)]
struct Decoder {
    payloads: PayloadReader,
    records: VecDeque<Hashed>,
}

impl Decoder {
    /// Adds a batch's records. A payload that cannot be decoded counts as one record.
    fn push(&mut self, entry: &Entry<'_>) {
        if self.decode(entry).is_err() {
            let (offset, content) = (entry.last_offset(), hash(entry.bytes()));
            let (key, epoch, producer, outcome) = (Some(content), None, None, None);
            self.records =
                [Hashed { offset, content, epoch, key, is_tombstone: false, producer, outcome }]
                    .into();
        }
    }

    fn decode(&mut self, entry: &Entry<'_>) -> Result<(), Corruption> {
        let meta = BatchMeta::of(entry);
        let mut add = |offset, time, key: Option<&[u8]>, value: Option<&[u8]>| {
            let outcome = match meta.is_control.then(|| ControlRecord::parse(key, value)) {
                Some(Ok(ControlRecord::EndTxn(marker))) => Some(marker.outcome),
                _ => None,
            };
            self.records.push_back(Hashed {
                offset,
                content: hash((key, value, time)),
                epoch: meta.leader_epoch,
                key: key.filter(|_| !meta.is_control).map(hash),
                is_tombstone: value.is_none(),
                producer: meta.producer_id.filter(|_| meta.is_transactional),
                outcome,
            });
        };
        if let Entry::Batch(batch) = entry {
            let mut records = self.payloads.records(batch)?;
            while let Some(it) = records.next_record().transpose()? {
                add(it.offset(), it.timestamp(), it.key(), it.value());
            }
        } else if let Entry::Legacy(message) = entry {
            for record in self.payloads.legacy_records(message)? {
                record.map(|it| add(it.offset(), it.timestamp(), it.key(), it.value()))?;
            }
        }
        // A producer can send the records of an uncompressed batch in any order.
        self.records.make_contiguous().sort_by_key(|it| it.offset);
        Ok(())
    }
}

/// Passes a part's records to `visit`, as far as the bucket still has them.
pub(super) fn read_part(
    bucket: &Bucket,
    part: &RemoteSegment,
    mut visit: impl FnMut(Hashed) -> Result<()>,
) -> Result<()> {
    let mut decoder = Decoder::default();
    read_entries(bucket, part, |entry| {
        decoder.push(entry);
        decoder.records.drain(..).try_for_each(&mut visit)
    })
}

/// Passes the records of a log's extents that reach `from` to `visit`.
pub(super) fn read_log(
    log: &ArchivedLog,
    from: Offset,
    mut visit: impl FnMut(Hashed) -> Result<()>,
) -> Result<()> {
    let mut decoder = Decoder::default();
    let extents = log.extents().iter().filter(|it| it.offsets.end > from);
    for bytes in extents.flat_map(|it| log.read(it)) {
        for entry in Entries::new(&bytes?, Position::default()).flatten() {
            decoder.push(&entry);
            decoder.records.drain(..).try_for_each(&mut visit)?;
        }
    }
    Ok(())
}

/// Passes a part's batches to `visit`, as far as the bucket still has them.
pub(super) fn read_entries(
    bucket: &Bucket,
    part: &RemoteSegment,
    mut visit: impl FnMut(&Entry<'_>) -> Result<()>,
) -> Result<()> {
    let mut next = part.key.start_offset;
    loop {
        let batches = match bucket.read_with(part, &[], next..part.next_offset(), 4 << 20, false) {
            Err(error) if error.is_loss() => return Ok(()),
            Ok(batches) if batches.bytes.is_empty() => return Ok(()),
            read => read?,
        };
        for entry in Entries::new(&batches.bytes, Position::default()).flatten() {
            visit(&entry)?;
        }
        next = batches.next_offset;
    }
}

/// A cursor over the valid records of a partition directory.
pub(super) struct LocalRecords {
    /// The path of each remaining segment, and the next segment's base offset.
    files: VecDeque<(PathBuf, Offset)>,
    current: Option<(Scanner, Offset)>,
    decoder: Decoder,
    from: Offset,
}

impl LocalRecords {
    /// Starts at `from`. A batch that claims to reach `end` has a corrupt offset, or is too new.
    pub(super) fn new(partition: &Partition, from: Offset, end: Offset) -> Self {
        let ends = partition.logs().skip(1).map(|it| it.0.base).chain([end]);
        let files = partition.logs().map(|it| it.1.path.clone()).zip(ends);
        let files = files.filter(|it| it.1 > from).collect();
        Self { files, current: None, decoder: Decoder::default(), from }
    }

    /// Returns the next record, unless it is past `last`.
    pub(super) fn next_until(&mut self, last: Offset) -> Result<Option<Hashed>> {
        while self.decoder.records.is_empty() {
            let Some((scanner, end)) = &mut self.current else {
                let Some((path, end)) = self.files.pop_front() else { return Ok(None) };
                self.current = match LogFile::open(&path) {
                    Err(error) if error.is_not_found() => return Err(ArchiveError::Changed(path)),
                    file => Some((Scanner::new(&file?, 0), end)),
                };
                continue;
            };
            let Some(head) = scanner.next_head()? else {
                self.current = None;
                continue;
            };
            if (self.from..*end).contains(&head.last_offset)
                && let Ok(entry) = scanner.entry(&head)?
                && entry.verify_crc().is_ok()
            {
                self.decoder.push(&entry);
            }
        }
        let is_due = self.decoder.records[0].offset <= last;
        Ok(if is_due { self.decoder.records.pop_front() } else { None })
    }
}
