//! Follows the end of one partition, and the transactions around it.
//!
//! A tick numbers each read of any partition, which orders the observations without a clock.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use alluvium_log_manager::repair::{LogFile, Partition, RepairError, Scanner};
use alluvium_record_format::{Entry, Offset, ProducerEpoch, ProducerId, Timestamp};
use alluvium_recovery::{BatchContent, ProducerBatch, read_snapshot};
use alluvium_segment::{FileKind, Io, SegmentFileName};

use super::{End, FileId, file_id};

/// The records of one transaction in one partition.
#[derive(Clone, Copy)]
pub(super) struct Transaction {
    pub(super) producer: ProducerId,
    pub(super) first_offset: Offset,
    epoch: ProducerEpoch,
    began: Timestamp,
    /// The last tick at which it had no record here.
    absent_at: u64,
    /// The last tick at which it had no marker here.
    open_at: u64,
    marker: Option<Marker>,
}

#[derive(Clone, Copy)]
pub(super) struct Marker {
    next_offset: Offset,
    /// The producer epoch of the records.
    epoch: ProducerEpoch,
    /// Whether the marker has a higher one (KIP-890), so that the epoch identifies the transaction.
    is_bumped: bool,
    time: Timestamp,
    seen_at: u64,
    /// The tick at which the producer's next transaction was seen. All markers precede that.
    complete_at: u64,
}

impl Transaction {
    /// Returns the offset after the commit marker.
    pub(super) fn end(&self) -> Option<Offset> {
        self.marker.map(|it| it.next_offset)
    }

    /// Returns whether this is certainly a later transaction than that of another partition's
    /// marker.
    pub(super) fn follows(&self, marker: &Marker) -> bool {
        let is_seen_later = self.absent_at > marker.seen_at || self.open_at > marker.complete_at;
        self.epoch > marker.epoch || (is_seen_later && !marker.is_bumped)
    }

    pub(super) fn may_predate(&self, marker: &Marker) -> bool {
        marker.is_bumped || self.epoch < marker.epoch || self.began <= marker.time
    }
}

/// A finished transaction in one partition.
pub(super) struct Outcome {
    pub(super) producer: ProducerId,
    /// From its first remaining record to the offset after its marker.
    pub(super) offsets: Range<Offset>,
    pub(super) is_abort: bool,
}

#[derive(Default)]
pub(super) struct Tail {
    pub(super) dir: PathBuf,
    /// The log end offset at the last tick.
    pub(super) end: Offset,
    /// Each producer's last commit marker inside the cut.
    pub(super) commits: BTreeMap<ProducerId, Marker>,
    /// `None` while the cut follows the log end.
    cut: Option<Offset>,
    open: BTreeMap<ProducerId, Transaction>,
    /// The transactions that were committed after the cut, in that order.
    committed: VecDeque<Transaction>,
    /// The base offset of the segment to read next, and the position in it.
    next: Option<(Offset, u64)>,
    listed: Option<SystemTime>,
    files: BTreeMap<Offset, FileId>,
    /// The offset from which a replay collects `outcomes`.
    replay_from: Option<Offset>,
    outcomes: Vec<Outcome>,
    tick: u64,
    scans: bool,
    has_failed: bool,
}

impl Tail {
    pub(super) fn new(partition: &Partition, scans: bool) -> Self {
        Self { dir: partition.path.clone(), scans, ..Self::default() }
    }

    /// Reads the transactions that end at or after `from`. Returns `None` if the log is unreadable.
    pub(super) fn replay(dir: &Path, from: Offset) -> Option<Self> {
        let mut tail =
            Self { dir: dir.into(), scans: true, replay_from: Some(from), ..Self::default() };
        tail.refresh(0);
        (!tail.has_failed).then_some(tail)
    }

    pub(super) fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.outcomes.iter()
    }

    /// Returns the transactions that may be committed after the cut, each producer's oldest first.
    pub(super) fn pending(&self) -> impl Iterator<Item = &Transaction> {
        self.committed.iter().chain(self.open.values())
    }

    /// Moves the cut forward to `offset`.
    pub(super) fn include(&mut self, offset: Offset) {
        self.cut = self.cut.max(Some(offset));
        let count = self.committed.partition_point(|it| it.end() <= self.cut);
        let included = self.committed.drain(..count);
        self.commits.extend(included.filter_map(|it| Some((it.producer, it.marker?))));
    }

    /// Returns the end. With `is_late`, it includes all records before the next commit marker.
    pub(super) fn finish(self, is_late: bool) -> Option<(PathBuf, End)> {
        let next = self.committed.front().and_then(Transaction::end);
        let latest = next.map_or(self.end, |it| Offset::new(it.get().saturating_sub(1)));
        let offset = if is_late { latest } else { self.cut? };
        let has_transactions = !self.commits.is_empty() || self.pending().next().is_some();
        let pending = self.pending().map(|it| it.producer).collect();
        (!self.has_failed)
            .then_some((self.dir, End { offset, has_transactions, pending, files: self.files }))
    }

    /// Reads the new batches, and returns whether there were any.
    pub(super) fn refresh(&mut self, tick: u64) -> bool {
        let (end, listed) = (self.end, fs::metadata(&self.dir).and_then(|it| it.modified()).ok());
        let size = |base| {
            let name = SegmentFileName::new(base, FileKind::Log).to_string();
            fs::metadata(self.dir.join(name)).ok().map(|it| it.len())
        };
        let is_read = |(base, at)| size(base) == Some(at) && (base == end || size(end).is_none());
        if listed != self.listed || !self.next.is_some_and(is_read) {
            // The broker can delete a segment between the listing and the read.
            self.has_failed = self.read(tick).or_else(|_| self.read(tick)).is_err();
            self.listed = listed.filter(|_| !self.has_failed);
        }
        self.tick = tick;
        self.open.values_mut().for_each(|it| it.open_at = tick);
        self.end != end
    }

    fn read(&mut self, tick: u64) -> Result<(), RepairError> {
        let partition = Partition::read(&self.dir)?;
        let Some((active, last)) = partition.logs().next_back() else { return Ok(()) };
        if !self.scans {
            (self.end, self.next) = (partition.end_offset()?, Some((active.base, last.bytes)));
        } else if self.next.is_none() {
            self.load_snapshot(&partition, self.replay_from.unwrap_or(active.base), tick);
        }
        let first = partition.logs().map(|it| it.0.base).rfind(|it| *it <= self.end);
        for (files, log) in partition.logs() {
            let id = file_id(&log.path);
            let is_same = *self.files.entry(files.base).or_insert(id) == id;
            if self.scans && Some(files.base) >= first {
                let resumed = self.next.filter(|it| is_same && it.0 == files.base);
                self.scan(&LogFile::open(&log.path)?, resumed.unwrap_or((files.base, 0)), tick)?;
            }
        }
        Ok(())
    }

    /// Starts at the newest producer snapshot at or below `limit`.
    fn load_snapshot(&mut self, partition: &Partition, limit: Offset, tick: u64) {
        let mut snapshots = partition.snapshots.iter().rev().filter(|it| it.0 <= limit);
        let found =
            snapshots.find_map(|it| Some((it.0, read_snapshot(&Io::new(), &it.1.path).ok()?)));
        let (offset, entries) = found.unwrap_or_default();
        self.end = offset;
        for it in entries {
            let (producer, epoch) = (it.producer_id, it.producer_epoch);
            if let Some(first) = it.current_txn_first_offset {
                self.begin(producer, epoch, first, Timestamp::new(0), tick);
            } else if it.coordinator_epoch.is_some() {
                let (time, complete_at) = (it.last_timestamp, u64::MAX);
                let marker = Marker {
                    next_offset: offset,
                    epoch,
                    is_bumped: false,
                    time,
                    seen_at: tick,
                    complete_at,
                };
                self.commits.insert(producer, marker);
            }
        }
    }

    fn scan(
        &mut self,
        file: &LogFile,
        (base, at): (Offset, u64),
        tick: u64,
    ) -> Result<(), RepairError> {
        let mut scanner = Scanner::new(file, at.min(file.size_bytes()));
        (self.end, self.next) = (self.end.max(base), Some((base, at)));
        while let Some(head) = scanner.next_head()? {
            if head.base_offset >= self.end
                && head.header.is_some_and(|it| it.attributes().is_transactional())
                && let Ok(Entry::Batch(batch)) = scanner.entry(&head)?
                && let Ok(Some(batch)) = ProducerBatch::read(&batch)
            {
                self.observe(&batch, tick);
            }
            self.end = self.end.max(head.last_offset.checked_add(1).unwrap_or(Offset::MAX));
            self.next = Some((base, head.end().get().into()));
        }
        Ok(())
    }

    fn observe(&mut self, batch: &ProducerBatch, tick: u64) {
        let (producer, time) = (batch.producer_id, batch.max_timestamp);
        match batch.content {
            BatchContent::Data if !self.open.contains_key(&producer) => {
                self.begin(producer, batch.producer_epoch, batch.base_offset, time, tick);
            }
            BatchContent::Marker(end) => {
                let (open, is_abort) = (self.open.remove(&producer), end.is_abort);
                let next_offset = batch.last_offset.checked_add(1).unwrap_or(Offset::MAX);
                if self.replay_from.is_some_and(|it| it < next_offset) {
                    let offsets = open.map_or(batch.base_offset, |it| it.first_offset)..next_offset;
                    self.outcomes.push(Outcome { producer, offsets, is_abort });
                }
                let Some(it) = open.filter(|_| !is_abort) else { return };
                let marker = Marker {
                    next_offset,
                    epoch: it.epoch,
                    is_bumped: batch.producer_epoch > it.epoch,
                    time,
                    seen_at: tick,
                    complete_at: u64::MAX,
                };
                if self.cut.is_some() {
                    self.committed.push_back(Transaction { marker: Some(marker), ..it });
                } else {
                    self.commits.insert(producer, marker);
                }
            }
            _ => {}
        }
    }

    fn begin(
        &mut self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        first_offset: Offset,
        began: Timestamp,
        tick: u64,
    ) {
        let last = self.committed.iter_mut().rfind(|it| it.producer == producer);
        if let Some(marker) =
            last.and_then(|it| it.marker.as_mut()).or(self.commits.get_mut(&producer))
        {
            marker.complete_at = marker.complete_at.min(tick);
        }
        let (absent_at, open_at) = (self.tick, self.tick);
        let it =
            Transaction { producer, first_offset, epoch, began, absent_at, open_at, marker: None };
        self.open.insert(producer, it);
    }
}
