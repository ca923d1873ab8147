//! The pool closes the files and indexes of segments that are being written.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_platform::file::keeps_writeback_errors;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{
    ActiveSegment, FileKind, FilePool, Io, IoCall, IoHook, IoVerdict, PoolShortfall, RollInput,
    SegmentError,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::support::{
    Counter, Fixture, INDEX, LOG, TIME_INDEX, base_at, batch, birth, every_batch,
};

/// Creates `count` segments that share `pool`, each in its own directory.
fn writers(pool: &Arc<FilePool>, count: usize) -> Vec<(Fixture, ActiveSegment)> {
    let writer = |_| {
        let fixture = Fixture::with_pool(pool);
        let active = fixture.create(0, every_batch());
        (fixture, active)
    };
    (0..count).map(writer).collect()
}

fn append(active: &mut ActiveSegment) {
    let offset = active.next_offset().get();
    // The timestamps start at 0, whose first time index entry looks like padding.
    active.append(&batch(offset, 1, offset / 2 * 10)).unwrap();
}

fn closes_unsynced() -> bool {
    keeps_writeback_errors(&tempfile::tempfile().unwrap())
}

/// Returns a segment with two synced and three unsynced batches, whose file the pool has closed.
fn evicted(io: Io) -> (Fixture, ActiveSegment) {
    let mut all = writers(&FilePool::with_io(1, io), 2);
    (0..2).for_each(|_| append(&mut all[0].1));
    all[0].1.flush().unwrap();
    for _ in 0..3 {
        append(&mut all[0].1);
        append(&mut all[1].1);
    }
    all.swap_remove(0)
}

#[test]
fn appends_beyond_the_pool_wait_for_no_sync() {
    let syncs = Counter::of(|call| matches!(call, IoCall::Sync { .. }));
    let pool = FilePool::with_io(2, Io::with_hook(syncs.clone()));
    let mut all = writers(&pool, 5);
    for index in (0..5).cycle().take(20) {
        append(&mut all[index].1);
        assert!(pool.open_files() <= 2);
    }
    assert_eq!(syncs.count() == 0, closes_unsynced());
    for (_, active) in &all {
        active.flush().unwrap();
    }
}

/// The kernel forgets a writeback error when it evicts the inode. Reads then find the old bytes.
#[test]
fn a_flush_notices_writes_that_were_lost_while_the_file_was_closed() {
    let len = batch(0, 1, 0).len() as u64;
    let zeros = |at: u64, count: u64| {
        move |file: &File| file.write_all_at(&vec![0; count.try_into().unwrap()], at).unwrap()
    };
    let losses: [&dyn Fn(&File); 5] = [
        &zeros(2 * len, 3 * len),
        &zeros(3 * len, 20),
        &zeros(5 * len - 9, 9),
        &|file| file.set_len(4 * len).unwrap(),
        &|file| file.set_len(5 * len - 1).unwrap(),
    ];
    for (index, lose) in losses.into_iter().enumerate() {
        let (fixture, mut active) = evicted(Io::new());
        lose(&File::options().write(true).open(fixture.path(LOG)).unwrap());
        let flushed = active.flush();
        assert_eq!(flushed.is_err(), closes_unsynced(), "loss {index}");
        if let Err(error) = flushed {
            assert!(!error.is_corruption(), "{error:?}");
            assert!(matches!(active.flush(), Err(SegmentError::InDoubt { .. })));
            assert!(matches!(active.append(&batch(5, 1, 0)), Err(SegmentError::InDoubt { .. })));
        }
    }
}

#[test]
fn a_flush_reads_only_the_batches_that_were_closed_unsynced() {
    let reads = Counter::of(|call| matches!(call, IoCall::Read { .. }));
    let (fixture, mut active) = evicted(Io::with_hook(reads.clone()));
    // Corruption in synced bytes is not a failed sync.
    File::options().write(true).open(fixture.path(LOG)).unwrap().write_at(b"rot", 62).unwrap();
    active.flush().unwrap();
    assert_eq!(reads.take() > 0, closes_unsynced());
    append(&mut active);
    active.flush().unwrap();
    assert_eq!(reads.take(), 0);
}

#[test]
fn a_flush_that_cannot_reopen_or_read_the_file_still_checks_it_later() {
    struct Short(fn(&IoCall<'_>) -> bool, AtomicBool);
    impl IoHook for Short {
        fn before(&self, call: &IoCall<'_>) -> IoVerdict {
            if self.0(call) && self.1.load(Ordering::Relaxed) {
                return IoVerdict::Fail(ErrorKind::OutOfMemory.into());
            }
            IoVerdict::Proceed
        }
    }
    let calls: [fn(&IoCall<'_>) -> bool; 2] =
        [|it| matches!(it, IoCall::Open { .. }), |it| matches!(it, IoCall::Read { .. })];
    for (call, is_lost) in calls.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let short = Arc::new(Short(call, false.into()));
        let (fixture, active) = evicted(Io::with_hook(short.clone()));
        short.1.store(true, Ordering::Relaxed);
        assert_eq!(active.segment().flush_log().is_err(), closes_unsynced());
        short.1.store(false, Ordering::Relaxed);
        if is_lost {
            fixture.put(LOG, b"");
        }
        assert_eq!(active.segment().flush_log().is_err(), is_lost && closes_unsynced());
    }
}

#[test]
fn evicted_indexes_of_active_segments_get_the_same_entries() {
    let files = |max_indexes| {
        let pool = FilePool::with_bounds(100, max_indexes, Io::new());
        let mut all = writers(&pool, 4);
        for step in 0..600 {
            let active = &mut all[step % 4].1;
            append(active);
            match step % 97 {
                20 => drop(active.truncate_to(Offset::new(3), birth().now).unwrap()),
                50 => active.flush().unwrap(),
                _ => {}
            }
            if step % 7 == 0 {
                let (segment, last) = (active.segment(), active.next_offset().get() - 1);
                assert_eq!(base_at(segment, last), Some(last));
                let time = Timestamp::new(last / 2 * 10);
                let found = segment.find_by_timestamp(time, Offset::new(0), 1 << 20).unwrap();
                assert_eq!(found.unwrap().offset.get(), last / 2 * 2);
            }
            assert!(pool.open_indexes() <= max_indexes);
        }
        let sealed = all.into_iter().map(|(_fixture, active)| {
            let segment = active.seal().unwrap();
            [FileKind::OffsetIndex, FileKind::TimeIndex]
                .map(|it| fs::read(segment.path(it)).unwrap())
        });
        sealed.collect::<Vec<_>>()
    };
    assert_eq!(files(2), files(100));
}

#[test]
#[cfg(target_os = "linux")]
fn active_segments_keep_no_more_mappings_than_the_pool_allows() {
    let mut all = writers(&FilePool::with_bounds(100, 6, Io::new()), 20);
    for index in (0..20).cycle().take(60) {
        append(&mut all[index].1);
    }
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let count = |it: &(Fixture, _)| maps.matches(it.0.dir.path().to_str().unwrap()).count();
    assert!((1..=6).contains(&all.iter().map(count).sum::<usize>()));
}

#[test]
fn a_pool_reports_each_limit_once_and_only_for_concurrent_writers() {
    let pool = FilePool::with_bounds(3, 8, Io::new());
    for _ in 0..10 {
        append(&mut writers(&pool, 1)[0].1);
    }
    let mut all = writers(&pool, 7);
    let mut reports = Vec::new();
    for (_, active) in &mut all {
        append(active);
        reports.push(pool.take_shortfall());
    }
    assert!(matches!(
        reports[..],
        [
            None,
            None,
            None,
            Some(PoolShortfall::Files { writers: 4, max: 3, .. }),
            Some(PoolShortfall::Indexes { writers: 5, max: 8, .. }),
            None,
            None
        ]
    ));
    assert!(reports[3].unwrap().to_string().contains("ulimit -n"));
    assert!(reports[4].unwrap().to_string().contains("vm.max_map_count"));
}

#[test]
fn a_sync_without_a_free_descriptor_takes_one_from_the_pool() {
    let test = "eviction::a_sync_without_a_free_descriptor_takes_one_from_the_pool";
    if testkit::child::delegate(test) {
        return;
    }
    let mut all = writers(&FilePool::new(1), 2);
    append(&mut all[0].1);
    append(&mut all[1].1);
    let limit = Rlimit { current: Some(64), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).unwrap();
    let taken: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    for (_, active) in &all {
        active.segment().flush_log().unwrap();
    }
    drop(taken);
}

#[test]
fn the_pool_keeps_a_file_open_during_a_wait_for_its_writeback() {
    let mut all = writers(&FilePool::new(1), 3);
    let segment = Arc::clone(all[0].1.segment());
    let work = || {
        let file = Arc::downgrade(&segment.log_file().unwrap());
        for index in [0, 1, 2, 1] {
            append(&mut all[index].1);
        }
        assert!(file.upgrade().is_some());
        file
    };
    let file = segment.while_open(work).unwrap();
    append(&mut all[2].1);
    assert!(file.upgrade().is_none());
}

#[test]
fn closed_indexes_get_their_entries_in_groups_and_fill_up_at_the_same_batch() {
    let run = |max_indexes| {
        let pool = FilePool::with_bounds(100, max_indexes, Io::new());
        let fixtures = [(); 8].map(|()| Fixture::with_pool(&pool));
        let mut all =
            fixtures.each_ref().map(|it| it.create(0, every_batch().max_index_bytes(600)));
        let input = RollInput {
            append_bytes: 1,
            max_timestamp: None,
            max_offset: Offset::new(0),
            segment_bytes: 1 << 20,
            max_age_ms: i64::MAX,
            now: birth().now,
        };
        let mut contents = BTreeSet::new();
        while all.iter_mut().all(|it| it.should_roll(&input).unwrap().is_none()) {
            for active in &mut all {
                append(active);
            }
            contents.insert(fs::read(fixtures[0].path(INDEX)).ok());
        }
        all[0].complete_indexes().unwrap();
        (contents.len(), fixtures[0].bytes(INDEX), all[0].next_offset())
    };
    let (evicted, mapped) = (run(2), run(100));
    assert_eq!((evicted.1, evicted.2), (mapped.1, mapped.2));
    assert!(evicted.0 < mapped.0 / 2, "{} and {} changes", evicted.0, mapped.0);
}

#[test]
fn postponed_entries_survive_the_loss_of_their_files() {
    let sealed = |lose: fn(&Path)| {
        let mut all = writers(&FilePool::with_bounds(100, 2, Io::new()), 2);
        for step in 0..100 {
            append(&mut all[step % 2].1);
            if step == 51 {
                all[1].1.complete_indexes().unwrap();
                lose(&all[0].0.dir.path());
            }
        }
        let (fixture, active) = all.swap_remove(0);
        active.seal().unwrap();
        [INDEX, TIME_INDEX].map(|it| fixture.bytes(it))
    };
    let intact = sealed(|_| {});
    assert_eq!(sealed(|dir| fs::remove_file(dir.join(INDEX)).unwrap()), intact);
    assert_eq!(sealed(|dir| fs::remove_file(dir.join(TIME_INDEX)).unwrap()), intact);
    assert_eq!(sealed(|dir| fs::write(dir.join(TIME_INDEX), "").unwrap()), intact);
}
