//! Compaction concurrent with appends, reads and reconfiguration.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use alluvium_cleaner::Outcome;
use alluvium_log_manager::{Log, NewLog};
use alluvium_record_format::Offset;
use testkit::within;

use crate::broker::{Broker, append, bases, consume, settings, t, values};

const KEYS: u64 = 20;
const APPENDS: u64 = 3000;
const APPENDS_A_SEGMENT: u64 = 25;

/// Rereads the log until the writer is done, and returns the values from a final full read. Checks
/// that no key reverts to an older value.
fn read_again(log: &Log, done: &AtomicBool) -> BTreeMap<Vec<u8>, u64> {
    loop {
        let is_last = done.load(Ordering::Acquire);
        let mut seen = BTreeMap::new();
        let mut next = Offset::new(0);
        for record in (0..3).flat_map(|_| consume(log, &mut next)) {
            let value = String::from_utf8(record.value.unwrap()).unwrap().parse().unwrap();
            let before = seen.insert(record.key.unwrap(), value);
            assert!(before.is_none_or(|before| before < value), "an old value came back");
        }
        if is_last {
            return seen;
        }
    }
}

/// Every reader, whenever it began, ends with the last value of every key.
#[test]
fn readers_see_the_right_values_while_the_log_is_cleaned() {
    let broker = Broker::new(1);
    let log = broker.logs.get_or_create(&t(0), &NewLog::new()).unwrap();
    let (done, cleaned) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        let readers: Vec<_> = (0..2).map(|_| scope.spawn(|| read_again(&log, &done))).collect();
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                match broker.cleaner.tick().outcome {
                    Outcome::Cleaned(_) => {
                        cleaned.fetch_add(1, Ordering::Relaxed);
                    }
                    Outcome::Idle => thread::yield_now(),
                    other => panic!("{other:?}"),
                }
            }
        });
        for count in 0..APPENDS {
            append(&log, &[(&format!("k{}", count % KEYS), Some(&*count.to_string()))]);
            if count % APPENDS_A_SEGMENT == 0 {
                log.roll().unwrap();
            }
        }
        done.store(true, Ordering::Release);
        let expected: BTreeMap<Vec<u8>, u64> = (APPENDS - KEYS..APPENDS)
            .map(|count| (format!("k{}", count % KEYS).into_bytes(), count))
            .collect();
        for reader in readers {
            assert_eq!(reader.join().unwrap(), expected);
        }
    });
    assert!(cleaned.load(Ordering::Relaxed) > 0);
    assert!(bases(&log).len() < usize::try_from(APPENDS / APPENDS_A_SEGMENT).unwrap());
}

#[test]
fn threads_clean_all_logs_and_can_be_added_and_removed() {
    let broker = Broker::new(1);
    for number in 0..6 {
        broker.dirty(number, 3);
    }
    assert_eq!(broker.cleaner.stats().dead_threads, 0);
    broker.cleaner.reconfigure(settings().threads(3)).unwrap();
    broker.cleaner.start_threads().unwrap();
    within::<30>(|| (0..6).all(|number| broker.checkpoint(1, &t(number)) == Some(3)));
    broker.cleaner.reconfigure(settings().threads(1)).unwrap();
    broker.dirty(7, 3);
    within::<30>(|| broker.checkpoint(1, &t(7)) == Some(3));
    broker.cleaner.reconfigure(settings().threads(2)).unwrap();
    within::<30>(|| broker.cleaner.stats().dead_threads == 0);
    broker.cleaner.stop();
    broker.dirty(8, 3);
    assert_eq!(broker.checkpoint(1, &t(8)), None);
    broker.cleaner.start_threads().unwrap();
    within::<30>(|| broker.checkpoint(1, &t(8)) == Some(3));
}

/// Shrinking and immediately growing the pool must not count an exiting thread as alive.
#[test]
fn the_pool_can_shrink_and_grow_immediately() {
    let broker = Broker::new(1);
    broker.cleaner.reconfigure(settings().threads(2)).unwrap();
    broker.cleaner.start_threads().unwrap();
    for _ in 0..300 {
        broker.cleaner.reconfigure(settings().threads(0)).unwrap();
        broker.cleaner.reconfigure(settings().threads(2)).unwrap();
        assert_eq!(broker.cleaner.stats().dead_threads, 0);
    }
    broker.dirty(0, 3);
    within::<30>(|| broker.checkpoint(1, &t(0)) == Some(3));
}

/// At one byte per second, only cancellation ends the throttle's sleep.
#[test]
fn a_log_that_is_deleted_ends_the_cleaning_that_waits_for_its_rate() {
    let (broker, log) = Broker::with_dirty_log(3);
    broker.cleaner.reconfigure(settings().max_bytes_per_second(Some(1))).unwrap();
    broker.cleaner.start_threads().unwrap();
    within::<30>(|| broker.gate.in_progress() == [t(0)]);
    broker.logs.delete(&t(0)).unwrap();
    assert!(broker.gate.in_progress().is_empty());
    assert!(!crate::broker::files(&log).iter().any(|name| name.ends_with(".cleaned")));
    assert!(broker.cleaner.uncleanable().is_empty());
}

#[test]
fn shutdown_ends_a_throttled_cleaning() {
    let (broker, log) = Broker::with_dirty_log(3);
    broker.cleaner.reconfigure(settings().max_bytes_per_second(Some(1))).unwrap();
    broker.cleaner.start_threads().unwrap();
    within::<30>(|| broker.gate.in_progress() == [t(0)]);
    broker.cleaner.stop();
    assert!(broker.gate.in_progress().is_empty());
    assert_eq!(values(&log)[&b"k"[..]], b"2");
    assert!(!broker.gate.is_paused(&t(0)));
}
