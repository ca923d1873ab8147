//! Page cache residency. The files are in the build directory because tmpfs never evicts pages.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use alluvium_platform::{blocking, cache};
use alluvium_record_format::Position;
use alluvium_segment::page_cache::{
    drop_pages, is_resident, read_uncached, residency, will_need, write_uncached,
};
use alluvium_segment::{Io, SegmentError};
use rustix::fs::{Advice, fadvise};
use testkit::one_record;

use crate::support::{Fixture, every_batch};

const PAGES: u64 = 64;

fn page() -> u64 {
    u64::try_from(rustix::param::page_size()).unwrap()
}

/// Creates an uncached file of whole pages with kernel read-ahead disabled.
fn cold() -> File {
    let file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let bytes = vec![7; usize::try_from(PAGES * page()).unwrap()];
    file.write_all_at(&bytes, 0).unwrap();
    chill(&file);
    file
}

fn chill(file: &File) {
    alluvium_platform::seccomp::allow_cache_queries();
    file.sync_all().unwrap();
    fadvise(file, 0, None, Advice::Random).unwrap();
    fadvise(file, 0, None, Advice::DontNeed).unwrap();
}

#[test]
fn the_pages_that_were_read_and_no_others_are_in_memory() {
    let file = cold();
    let before = residency(&file, 0..PAGES * page()).unwrap();
    assert_eq!((before.page_count, before.resident_count()), (PAGES, 0));
    for number in [3, 4, 9] {
        file.read_exact_at(&mut [0], number * page() + 17).unwrap();
    }
    let after = residency(&file, 0..PAGES * page()).unwrap();
    assert_eq!(after.resident, [3..5, 9..10]);
    assert_eq!(after.resident_in(4..10), 2);
    assert!(after.is_resident(4) && !after.is_resident(5) && !after.is_resident(63));
    assert!(is_resident(&file, 3 * page()..5 * page()).unwrap());
    assert!(!is_resident(&file, 3 * page()..5 * page() + 1).unwrap());
    assert!(is_resident(&file, 5..5).unwrap());
}

#[test]
fn residency_counts_only_the_requested_range() {
    let file = cold();
    for number in [3, 4, 9] {
        file.read_exact_at(&mut [0], number * page()).unwrap();
    }
    let found = |first: u64, end: u64| {
        let found = residency(&file, first * page()..end * page()).unwrap();
        (found.page_count, found.resident.into_iter().flatten().collect::<Vec<_>>())
    };
    assert_eq!(found(4, 12), (8, vec![4, 9]));
    assert_eq!(found(4, 9), (5, vec![4]));
    assert_eq!(found(3, 5), (2, vec![3, 4]));
    assert_eq!(found(5, 9), (4, vec![]));
}

#[test]
fn pages_that_wait_for_the_disk_are_dirty_until_they_are_synced() {
    let file = cold();
    file.write_all_at(&[1], 2 * page()).unwrap();
    let written = residency(&file, 0..PAGES * page()).unwrap();
    assert_eq!(written.resident_count(), 1);
    assert_ne!(written.dirty_count, Some(0));
    file.sync_all().unwrap();
    let synced = residency(&file, 0..PAGES * page()).unwrap();
    assert_eq!(synced.resident_count(), 1);
    assert!(synced.dirty_count.is_none_or(|count| count == 0), "{synced:?}");
}

#[test]
fn bytes_after_the_end_of_the_file_are_not_in_memory() {
    let file = cold();
    assert!(!is_resident(&file, PAGES * page()..(PAGES + 1) * page()).unwrap());
}

#[test]
fn will_need_loads_pages() {
    let file = cold();
    will_need(&file, &(0..8 * page())).unwrap();
    file.read_exact_at(&mut vec![0; usize::try_from(8 * page()).unwrap()], 0).unwrap();
    assert!(is_resident(&file, 0..8 * page()).unwrap());
}

#[test]
fn an_uncached_read_leaves_the_cache_as_it_was() {
    let file = cold();
    file.read_exact_at(&mut [0], 20 * page()).unwrap();
    let mut buffer = vec![0; usize::try_from(8 * page()).unwrap()];
    assert_eq!(read_uncached(&file, &mut buffer, 0).unwrap(), buffer.len());
    assert!(buffer.iter().all(|byte| *byte == 7));
    let after = residency(&file, 0..PAGES * page()).unwrap();
    assert!(after.is_resident(20) && after.resident_count() == 1, "{after:?}");
    assert_eq!(read_uncached(&file, &mut buffer, PAGES * page()).unwrap(), 0);
}

#[test]
fn an_uncached_write_is_read_back_and_evicted_once_it_is_on_disk() {
    let file = cold();
    let bytes = vec![9; usize::try_from(4 * page()).unwrap()];
    assert_eq!(write_uncached(&file, &bytes, 8 * page()).unwrap(), bytes.len());
    file.sync_all().unwrap();
    drop_pages(&file, &(8 * page()..12 * page())).unwrap();
    assert!(!is_resident(&file, 8 * page()..9 * page()).unwrap());
    let mut back = vec![0; bytes.len()];
    file.read_exact_at(&mut back, 8 * page()).unwrap();
    assert!(back == bytes);
}

#[test]
fn a_segment_reports_the_residency_of_its_log_file() {
    alluvium_platform::seccomp::allow_cache_queries();
    let (_fixture, mut active) = Fixture::with_active();
    active.append(&one_record()).unwrap();
    let segment = active.seal().unwrap();
    let log = segment.residency().unwrap();
    assert_eq!((log.page_count, log.resident_count()), (1, 1));
}

#[test]
fn an_empty_segment_has_no_pages() {
    alluvium_platform::seccomp::allow_cache_queries();
    let (_fixture, active) = Fixture::with_active();
    let log = active.segment().residency().unwrap();
    assert_eq!((log.page_count, log.resident.len()), (0, 0));
}

#[test]
fn a_segment_reports_a_missing_log_file() {
    alluvium_platform::seccomp::allow_cache_queries();
    let fixture = Fixture::with_log(&one_record());
    let segment = fixture.open(0);
    std::fs::remove_file(fixture.path("00000000000000000000.log")).unwrap();
    let error = segment.residency().unwrap_err();
    assert!(matches!(error, SegmentError::Gone { .. }), "{error}");
}

#[test]
fn an_uncached_walk_and_append_leave_the_log_out_of_memory() {
    alluvium_platform::seccomp::allow_cache_queries();
    let fixture = Fixture::on_disk();
    let mut active = fixture.create(0, every_batch());
    active.set_uncached(true);
    active.append(&one_record()).unwrap();
    let segment = active.seal().unwrap();
    segment.flush().unwrap();
    let log = segment.log_file().unwrap();
    drop_pages(&log, &(0..segment.size_bytes().into())).unwrap();
    let mut walker = segment.walk(Position::new(0)).unwrap().uncached();
    let entry = walker.next_entry().unwrap().unwrap();
    assert_eq!(entry.bytes(), one_record());
    assert_eq!(segment.residency().unwrap().resident_count(), 0);
}

/// Submitting a read waits if the device's queue is full.
#[test]
fn a_cache_miss_submits_no_read_before_it_reaches_the_blocking_handler() {
    thread_local! {
        static FILE: File = cold();
        static CACHED_AT_HANDOFF: Cell<Option<u64>> = const { Cell::new(None) };
    }
    fn cached_pages() -> Option<u64> {
        FILE.with(|file| cache::stat(file, 0, PAGES * page())).map(|it| it.cached)
    }
    let handler = |wait: &mut dyn FnMut()| {
        CACHED_AT_HANDOFF.set(cached_pages());
        wait();
    };
    let read = |position| {
        let read = |file: &File| Io::new().read_full(file, &PathBuf::new, &mut [0; 2], position);
        assert_eq!(blocking::with_handler(handler, || FILE.with(read)).unwrap(), 2);
        CACHED_AT_HANDOFF.take()
    };
    if cached_pages().is_none() {
        return testkit::skip_without("cachestat", "cachestat is unusable here");
    }
    assert_eq!(read(0), Some(0));
    assert_eq!(read(0), None);
    // Only the first of the two pages is cached.
    assert_eq!(read(page() - 1), Some(1));
}
