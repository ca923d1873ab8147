//! The two logs that the simulation runs on: a real `Log`, and a fast model of one.

use std::cell::{Cell, RefCell};
use std::fs::File;

use alluvium_replication::log_manager::Isolation;
use alluvium_replication::log_manager::hosting::LogState;
use alluvium_replication::log_manager::record_format::BatchHeader;
use alluvium_replication::log_manager::record_format::{Batch, Position};
use alluvium_replication::log_manager::recovery::LeaderEpochCache;
use alluvium_replication::{
    Copies, LeaderEpoch, LeaderRequest, Log, Offset, ReplicationError, Storage,
};
use fastrand::Rng;
use tempfile::TempDir;

use crate::fixture::batch;

type Outcome = Result<(), ReplicationError>;

/// The identity of a batch. Values are random, so the CRC stands for the records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct BatchId {
    pub(super) base: Offset,
    pub(super) last: Offset,
    epoch: i32,
    crc: u32,
}

pub(super) trait Disk: Storage + Clone {
    fn create() -> (Self, Option<TempDir>);
    /// Appends `count` records as the leader.
    fn produce(&self, epoch: LeaderEpoch, count: usize, value: &[u8]);
    /// Reads from the batch that contains `offset`. The result may end in a partial batch.
    fn fetch(&self, offset: Offset, max_bytes: u32) -> Vec<u8>;
    /// Identifies the batch that contains `offset`.
    fn batch_at(&self, offset: Offset) -> Option<BatchId>;
    /// Loses a random part of the tail, and the latest high watermark.
    fn lose_tail(self, rng: &mut Rng) -> Self;
}

fn first_batch(bytes: &[u8]) -> Option<BatchId> {
    let header = BatchHeader::parse(bytes, Position::new(0)).ok()?;
    let (base, last) = (header.base_offset(), header.last_offset());
    Some(BatchId { base, last, epoch: header.leader_epoch_raw(), crc: header.crc() })
}

impl Disk for Log {
    fn create() -> (Self, Option<TempDir>) {
        let dir = tempfile::tempdir().unwrap();
        (Log::options().copies(Copies::Replicated).open(dir.path().join("t-0")).unwrap(), Some(dir))
    }

    fn produce(&self, epoch: LeaderEpoch, count: usize, value: &[u8]) {
        self.append_as_leader(&mut batch(0, 0, count, value), LeaderRequest::new(epoch)).unwrap();
    }

    fn fetch(&self, offset: Offset, max_bytes: u32) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Some(slice) = self.read(offset, max_bytes, Isolation::LogEnd, true).unwrap().slice {
            slice.read_to(&mut bytes).unwrap();
        }
        bytes
    }

    fn batch_at(&self, offset: Offset) -> Option<BatchId> {
        let range = self.log_start_offset()..self.log_end_offset();
        range.contains(&offset).then(|| first_batch(&self.fetch(offset, 1)))?
    }

    fn lose_tail(self, rng: &mut Rng) -> Self {
        let (dir, (base, size)) = (self.dir().path(), self.segments().pop().unwrap());
        drop(self);
        let file = File::options().write(true).open(dir.join(format!("{base:020}.log"))).unwrap();
        file.set_len(size.saturating_sub(rng.u32(..600)).into()).unwrap();
        let state =
            LogState { recovery_point: base, high_watermark: Some(base), ..LogState::default() };
        Log::options().copies(Copies::Replicated).state(state).open(dir).unwrap()
    }
}

#[derive(Clone, Default)]
pub(super) struct MemoryLog {
    /// Each batch with its last offset.
    batches: RefCell<Vec<(Offset, Vec<u8>)>>,
    epochs: RefCell<LeaderEpochCache>,
    start: Cell<Offset>,
    high_watermark: Cell<Offset>,
    durable: Cell<Offset>,
    end: Cell<Offset>,
}

impl MemoryLog {
    fn find(&self, offset: Offset) -> usize {
        self.batches.borrow().partition_point(|(last, _)| *last < offset)
    }
}

impl Disk for MemoryLog {
    fn create() -> (Self, Option<TempDir>) {
        (Self::default(), None)
    }

    fn produce(&self, epoch: LeaderEpoch, count: usize, value: &[u8]) {
        let bytes = batch(self.end.get().get(), epoch.get(), count, value);
        self.append_as_follower(&bytes, epoch).unwrap();
    }

    fn fetch(&self, offset: Offset, max_bytes: u32) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (_, batch) in &self.batches.borrow()[self.find(offset)..] {
            bytes.extend_from_slice(batch);
            if bytes.len() >= max_bytes as usize {
                break;
            }
        }
        bytes
    }

    fn batch_at(&self, offset: Offset) -> Option<BatchId> {
        first_batch(&self.batches.borrow().get(self.find(offset))?.1)
            .filter(|_| offset >= self.start.get())
    }

    fn lose_tail(self, rng: &mut Rng) -> Self {
        let kept = self.batches.borrow().len().saturating_sub(rng.usize(..8));
        let lost = self.batches.borrow().get(kept).and_then(|(_, bytes)| first_batch(bytes));
        match lost.map_or(self.end.get(), |batch| batch.base) {
            end if end < self.start.get() => self.truncate_fully_and_start_at(self.start.get()),
            end => self.truncate_to(end),
        }
        .unwrap();
        self.high_watermark.set(self.start.get());
        self
    }
}

impl Storage for MemoryLog {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn log_start_offset(&self) -> Offset {
        self.start.get()
    }

    fn log_end_offset(&self) -> Offset {
        self.end.get()
    }

    fn durable_offset(&self) -> Offset {
        self.durable.get()
    }

    fn commit_through(&self, _last: Offset) -> Outcome {
        self.durable.set(self.end.get());
        Ok(())
    }

    fn high_watermark(&self) -> Offset {
        self.high_watermark.get()
    }

    fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.borrow().latest().map(|entry| entry.epoch)
    }

    fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.borrow().end_offset_for(epoch, self.end.get())
    }

    fn assign_epoch(&self, epoch: LeaderEpoch, start_offset: Offset) -> Outcome {
        self.epochs.borrow_mut().assign(epoch, start_offset);
        Ok(())
    }

    fn set_high_watermark(&self, offset: Offset) -> Outcome {
        assert!((self.start.get()..=self.end.get()).contains(&offset));
        self.high_watermark.set(offset);
        Ok(())
    }

    fn increment_log_start_offset(&self, offset: Offset) -> Outcome {
        assert!(offset <= self.high_watermark.get());
        if offset > self.start.get() {
            self.start.set(offset);
            self.epochs.borrow_mut().truncate_from_start(offset);
        }
        Ok(())
    }

    fn append_as_follower(&self, mut batches: &[u8], _: LeaderEpoch) -> Outcome {
        while let Ok(batch) = Batch::parse(batches, Position::new(0)) {
            let header = batch.header();
            assert!(header.base_offset() >= self.end.get(), "append below the log end offset");
            self.assign_epoch(header.leader_epoch().unwrap(), header.base_offset())?;
            self.batches.borrow_mut().push((header.last_offset(), batch.bytes().to_vec()));
            self.end.set(header.next_offset());
            batches = &batches[batch.bytes().len()..];
        }
        Ok(())
    }

    fn truncate_to(&self, offset: Offset) -> Outcome {
        let kept = self.find(offset);
        self.batches.borrow_mut().truncate(kept);
        for bound in [&self.start, &self.high_watermark, &self.durable, &self.end] {
            bound.set(bound.get().min(offset));
        }
        self.epochs.borrow_mut().truncate_from_end(self.end.get());
        Ok(())
    }

    fn truncate_fully_and_start_at(&self, offset: Offset) -> Outcome {
        self.batches.borrow_mut().clear();
        self.epochs.borrow_mut().clear();
        for bound in [&self.start, &self.high_watermark, &self.durable, &self.end] {
            bound.set(offset);
        }
        Ok(())
    }
}
