//! Shared test fixtures.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Offset, Position, SimpleRecord, Timestamp,
};
use alluvium_segment::{
    ActiveSegment, Birth, DirLock, FilePool, Io, IoCall, IoHook, IoVerdict, PartitionDir, Segment,
    SegmentConfig, SegmentSlice,
};
use tempfile::TempDir;

pub(crate) const LOG: &str = "00000000000000000000.log";
pub(crate) const INDEX: &str = "00000000000000000000.index";
pub(crate) const TIME_INDEX: &str = "00000000000000000000.timeindex";

/// A log directory with one partition, locked.
pub(crate) struct Fixture {
    pub(crate) dir: Arc<PartitionDir>,
    pub(crate) lock: DirLock,
    pub(crate) log_dir: TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with_pool(&FilePool::new(100))
    }

    /// Creates an empty active segment at offset 0.
    pub(crate) fn with_active() -> (Self, ActiveSegment) {
        let fixture = Self::new();
        let active = fixture.create(0, every_batch());
        (fixture, active)
    }

    /// Creates an active segment at offset 0 that contains [`testkit::three_batches`].
    pub(crate) fn with_three_batches() -> (Self, ActiveSegment) {
        let (fixture, mut active) = Self::with_active();
        active.append(&testkit::three_batches()).unwrap();
        (fixture, active)
    }

    /// Writes `log` as the log file of segment 0, without indexes.
    pub(crate) fn with_log(log: &[u8]) -> Self {
        let fixture = Self::new();
        fixture.put(LOG, log);
        fixture
    }

    pub(crate) fn with_io(io: Io) -> Self {
        Self::with_pool(&FilePool::with_io(100, io))
    }

    pub(crate) fn with_pool(pool: &Arc<FilePool>) -> Self {
        Self::below(tempfile::tempdir().unwrap(), pool)
    }

    /// Uses the build directory, which unlike `/tmp` is rarely on tmpfs.
    pub(crate) fn on_disk() -> Self {
        Self::on_disk_with(&FilePool::new(100))
    }

    pub(crate) fn on_disk_with(pool: &Arc<FilePool>) -> Self {
        Self::below(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(), pool)
    }

    fn below(log_dir: TempDir, pool: &Arc<FilePool>) -> Self {
        let lock = DirLock::acquire(log_dir.path()).unwrap();
        let path = log_dir.path().join("t-0");
        fs::create_dir(&path).unwrap();
        let dir = PartitionDir::open(&path, &lock, pool).unwrap();
        Self { dir, lock, log_dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn put(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn bytes(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    pub(crate) fn create(&self, base: i64, config: SegmentConfig) -> ActiveSegment {
        ActiveSegment::create(&self.dir, Offset::new(base), config, birth()).unwrap()
    }

    /// Opens a segment that is not currently open.
    pub(crate) fn open(&self, base: i64) -> Arc<Segment> {
        self.open_with(base, every_batch())
    }

    pub(crate) fn open_with(&self, base: i64, config: SegmentConfig) -> Arc<Segment> {
        Segment::open(&self.dir, Offset::new(base), config).unwrap()
    }

    pub(crate) fn reopen(&self, base: i64) -> ActiveSegment {
        ActiveSegment::open(&self.dir, Offset::new(base), every_batch(), birth()).unwrap()
    }

    /// The names in the directory, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        testkit::names(self.dir.path())
    }
}

/// A hook that counts the system calls that match a predicate.
pub(crate) struct Counter {
    matches: fn(&IoCall<'_>) -> bool,
    count: AtomicUsize,
}

impl Counter {
    pub(crate) fn of(matches: fn(&IoCall<'_>) -> bool) -> Arc<Self> {
        Arc::new(Self { matches, count: AtomicUsize::new(0) })
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the count and resets it.
    pub(crate) fn take(&self) -> usize {
        self.count.swap(0, Ordering::Relaxed)
    }
}

impl IoHook for Counter {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        self.count.fetch_add((self.matches)(call).into(), Ordering::Relaxed);
        IoVerdict::Proceed
    }
}

/// Returns a config with small indexes and an entry for every batch except the first.
pub(crate) const fn every_batch() -> SegmentConfig {
    SegmentConfig::new().index_interval_bytes(1).max_index_bytes(1024)
}

pub(crate) const fn birth() -> Birth {
    Birth::at(Timestamp::new(0))
}

/// A batch of `count` records from `base` on, all of them at `time`.
pub(crate) fn batch(base: i64, count: i64, time: i64) -> Vec<u8> {
    let records: Vec<_> = (0..count).map(|_| time).collect();
    batch_at(base, &records, 10)
}

/// A batch of records with these times and values of `value_bytes`.
pub(crate) fn batch_at(base: i64, times: &[i64], value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(base)));
    let value = vec![b'v'; value_bytes];
    for time in times {
        let record = SimpleRecord::new().key(b"k").value(&value);
        let record = match time {
            -1 => record,
            time => record.timestamp(Timestamp::new(*time)),
        };
        builder.append(&record).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

pub(crate) fn read(segment: &Segment, offset: i64) -> Option<SegmentSlice> {
    let end = Some(Position::new(segment.size_bytes()));
    segment.read(Offset::new(offset), 1, end, true).unwrap()
}

/// The base offset of the batch that a read at `offset` begins with.
pub(crate) fn base_at(segment: &Segment, offset: i64) -> Option<i64> {
    read(segment, offset).map(|slice| slice.base_offset().get())
}

/// First and last offset of each batch in the log.
pub(crate) fn ranges(segment: &Segment) -> Vec<(i64, i64)> {
    let mut walker = segment.walk(Position::new(0)).unwrap().verifying();
    let mut ranges = Vec::new();
    while let Some(entry) = walker.next_entry().unwrap() {
        let alluvium_record_format::Entry::Batch(batch) = entry else { panic!("magic 2") };
        ranges.push((batch.header().base_offset().get(), batch.header().last_offset().get()));
    }
    ranges
}

/// Returns the truncated bytes, and the size and next offset that remain.
pub(crate) fn recover(segment: &Segment) -> (u64, u32, i64) {
    (segment.recover().unwrap(), segment.size_bytes(), segment.next_offset().unwrap().get())
}

/// The batch with another base offset. The checksum does not cover it.
pub(crate) fn moved(batch: &[u8], base: i64) -> Vec<u8> {
    testkit::at_offset(batch.to_vec(), base)
}
