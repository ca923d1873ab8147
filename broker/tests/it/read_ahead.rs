//! Page cache residency before and after a consumer's position.

use std::fs::File;
use std::path::Path;

use alluvium_broker::ReadAheadMode;
use alluvium_segment::page_cache::{drop_pages, is_resident, residency};

use crate::client::{TestBroker, batch};

const MIB: u64 = 1 << 20;

/// Page cache residency after sequentially fetching half of a cold log.
struct InMemory {
    bytes_behind: u64,
    /// Whether the data half a MiB ahead is cached or being read.
    is_ahead: bool,
}

/// Returns `None` if the file system cannot evict pages, such as tmpfs.
fn fetch_cold(mode: ReadAheadMode) -> Option<InMemory> {
    let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let broker = TestBroker::start_with(disk.path(), |settings| settings.read_ahead = mode);
    let mut client = broker.client();
    client.create("t", 1);
    let value = "v".repeat(16_000);
    let records = batch(&[&*value; 60]);
    for _ in 0..16 {
        assert_eq!(client.produce("t", records.clone()).error_code, 0);
    }
    let log = cold_log(disk.path())?;
    let mut position = 0;
    for index in 0..8 {
        let read = client.fetch("t", index * 60);
        assert_eq!(read.error_code, 0);
        assert!(read.records.unwrap().len() >= records.len());
        position += u64::try_from(records.len()).unwrap();
    }
    let behind = residency(&log, 0..position - MIB).unwrap();
    let ahead = position + MIB / 2..position + MIB;
    if mode != ReadAheadMode::None {
        // The prefetch runs on another thread.
        testkit::eventually(|| is_resident(&log, ahead.clone()).unwrap());
    }
    Some(InMemory {
        bytes_behind: behind.resident_count() * behind.page_bytes,
        is_ahead: is_resident(&log, ahead).unwrap(),
    })
}

/// Flushes the only log and evicts it from the page cache.
fn cold_log(data: &Path) -> Option<File> {
    alluvium_platform::seccomp::allow_cache_queries();
    let log = File::open(data.join("t-0/00000000000000000000.log")).unwrap();
    log.sync_all().unwrap();
    let len = log.metadata().unwrap().len();
    drop_pages(&log, &(0..len)).unwrap();
    let left = residency(&log, 0..len).unwrap().resident_count();
    (left == 0).then_some(log)
}

/// Returns whether the broker's hints are observable. A large kernel read-ahead masks them.
#[expect(clippy::print_stderr, reason = "reports a skipped test")]
fn hints_are_observable() -> bool {
    match fetch_cold(ReadAheadMode::None) {
        None => eprintln!("skipped: the file system of the build directory cannot evict pages"),
        Some(found) if found.is_ahead => {
            eprintln!("skipped: the kernel reads a MiB ahead by itself (read_ahead_kb)");
        }
        Some(_) => return true,
    }
    false
}

#[test]
fn sequential_fetches_are_prefetched() {
    if hints_are_observable() {
        assert!(fetch_cold(ReadAheadMode::Ahead).unwrap().is_ahead);
    }
}

#[test]
fn drop_behind_evicts_consumed_pages() {
    if !hints_are_observable() {
        return;
    }
    let kept = fetch_cold(ReadAheadMode::Ahead).unwrap().bytes_behind;
    let left = fetch_cold(ReadAheadMode::DropBehind).unwrap();
    assert!(left.is_ahead);
    let left = left.bytes_behind;
    assert!(left + 2 * MIB <= kept, "{left} of {kept} bytes remain cached");
}
