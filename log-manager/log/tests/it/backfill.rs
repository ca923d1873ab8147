//! A long run of old timestamps makes no lookup or append scan, and hides no record.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_log::hosting::LogState;
use alluvium_log::{Log, OffsetQuery};
use alluvium_segment::IoCall;

use crate::batches::batch;
use crate::disk::{Disk, append};

const INDEX: &str = "00000000000000000000.timeindex";
const OLD: [i64; 1000] = [5; 1000];

fn one_segment() -> (Disk, Log) {
    let disk = Disk::with(|it| it.segment_index_bytes(1 << 20).index_interval_bytes(4096));
    let log = disk.open_clean();
    (disk, log)
}

fn add(log: &Log, times: &[&[i64]]) {
    for time in times.concat() {
        append(log, &batch(&[(Some(&[7; 3000]), time)]));
    }
}

fn find(log: &Log, time: i64) -> i64 {
    log.offset_for(OffsetQuery::AtOrAfter(time.into())).unwrap().unwrap().offset.get()
}

fn without_scan<T>(disk: &Disk, work: impl FnOnce() -> T) -> T {
    let reads = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&reads);
    disk.faults.watch(move |call| {
        count.fetch_add(matches!(call, IoCall::Read { .. }).into(), Ordering::Relaxed);
    });
    let result = work();
    assert!(reads.load(Ordering::Relaxed) < 30, "{reads:?} reads");
    result
}

#[test]
fn a_lookup_skips_the_run_whether_or_not_its_result_is_indexed() {
    for first in [&[100][..], &[100, 100]] {
        let (disk, log) = one_segment();
        add(&log, &[first, &OLD, &[200]]);
        for time in [101, 200] {
            assert_eq!(without_scan(&disk, || find(&log, time)), log.log_end_offset().get() - 1);
        }
    }
}

#[test]
fn the_first_append_after_a_restart_does_not_scan() {
    for is_clean in [true, false] {
        let (disk, log) = one_segment();
        add(&log, &[&[100], &OLD]);
        let log = if is_clean {
            disk.reopen(log)
        } else {
            log.hosting().advance_resume_point().unwrap();
            add(&log, &[&[5]]);
            log.hosting().abandon();
            drop(log);
            disk.options()
                .state(LogState { recovery_point: 1.into(), ..LogState::default() })
                .open(disk.dir())
                .unwrap()
        };
        without_scan(&disk, || add(&log, &[&[200]]));
    }
}

#[test]
fn a_lookup_scans_if_the_batches_contradict_the_time_index() {
    let (disk, mut log) = one_segment();
    add(&log, &[&[100], &OLD, &[200], &[5; 8], &[300], &OLD]);
    log = disk.reopen(log);
    let whole = disk.file(INDEX);
    let lacks_entry = [&whole[..12], &whole[24..]].concat();
    let wrong_offset = [&whole[..20], &2000_u32.to_be_bytes()].concat();
    for index in [lacks_entry, wrong_offset] {
        log = disk.reopen_with(log, &[(INDEX, &index)]);
        assert_eq!(find(&log, 150), 1001);
    }
}

#[test]
fn an_append_restores_the_lost_entries_of_a_time_index() {
    // Opening the log notices the loss only if the last batches show it.
    for end in [&OLD[..], &[350]] {
        let (disk, log) = one_segment();
        add(&log, &[&[100], &OLD, &[200], &OLD, &[300], end]);
        let log = disk.reopen_with(log, &[(INDEX, &disk.file(INDEX)[..12])]);
        add(&log, &[&[400; 3]]);
        assert_eq!([150, 250].map(|it| find(&log, it)), [1001, 2002]);
    }
}
