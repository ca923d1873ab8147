//! A shortage delays compaction, and changes nothing else.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{LogCleaner, Outcome};
use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::{Clock, ManualClock, TaskKind};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::platform::Shortage;
use alluvium_segment::{IoCall, IoVerdict};

use crate::broker::{Broker, files, settings, t, values};
use crate::support::NOW;

const EMFILE: i32 = 24;

/// A clock whose wall time runs backwards.
#[derive(Debug)]
struct Backwards(Arc<ManualClock>);

impl Clock for Backwards {
    fn now(&self) -> Timestamp {
        Timestamp::new(2 * NOW - self.0.now().get())
    }

    fn monotonic_ms(&self) -> i64 {
        self.0.now().get() - NOW
    }
}

fn is_cleaned(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "cleaned")
}

fn has_cleaned_files(log: &Log) -> bool {
    files(log).iter().any(|name| is_cleaned(name.as_ref()))
}

fn fail_writes(broker: &Broker, kind: ErrorKind) {
    broker.faults.set(move |call| match call {
        IoCall::Write { path, .. } if is_cleaned(path) => IoVerdict::Fail(kind.into()),
        _ => IoVerdict::Proceed,
    });
}

#[test]
fn a_full_disk_is_retried_with_a_short_backoff_on_the_monotonic_clock() {
    let mut broker = Broker::retrying();
    let (gate, clock) = (Arc::clone(&broker.gate), Backwards(Arc::clone(&broker.clock)));
    let config = settings().backoff_ms(10_000);
    broker.cleaner = LogCleaner::with_clock(broker.logs.clone(), gate, config, Arc::new(clock));
    let log = broker.dirty(0, 3);
    let before = files(&log);
    fail_writes(&broker, ErrorKind::StorageFull);
    for delay_ms in [10_000, 20_000, 30_000, 30_000] {
        assert!(matches!(broker.cleaner.tick().outcome, Outcome::Failed(_)));
        assert_eq!(broker.cleaner.uncleanable()[0].shortage(), Some(Shortage::Space));
        assert_eq!(files(&log), before);
        broker.clock.advance_ms(delay_ms - 1);
        assert!(broker.cleaner.tick().is_idle());
        broker.clock.advance_ms(1);
    }
    assert!(log.tasks().status(TaskKind::Compaction).failing.contains("t-0"));
    broker.faults.clear();
    let read = broker.cleaner.tick().report().unwrap().counts.bytes_read;
    let status = log.tasks().status(TaskKind::Compaction);
    assert_eq!((status.failures, status.progress, status.failing.len()), (4, read, 0));
    assert_eq!((broker.cleaner.uncleanable().len(), broker.logs.offline_dirs().len()), (0, 0));
}

#[test]
fn a_broker_fails_over_when_a_write_finds_the_disk_full() {
    let broker = Broker::new(2);
    broker.dirty(0, 3);
    fail_writes(&broker, ErrorKind::StorageFull);
    assert!(matches!(broker.cleaner.tick().outcome, Outcome::DiskFailed(_)));
}

/// The shortage starts at each call on a `.cleaned` file in turn, and also fails the cleanup.
#[test]
fn output_that_cannot_be_deleted_is_deleted_in_the_next_round() {
    let is_unaffected = |&start: &usize| {
        let broker = Broker::retrying();
        let (log, mut calls) = (broker.dirty(0, 3), 0);
        broker.faults.set(move |call| {
            let (IoCall::Open { path, .. }
            | IoCall::Write { path, .. }
            | IoCall::Remove { path, .. }) = call
            else {
                return IoVerdict::Proceed;
            };
            calls += usize::from(is_cleaned(path));
            if is_cleaned(path) && calls > start {
                return IoVerdict::Fail(io::Error::from_raw_os_error(EMFILE));
            }
            IoVerdict::Proceed
        });
        let first = broker.cleaner.tick();
        broker.faults.clear();
        if first.report().is_none() {
            assert!(broker.cleaner.tick().is_idle(), "call {start}: {first:?}");
            assert!(!has_cleaned_files(&log), "call {start}: {:?}", files(&log));
            broker.clock.advance_ms(100);
            assert!(broker.cleaner.tick().report().is_some(), "call {start}: {first:?}");
        }
        assert_eq!(values(&log)[&b"k"[..]], b"2");
        first.report().is_some()
    };
    assert!((0..100).find(is_unaffected).unwrap() > 5);
}

/// A later run can merge the segment into another group, and then never visits those files.
#[test]
fn output_of_a_failed_swap_is_deleted_or_swapped_in_before_the_retry() {
    let is_unaffected = |&start: &usize| {
        let broker = Broker::retrying();
        let (log, mut calls) = (broker.dirty(0, 3), 0);
        broker.faults.set(move |call| {
            if let IoCall::Open { .. } | IoCall::Remove { .. } | IoCall::Rename { .. } = call {
                calls += 1;
                if calls > start {
                    return IoVerdict::Fail(ErrorKind::OutOfMemory.into());
                }
            }
            IoVerdict::Proceed
        });
        let first = broker.cleaner.tick();
        broker.faults.clear();
        drop(broker.cleaner.tick());
        assert!(!has_cleaned_files(&log), "call {start}: {:?}", files(&log));
        assert_eq!(values(&log)[&b"k"[..]], b"2");
        first.report().is_some()
    };
    assert!((0..100).find(is_unaffected).unwrap() > 5);
}

#[test]
fn retention_continues_during_a_shortage_and_can_end_it() {
    let broker = Broker::retrying();
    let log = broker.dirty(0, 3);
    fail_writes(&broker, ErrorKind::QuotaExceeded);
    assert!(matches!(broker.cleaner.tick().outcome, Outcome::Failed(_)));
    log.increment_log_start_offset(Offset::new(3)).unwrap();
    assert_eq!(broker.cleaner.tick().segments_deleted, 3);
    assert_eq!(log.tasks().status(TaskKind::Retention).progress, 3);
    assert!(broker.cleaner.clear_uncleanable(&t(0)));
    assert!(broker.cleaner.tick().is_idle());
    assert_eq!(log.tasks().status(TaskKind::Compaction).failing.len(), 0);
}

#[test]
fn pausing_cancels_a_running_compaction_and_leaves_the_log_to_tick() {
    let broker = Broker::new(1);
    broker.dirty(0, 3);
    // At this rate, the thread's run would take minutes.
    broker.cleaner.reconfigure(settings().max_bytes_per_second(Some(1))).unwrap();
    broker.cleaner.start_threads().unwrap();
    while broker.gate.in_progress().is_empty() {
        std::thread::yield_now();
    }
    let paused = broker.cleaner.pause_threads();
    broker.cleaner.reconfigure(settings()).unwrap();
    assert!(broker.cleaner.tick().report().is_some());
    drop(paused);
    broker.dirty(0, 2);
    while broker.cleaner.stats().cleanings < 2 {
        std::thread::yield_now();
    }
}
