//! `retain_in_background` applies retention for as long as the log is open.

use std::io::ErrorKind;
use std::sync::Arc;

use alluvium_log::tasks::Inline;
use alluvium_log::{BatchBuilder, BatchSettings, Copies, Log};
use alluvium_record_format::{ProducerEpoch, Sequence};
use alluvium_segment::IoCall;

use crate::disk::{Disk, append};
use crate::own_records::{RECORD, open_with_segments};

fn expiring() -> (Disk, Log) {
    let disk = Disk::with(|it| it.retention_ms(Some(10)));
    let log = open_with_segments(&disk, 2);
    disk.tasks.run_due();
    (disk, log)
}

/// Lets time pass, and returns the log start offset.
fn start_after(disk: &Disk, log: &Log, ms: i64) -> i64 {
    disk.clock.advance_ms(ms);
    disk.tasks.run_due();
    log.log_start_offset().get()
}

#[test]
fn only_the_latest_interval_applies_and_a_close_ends_it() {
    let (disk, log) = expiring();
    log.retain_in_background(20);
    log.retain_in_background(100);
    assert_eq!([99, 1].map(|ms| start_after(&disk, &log, ms)), [0, 4]);
    log.append_records(&[RECORD]).unwrap();
    assert_eq!([99, 1].map(|ms| start_after(&disk, &log, ms)), [4, 5]);

    log.append_records(&[RECORD]).and_then(|_| Ok(log.close()?)).unwrap();
    assert_eq!((start_after(&disk, &log, 3_600_000), disk.tasks.len()), (5, 0));
}

#[test]
fn the_timer_does_not_keep_a_log_open() {
    let (disk, log) = expiring();
    log.retain_in_background(0);
    drop(log);
    let log = disk.open_unclean();
    assert_eq!(start_after(&disk, &log, 100), 0);
}

#[test]
fn a_pass_follows_a_compaction_and_a_shortage() {
    let (disk, log) = expiring();
    log.retain_in_background(100);
    let compaction = log.cleaning().begin();
    assert_eq!(start_after(&disk, &log, 100), 0);

    disk.faults.fail_all(ErrorKind::StorageFull, |call| matches!(call, IoCall::Rename { .. }));
    drop(compaction);
    start_after(&disk, &log, 100);
    assert_eq!(log.segments().len(), 3);
    disk.faults.clear();
    assert_eq!((start_after(&disk, &log, 100), log.segments().len()), (4, 1));
}

#[test]
fn an_executor_without_timers_applies_retention_after_each_roll() {
    let disk = Disk::with(|it| it.retention_ms(Some(10)));
    let options = disk.options().background(Arc::new(Inline::default())).copies(Copies::Sole);
    let log = options.open(disk.dir()).unwrap();
    log.retain_in_background(1);
    for end in 1..=3 {
        log.append_records(&[RECORD]).unwrap();
        disk.clock.advance_ms(100);
        log.roll().unwrap();
        assert_eq!(log.log_start_offset().get(), end);
    }
}

#[test]
fn the_timer_expires_producers() {
    let (disk, log) = expiring();
    log.retain_in_background(100);
    let settings = BatchSettings::default();
    let first = Some(Sequence::new(0));
    let mut batch = BatchBuilder::new(settings.producer(7.into(), ProducerEpoch::new(0), first));
    batch.append(&RECORD.timestamp(log.now())).unwrap();
    append(&log, batch.finish().unwrap());
    let producers_after = |ms| {
        start_after(&disk, &log, ms);
        log.hosting().producer_count()
    };
    // A check follows the last one by at least ten minutes.
    assert_eq!([86_399_999, 599_900, 100].map(producers_after), [1, 1, 0]);
}
