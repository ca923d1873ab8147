//! Backward reads of a compacted log.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_cleaner::clean_log;
use alluvium_log_manager::read::{Chunk, FetchRequest, LogSource, RecordSource};
use alluvium_log_manager::{
    Durability, Isolation, Log, LogConfig, Offset, ReadError, ReadOptions, RecordReader,
    SimpleRecord, Timestamp,
};
use alluvium_record_format::BatchHeader;

fn open(dir: &Path) -> Log {
    let config = LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap();
    Log::options().config(config).durability(Durability::PageCache).open(dir).unwrap()
}

fn put(log: &Log, keys: Range<u32>, value: &[u8]) {
    for key in keys {
        log.append_records(&[SimpleRecord::new().key(&key.to_be_bytes()).value(value)]).unwrap();
    }
}

fn compact(log: &Log) {
    log.roll().unwrap();
    clean_log(log).unwrap();
}

#[test]
fn a_backward_read_fails_if_compaction_has_moved_keys_past_its_end() {
    let disk = tempfile::tempdir().unwrap();
    let dir = disk.path().join("t-0");
    let log = open(&dir);
    put(&log, 0..100, b"old");
    let readers =
        [log.reader(ReadOptions::new()), RecordReader::open(&dir, ReadOptions::new()).unwrap()];
    let mut readers = readers.map(RecordReader::rev);
    assert!(readers.iter_mut().all(|it| it.next().unwrap().is_ok()));
    put(&log, 0..50, b"new");
    compact(&log);
    for records in readers {
        assert!(matches!(records.last(), Some(Err(ReadError::Overtaken { .. }))));
    }
    let again: Result<Vec<_>, _> = log.reader(ReadOptions::new()).rev().collect();
    assert_eq!(again.unwrap().len(), 100);
}

/// Counts the bytes that a reader fetches.
#[derive(Debug)]
struct Counting(LogSource, Arc<AtomicUsize>);

impl RecordSource for Counting {
    fn start_offset(&mut self) -> Result<Offset, ReadError> {
        self.0.start_offset()
    }

    fn end_offset(&mut self, isolation: Isolation) -> Result<Offset, ReadError> {
        self.0.end_offset(isolation)
    }

    fn fetch(&mut self, request: FetchRequest, chunk: &mut Chunk) -> Result<(), ReadError> {
        self.0.fetch(request, chunk)?;
        self.1.fetch_add(chunk.bytes.len(), Ordering::Relaxed);
        Ok(())
    }

    fn header_at(&mut self, offset: Offset) -> Result<Option<BatchHeader>, ReadError> {
        self.0.header_at(offset)
    }

    fn offset_before(&mut self, time: Timestamp) -> Result<Offset, ReadError> {
        self.0.offset_before(time)
    }
}

#[test]
fn the_last_records_before_a_compacted_range_cost_no_read_of_the_whole_log() {
    let disk = tempfile::tempdir().unwrap();
    let log = open(&disk.path().join("t-0"));
    put(&log, 0..1000, &vec![0; 100_000]);
    (0..1100).for_each(|_| put(&log, 1000..1001, b"hot"));
    compact(&log);
    let bytes = Arc::default();
    let source = Counting(LogSource::new(log), Arc::clone(&bytes));
    let last = RecordReader::new(source, ReadOptions::new().last(3)).into_iter();
    assert_eq!(last.map(|it| it.unwrap().offset.get()).collect::<Vec<_>>(), [998, 999, 2099]);
    assert!(bytes.load(Ordering::Relaxed) < 40_000_000, "{bytes:?} of 100 MB");
}
