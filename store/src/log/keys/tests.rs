//! Key indexes under a small memory budget, and while an index is stalled.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use testkit::block_on;

use super::budget::BUDGET_BYTES;
use crate::{Durability, Log, Record, Store};

fn open(dir: &tempfile::TempDir) -> Store {
    let options = Store::options().maintenance_interval(Duration::from_millis(50));
    options.durability(Durability::Buffered).open(dir).unwrap()
}

fn keyed(keys: impl Iterator<Item = u64>) -> impl Iterator<Item = Record<'static>> {
    keys.map(|it| Record::new(it.to_string(), ""))
}

fn latest(log: &Log, key: u64) -> Option<u64> {
    log.latest(key.to_string()).unwrap().map(|it| it.offset)
}

fn bytes_read() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    text.lines().find_map(|it| it.strip_prefix("rchar: ")?.parse().ok()).unwrap()
}

/// Polls a write once, which queues it.
fn queued<F: Future>(write: F) -> Pin<Box<F>> {
    let mut write = Box::pin(write);
    assert!(write.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    write
}

#[test]
fn busy_logs_share_the_budget_without_thrashing_and_idle_logs_return_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let logs = ["a", "b", "c", "d"].map(|it| store.log(it).unwrap());
    let (budget, before) = (&logs[0].open.keys.budget, bytes_read());
    for first in (0..20_000).step_by(100) {
        for log in &logs {
            log.append(keyed(first..first + 100)).unwrap();
            assert_eq!((latest(log, first / 2), latest(log, first + 100)), (Some(first / 2), None));
            assert!(budget.used_bytes() <= BUDGET_BYTES);
        }
    }
    // A rebuild in each round would read each log 100 times.
    assert!(bytes_read() - before < 20 * logs.iter().map(Log::size_bytes).sum::<u64>());
    logs[0].raw().roll().unwrap();
    (0..20).for_each(|it| assert_eq!(latest(&logs[0], it), Some(it)));
    testkit::eventually(|| budget.used_bytes() < 4 << 10);
    for log in &logs {
        let before = bytes_read();
        assert_eq!(latest(log, 7), Some(7));
        assert!(bytes_read() - before < log.size_bytes() / 10);
    }
}

#[test]
fn evictions_change_no_result_with_or_without_index_files() {
    for has_files in [true, false] {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), fastrand::Rng::with_seed(7));
        let log = open(&dir).log("log").unwrap();
        if !has_files {
            log.open.evict_key_indexes();
        }
        let mut model = BTreeMap::new();
        for round in 1..=90 {
            let keys: Vec<_> = (0..700).map(|_| rng.u64(..30_000)).collect();
            let (first, mut transaction) = (log.end_offset(), log.transaction());
            transaction.append(keyed(keys.iter().copied())).unwrap();
            if round % 35 == 0 {
                log.open.release_key_indexes();
            }
            for key in [keys[0], rng.u64(..30_000)] {
                let expected = model.iter().rfind(|it| *it.1 == key).map(|it| *it.0);
                assert_eq!(latest(&log, key), expected);
            }
            if rng.u8(..4) == 0 {
                transaction.abort().unwrap();
            } else {
                transaction.commit().unwrap();
                model.extend((first..).zip(keys));
            }
            if round % 40 == 0 {
                log.raw().roll().unwrap();
            } else if round % 27 == 0 {
                log.truncate(first).unwrap();
                model.retain(|offset, _| *offset < first);
            }
        }
    }
}

#[test]
fn a_stalled_index_delays_only_its_own_log_and_close_completes_the_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    // More logs than search threads.
    let logs = ["a", "b", "c", "d", "e", "f"].map(|it| store.log(it).unwrap());
    let stalls = logs.each_ref().map(|it| it.open.keys.permit_file());
    for (log, is_atomic) in logs.iter().zip([false, true].into_iter().cycle()) {
        (0..5).for_each(|_| _ = log.append(keyed([0; 1000].into_iter())).unwrap());
        log.raw().roll().unwrap();
        if is_atomic {
            let write = |expected, keys| {
                store.atomic().append_if_latest(log, "1", expected, keyed(keys)).commit_async()
            };
            drop((queued(write(None, 1..2)), queued(write(Some(5000), 2..3))));
        } else {
            drop(queued(log.append_if_latest_async("1", None, keyed(1..2))));
            drop(queued(log.append_async(keyed(2..3))));
        }
    }
    let other = store.log("other").unwrap();
    block_on(other.append_async(keyed(0..1))).unwrap();
    block_on(other.append_if_latest_async("0", Some(0), keyed(0..1))).unwrap();
    block_on(store.atomic().append_if_latest(&other, "0", Some(1), keyed(0..1)).commit_async())
        .unwrap();
    assert!(logs.iter().all(|it| it.end_offset() == 5000));
    let names = logs.each_ref().map(|it| it.name().to_owned());
    drop(stalls);
    drop((store, logs, other));
    let store = open(&dir);
    for log in names.map(|it| store.log(&it).unwrap()) {
        assert_eq!(latest(&log, 1), Some(5000));
        assert!(latest(&log, 2) > Some(5000));
    }
}
