//! Checks log operations against a model that is a list of batches.

use std::sync::Arc;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{Copies, Isolation, LeaderRequest, Log, LogConfig, LogOptions};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, Entries, Entry, LeaderEpoch, Offset, Position,
    SimpleRecord, Timestamp,
};
use alluvium_segment::DirLock;
use arbitrary::Arbitrary;

use crate::loading::in_memory;

/// An operation on the log.
#[derive(Arbitrary, Debug)]
pub enum Operation {
    /// Appends a batch.
    Append { records: u8, value_len: u16, codec: u8, epoch_up: bool },
    /// Appends arbitrary bytes.
    AppendBytes(Vec<u8>),
    /// Rolls a new segment.
    Roll,
    /// Truncates the log.
    Truncate(u8),
    /// Advances the log start offset.
    DeleteRecords(u8),
    /// Applies retention.
    Retain,
    /// Flushes.
    Flush,
    /// Advances the clock.
    Wait(u16),
    /// Closes and reopens the log.
    Reopen,
    /// Reopens the log without closing it.
    Crash,
    /// Truncates the whole log.
    TruncateFully(u8),
}

#[derive(Debug, Default)]
struct Model {
    batches: Vec<(i64, i64)>,
    start: i64,
    end: i64,
    epoch: i32,
}

impl Model {
    /// Returns the batches that a read at `from` sees.
    fn visible(&self, from: i64) -> Vec<(i64, i64)> {
        let from = from.max(self.start);
        self.batches.iter().copied().filter(|(_, last)| *last >= from).collect()
    }

    /// Drops the trailing offset gap that a mid-batch truncation leaves, which is not persisted.
    fn reopened_at(&mut self, end: i64) {
        let least = self.batches.last().map_or(0, |(_, last)| last + 1);
        assert!((least..=self.end).contains(&end), "{end} is not within {least} to {}", self.end);
        self.end = end;
    }
}

/// Applies the operations and compares the log with the model after each one.
pub fn operations(operations: &[Operation]) {
    let root = in_memory();
    // The lock is shared because pending deletions keep an unclosed log's lock alive.
    let lock = DirLock::acquire(root.path()).unwrap();
    let dir = root.path().join("orders-0");
    let clock = Arc::new(ManualClock::new(Timestamp::new(1_760_000_000_000)));
    let tasks = Arc::new(TaskQueue::new(Arc::<ManualClock>::clone(&clock)));
    let config = LogConfig::builder()
        .internal_segment_bytes(Some(2000))
        .segment_index_bytes(1024)
        .index_interval_bytes(200)
        .retention_ms(None)
        .file_delete_delay_ms(1000)
        .build()
        .unwrap();
    let options = || -> LogOptions {
        Log::options().copies(Copies::Replicated)
            .config(config.clone())
            .lock(lock.clone())
            .clock(Arc::<ManualClock>::clone(&clock))
            .background(Arc::<TaskQueue>::clone(&tasks))
    };
    let mut log = options().open(&dir).unwrap();
    let mut model = Model::default();
    for operation in operations.iter().take(64) {
        match operation {
            Operation::Reopen => {
                let closed = log.close().unwrap();
                drop(log);
                log = options().state(closed.into()).open(&dir).unwrap();
                model.reopened_at(log.log_end_offset().get());
            }
            Operation::Crash => {
                let (point, start) = (log.recovery_point(), log.log_start_offset());
                drop(log);
                let state = LogState { recovery_point: point, log_start_offset: start, ..LogState::default() };
log = options().state(state).open(&dir).unwrap();
                model.reopened_at(log.log_end_offset().get());
            }
            Operation::Wait(ms) => clock.advance_ms(i64::from(*ms)),
            other => perform(&log, &mut model, other),
        }
        tasks.run_due();
        assert_eq!(log.log_start_offset().get(), model.start, "{operation:?}");
        assert_eq!(log.log_end_offset().get(), model.end, "{operation:?}");
        // After an append only the tail is read. Reading everything each time would be quadratic.
        let is_append = matches!(operation, Operation::Append { .. });
        let from = if is_append { model.batches.last().map_or(0, |last| last.0) } else { 0 };
        assert_eq!(read_from(&log, from.max(model.start)), model.visible(from), "{operation:?}");
    }
    assert_eq!(read_from(&log, model.start), model.visible(0));
}

fn perform(log: &Log, model: &mut Model, operation: &Operation) {
    let part = |share: u8| model.start + (model.end - model.start) * i64::from(share) / 240;
    match *operation {
        Operation::Append { records, value_len, codec, epoch_up } => {
            model.epoch += i32::from(epoch_up);
            // Compression is rare here: it dominates the run time and has its own targets.
            let codec = Codec::from_id(codec.saturating_sub(251)).unwrap();
            let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)).codec(codec));
            let value = vec![b'v'; usize::from(value_len % 360)];
            for _ in 0..=records % 5 {
                let time = Timestamp::new(1_760_000_000_000);
                builder.append(&SimpleRecord::new().value(&value).timestamp(time)).unwrap();
            }
            let mut bytes = builder.finish().unwrap().to_vec();
            let request = LeaderRequest::new(LeaderEpoch::new(model.epoch));
            let appended = log.append_as_leader(&mut bytes, request).unwrap();
            let last = model.end + i64::from(records % 5);
            assert_eq!(appended.last_offset, Some(Offset::new(last)));
            model.batches.push((model.end, last));
            model.end = last + 1;
        }
        Operation::AppendBytes(ref bytes) => {
            // The model cannot track a batch that happens to be valid.
            let before = log.log_end_offset();
            let request = LeaderRequest::new(LeaderEpoch::new(model.epoch));
            let done = log.append_as_leader(&mut bytes.clone(), request);
            assert!(done.is_err() || log.log_end_offset() == before, "{done:?}");
        }
        Operation::Roll => drop(log.roll().unwrap()),
        Operation::Truncate(share) => {
            let offset = part(share);
            log.truncate_to(Offset::new(offset)).unwrap();
            if offset < model.end {
                model.batches.retain(|(_, last)| *last < offset);
                model.end = offset;
                model.start = model.start.min(offset);
            }
        }
        Operation::TruncateFully(gap) => {
            let offset = model.end + i64::from(gap);
            log.truncate_fully_and_start_at(Offset::new(offset), None).unwrap();
            model.batches.clear();
            (model.start, model.end) = (offset, offset);
        }
        Operation::DeleteRecords(share) => {
            let offset = part(share.min(239));
            log.update_high_watermark(log.log_end_offset()).unwrap();
            log.delete_records(Some(Offset::new(offset))).unwrap();
            model.start = model.start.max(offset);
        }
        Operation::Retain => drop(log.delete_old_segments().unwrap()),
        Operation::Flush => {
            log.flush(false).unwrap();
            assert_eq!(log.recovery_point(), log.log_end_offset());
        }
        Operation::Reopen | Operation::Crash | Operation::Wait(_) => {}
    }
}

/// Reads all batches at or after `from` in small fetches.
fn read_from(log: &Log, from: i64) -> Vec<(i64, i64)> {
    let mut next = Offset::new(from);
    let mut seen = Vec::new();
    while next < log.log_end_offset() {
        let fetched = log.read(next, 600, Isolation::LogEnd.skip_missing(), true).unwrap();
        let Some(slice) = fetched.slice.filter(|slice| !slice.is_empty()) else { break };
        let mut bytes = Vec::new();
        slice.read_to(&mut bytes).unwrap();
        for entry in Entries::new(&bytes, Position::new(0)).map_while(Result::ok) {
            let Entry::Batch(batch) = entry else { panic!("unexpected legacy message") };
            batch.verify_crc().unwrap();
            let header = batch.header();
            seen.push((header.base_offset().get(), header.last_offset().get()));
            next = header.next_offset();
        }
    }
    seen
}
