//! Named consumers, queues, and the state log that holds their positions.

use std::fs;
use std::path::Path;

use alluvium_store::{Config, ErrorKind, Record, Store};

use crate::support::{
    disk_bytes, eventually, first_segment, killed, kind, numbered, offsets, open, open_busy,
};

const STATE: &str = "__alluvium_state";

#[test]
fn a_position_survives_a_kill_and_a_backup() {
    let (_dir, store, log) = open();
    log.append(numbered(0..5)).unwrap();
    let consumer = log.consumer("a/b ü").unwrap();
    consumer.ack(2).unwrap();
    consumer.ack(0).unwrap();
    assert_eq!([kind(consumer.ack(5)), kind(consumer.seek(6))], [ErrorKind::OutOfRange; 2]);
    let backup = tempfile::tempdir().unwrap();
    store.backup(&backup).unwrap();
    for dir in [killed(&store), backup] {
        let store = Store::open(&dir).unwrap();
        assert_eq!(store.log_names(), ["log"]);
        let consumer = store.log("log").unwrap().consumer("a/b ü").unwrap();
        assert_eq!((offsets(consumer.records()), consumer.lag()), (vec![3, 4], 2));
        consumer.seek(1).unwrap();
        assert_eq!(offsets(consumer.tail().take(2)), [1, 2]);
    }
    let refused = [kind(store.log(STATE)), kind(store.delete_log(STATE)), kind(log.consumer(""))];
    assert_eq!(refused, [ErrorKind::InvalidInput; 3]);
}

#[test]
fn a_queue_keeps_what_its_slowest_consumer_needs() {
    let (_dir, store, _) = open();
    let queue = store.log_with("queue", Config::queue()).unwrap();
    let mut transaction = queue.transaction();
    transaction.append((0..10).map(|_| Record::unkeyed(vec![0; 100_000]))).unwrap();
    transaction.commit().unwrap();
    let start = || store.run_maintenance().map(|()| queue.start_offset()).unwrap();
    assert_eq!(start(), 0);
    let (fast, slow) = (queue.consumer("fast").unwrap(), queue.consumer("slow").unwrap());
    fast.ack(9).unwrap();
    slow.ack(3).unwrap();
    assert_eq!((start(), fast.lag()), (4, 0));
    queue.delete_consumer("slow").unwrap();
    assert_eq!(kind(slow.ack(4)), ErrorKind::Closed);
    eventually(|| queue.start_offset() == 11 && disk_bytes(&store, "queue") < 64 << 10);
    assert_eq!(queue.consumers(), [("fast".to_owned(), 11)]);
}

#[test]
fn a_recreated_log_inherits_no_consumer_and_no_limit() {
    let (_dir, store, _) = open();
    let old = store.log_with("log", Config::queue()).unwrap();
    old.append(numbered(0..3)).unwrap();
    let stale = old.consumer("c").unwrap();
    stale.ack(1).unwrap();
    store.delete_log("log").unwrap();
    assert!(store.existing_log("log").unwrap().is_none());
    let log = store.log("log").unwrap();
    log.append(numbered(0..3)).unwrap();
    let consumer = log.consumer("c").unwrap();
    assert_eq!([kind(stale.ack(2)), kind(old.truncate(1))], [ErrorKind::Closed; 2]);
    assert_eq!(consumer.position(), 0);
    consumer.ack(2).unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(store.existing_log("log").unwrap().unwrap().records(..).count(), 3);
}

#[test]
fn the_state_log_stays_small() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(&dir);
    let log = store.log("log").unwrap();
    log.append(numbered(0..20_000)).unwrap();
    let (idle, busy) = (log.consumer("idle").unwrap(), log.consumer(&"b".repeat(200)).unwrap());
    idle.ack(6).unwrap();
    (0..20_000).for_each(|offset| busy.ack(offset).unwrap());
    store.run_maintenance().unwrap();
    assert!(disk_bytes(&store, STATE) < 2 << 20);
    let expected = log.consumers();
    store.close().unwrap();
    drop((log, idle, busy));
    assert_eq!(Store::open(&dir).unwrap().log("log").unwrap().consumers(), expected);
}

#[test]
fn a_loss_in_the_state_log_stops_consumers_and_deletion_until_it_is_accepted() {
    let corrupt: fn(&Path) = |path| {
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.windows(9).position(|it| it == b"forgotten").unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    let delete: fn(&Path) = |path| fs::remove_file(path).unwrap();
    let empty: fn(&Path) = |path| fs::write(path, "").unwrap();
    for lose in [corrupt, delete, empty, |path| fs::remove_dir_all(path.parent().unwrap()).unwrap()]
    {
        let dir = tempfile::tempdir().unwrap();
        let queue = Store::open(&dir).unwrap().log_with("queue", Config::queue()).unwrap();
        queue.append(numbered(0..5)).unwrap();
        queue.consumer("forgotten").unwrap();
        queue.consumer("fast").unwrap().ack(4).unwrap();
        drop(queue);
        lose(&first_segment(dir.path(), STATE));
        for accepts in [false, true] {
            let store = Store::open(&dir).unwrap();
            let queue = store.log_with("queue", Config::queue()).unwrap();
            store.run_maintenance().unwrap();
            assert_eq!(
                (queue.start_offset(), kind(queue.consumer("new"))),
                (0, ErrorKind::Corrupt)
            );
            assert!(store.health().to_string().contains("accept_lost_state"));
            if accepts {
                store.accept_lost_state().unwrap();
            }
        }
        let store = Store::open(&dir).unwrap();
        store.log("queue").unwrap().consumer("forgotten").unwrap();
        assert!(store.health().is_healthy(), "{}", store.health());
    }
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn every_call_has_an_async_form() {
    let (_dir, store, log) = open();
    let consumer = log.consumer_async("c").await.unwrap();
    let appends = (log.append_at_async(0, numbered(0..4)), log.append_at_async(0, numbered(0..1)));
    let (first, second) = tokio::join!(biased; appends.0, appends.1);
    assert_eq!((first.unwrap(), second.unwrap_err().actual_offset()), (0, Some(4)));
    consumer.ack_async(0).await.unwrap();
    assert_eq!(consumer.stream().next().await.unwrap().unwrap().offset, 1);
    log.truncate_async(3).await.unwrap();
    log.trim_async(1).await.unwrap();
    let write = store.atomic().append(&log, [Record::new("k", "v")]).ack(&consumer, 1);
    assert_eq!(write.commit_async().await.unwrap(), [3]);
    assert_eq!(log.last_async(1).await.unwrap().pop(), log.latest_async("k").await.unwrap());
    assert_eq!((log.verify_async().await.unwrap(), consumer.position()), (vec![], 2));
    consumer.seek_async(1).await.unwrap();
    log.delete_consumer_async("c").await.unwrap();
    log.restart_at_async(9).await.unwrap();
    assert_eq!((log.end_offset(), log.consumers()), (9, vec![]));
}

#[test]
fn an_acknowledgement_of_a_truncated_record_covers_no_new_record() {
    let (_dir, store, log) = open();
    log.append(numbered(0..5)).unwrap();
    let (ahead, behind) = (log.consumer("ahead").unwrap(), log.consumer("behind").unwrap());
    let mut tail = behind.tail();
    assert_eq!((offsets(ahead.records()).len(), offsets(tail.by_ref().take(2)).len()), (5, 2));
    log.truncate(2).unwrap();
    log.append(numbered(2..9)).unwrap();
    assert_eq!((ahead.position(), kind(ahead.ack(4))), (0, ErrorKind::OutOfRange));
    ahead.ack(1).unwrap();
    assert_eq!(offsets(ahead.clone().records().take(2)), [2, 3]);
    assert_eq!(kind(ahead.ack(4)), ErrorKind::OutOfRange);
    let stale = store.atomic().ack(&ahead, 4);
    assert_eq!(offsets(ahead.records().take(3)), [2, 3, 4]);
    assert_eq!(kind(stale.commit()), ErrorKind::OutOfRange);
    ahead.ack(4).unwrap();
    // This tail had not reached the truncated records.
    behind.ack(tail.next().unwrap().unwrap().offset).unwrap();
    assert_eq!(log.consumers(), [("ahead".into(), 5), ("behind".into(), 3)]);
}

/// Release 2 let an application use the name.
#[test]
#[expect(clippy::disallowed_methods, reason = "the test prepares a closed store")]
fn an_applications_log_with_the_name_of_the_state_log_opens_whole() {
    let (dir, store, log) = open();
    log.append(numbered(0..5)).unwrap();
    drop(log);
    store.close().unwrap();
    fs::rename(dir.path().join("log-0"), dir.path().join(format!("{STATE}-0"))).unwrap();
    fs::remove_file(dir.path().join("recovery-point-offset-checkpoint")).unwrap();
    let read_only = Store::open_read_only(&dir).unwrap();
    assert_eq!(read_only.log_names().unwrap(), [STATE]);
    assert_eq!(offsets(read_only.log(STATE).unwrap().records(..)).len(), 5);

    let store = Store::open(&dir).unwrap();
    let (own, other) = (store.log(STATE).unwrap(), store.log("other").unwrap());
    assert_eq!(kind(other.consumer("c")), ErrorKind::InvalidInput);
    own.append(numbered(5..6)).unwrap();
    assert_eq!(offsets(own.records(..)), [0, 1, 2, 3, 4, 5]);
    store.delete_log(STATE).unwrap();
    assert_eq!(other.consumer("c").unwrap().position(), 0);
    assert_eq!(kind(store.log(STATE)), ErrorKind::InvalidInput);
}
