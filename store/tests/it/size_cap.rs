//! The cap on a log's disk use.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use alluvium_store::{Config, ErrorKind, Log, Record, Store, WhenFull};

use crate::support::{disk_bytes, kind, open_busy};

const CAP: u64 = 8 << 20;

fn record() -> [Record<'static>; 1] {
    [Record::unkeyed(vec![7; 50_000])]
}

fn capped(config: Config, when_full: WhenFull) -> (tempfile::TempDir, Store, Log) {
    let dir = tempfile::tempdir().unwrap();
    // The limits must survive a reopen.
    open_busy(&dir).log_with("log", config.max_bytes(CAP, when_full)).unwrap();
    let store = open_busy(&dir);
    let log = store.log("log").unwrap();
    (dir, store, log)
}

#[test]
fn a_full_log_fails_until_it_is_trimmed() {
    let (_dir, store, log) = capped(Config::new(), WhenFull::Fail);
    let count = (0..1_000).take_while(|_| log.append(record()).is_ok()).count() as u64;
    assert!((CAP / 2..=CAP).contains(&disk_bytes(&store, "log")));
    let refused = [
        kind(log.append(record())),
        kind(log.transaction().append(record())),
        kind(store.atomic().append(&log, record()).commit()),
    ];
    assert_eq!((refused, log.end_offset()), ([ErrorKind::Full; 3], count));
    log.trim(count / 2).unwrap();
    assert_eq!(log.append(record()).unwrap(), count);
}

#[test]
fn concurrent_writers_never_exceed_the_cap() {
    for (config, when_full) in
        [(Config::new(), WhenFull::DropOldest), (Config::queue(), WhenFull::Wait)]
    {
        let (_dir, store, log) = capped(config, when_full);
        let (consumer, peak) = (log.consumer("c").unwrap(), AtomicU64::new(0));
        let write = || {
            for _ in 0..100 {
                log.append(record()).unwrap();
                peak.fetch_max(disk_bytes(&store, "log"), Ordering::Relaxed);
            }
        };
        thread::scope(|scope| {
            (0..8).for_each(|_| drop(scope.spawn(write)));
            let count = if when_full == WhenFull::Wait { 800 } else { 0 };
            consumer.tail().take(count).for_each(|it| consumer.ack(it.unwrap().offset).unwrap());
        });
        assert!(peak.into_inner() <= CAP && log.start_offset() > 640);
        assert_eq!((log.end_offset(), consumer.lag() == 0), (800, when_full == WhenFull::Wait));
    }
}

#[test]
fn closing_the_store_ends_a_wait() {
    let (_dir, store, log) = capped(Config::queue(), WhenFull::Wait);
    thread::scope(|scope| {
        let writer = scope.spawn(|| (0..1_000).find_map(|_| log.append(record()).err()));
        crate::support::eventually(|| log.end_offset() > 70);
        store.close().unwrap();
        assert_eq!(writer.join().unwrap().unwrap().kind(), ErrorKind::Closed);
    });
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn async_appends_wait_in_order_and_delay_no_other_log() {
    let (_dir, store, log) = capped(Config::queue(), WhenFull::Wait);
    let consumer = log.consumer("c").unwrap();
    let appends: Vec<_> = (0..200).map(|_| tokio::spawn(log.append_async(record()))).collect();
    tokio::task::yield_now().await;
    store.log("other").unwrap().append_async(record()).await.unwrap();
    assert!(log.end_offset() < 160);
    let mut stream = consumer.stream();
    for (expected, append) in (0..).zip(appends) {
        consumer.ack_async(stream.next().await.unwrap().unwrap().offset).await.unwrap();
        assert_eq!(append.await.unwrap().unwrap(), expected);
    }
}

#[test]
fn unsupported_limits_are_refused() {
    let (_dir, store, log) = capped(Config::queue(), WhenFull::Wait);
    for config in [
        Config::new().max_bytes(CAP - 1, WhenFull::Fail),
        Config::new().max_bytes(CAP, WhenFull::Fail).segment_bytes(2 << 20),
        Config::compacted().max_bytes(CAP, WhenFull::Fail),
        Config::queue().set("cleanup.policy", "compact"),
    ] {
        assert_eq!(kind(store.log_with("new", config)), ErrorKind::InvalidInput);
    }
    // Neither can ever get room, so neither may wait.
    let huge = (0..200).fold(store.atomic(), |write, _| write.append(&log, record()));
    assert_eq!(kind(huge.commit()), ErrorKind::Full);
    let mut transaction = log.transaction();
    let error = (0..200).find_map(|_| transaction.append(record()).err());
    assert_eq!(error.unwrap().kind(), ErrorKind::Full);
}

#[test]
fn a_write_does_not_wait_for_its_own_acknowledgement() {
    let (_dir, store, log) = capped(Config::queue(), WhenFull::Fail);
    let (consumer, _slow) = (log.consumer("c").unwrap(), log.consumer("slow").unwrap());
    while log.append(record()).is_ok() {}
    store.log_with("log", Config::queue().max_bytes(CAP, WhenFull::Wait)).unwrap();
    let requeue = |offset| store.atomic().append(&log, record()).ack(&consumer, offset).commit();
    assert_eq!((0..100).find_map(|it| requeue(it).err()).unwrap().kind(), ErrorKind::Full);
    assert!(consumer.position() > 0 && disk_bytes(&store, "log") <= CAP);
}

#[test]
fn a_cap_applies_to_a_segment_that_predates_it() {
    let (_dir, store, log) = crate::support::open();
    log.append([Record::unkeyed(vec![0; 10 << 20])]).unwrap();
    store.log_with("log", Config::new().max_bytes(CAP, WhenFull::DropOldest)).unwrap();
    assert_eq!((log.append(record()).unwrap(), log.start_offset()), (1, 1));
}
