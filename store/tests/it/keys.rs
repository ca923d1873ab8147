//! Reads and conditional appends by key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;
use std::{fs, thread};

use alluvium_store::{Config, ErrorKind, Log, Record, Store, WhenFull};
use tempfile::TempDir;

use crate::support::{
    disk_bytes, first_segment, io_bytes, key_indexes, killed, kind, offsets, open, open_busy,
    small_segments,
};

fn fill(log: &Log, count: u64) {
    for first in (0..count).step_by(10) {
        log.append((first..first + 10).map(|it| Record::new(it.to_string(), [7; 200]))).unwrap();
    }
}

fn segmented() -> (TempDir, Store, Log) {
    let (dir, store, _) = open();
    let log =
        store.log_with("log", Config::new().set("internal.segment.bytes", 128 << 10)).unwrap();
    (dir, store, log)
}

#[test]
fn only_a_log_that_is_read_by_key_has_indexes_and_they_follow_its_segments() {
    let (dir, store, log) = segmented();
    fill(&log, 3000);
    drop((store, log));
    assert!(!testkit::names(dir.path().join("log-0")).iter().any(|it| it.contains("keys")));
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    assert_eq!(log.latest("absent").unwrap(), None);
    let orphan = dir.path().join("log-0").join(alluvium_key_index::file_name(0.into()));
    assert_eq!(key_indexes(dir.path())[0], orphan);
    log.trim(1500).unwrap();
    assert_eq!(key_indexes(dir.path()).len(), log.raw().segment_count() - 1);
    for from in [1499, 3001] {
        assert_eq!(kind(log.key_records_from("2000", from).next().unwrap()), ErrorKind::OutOfRange);
    }
    drop(log);
    fs::write(&orphan, "Kafka has deleted the segment").unwrap();
    Store::open(&dir).unwrap();
    assert!(!orphan.exists());
}

#[test]
fn the_first_lookup_after_a_close_or_a_kill_reads_no_sealed_segment() {
    let (dir, store, log) = segmented();
    log.latest("0").unwrap();
    fill(&log, 5000);
    let copy = killed(&store);
    drop((store, log));
    for dir in [dir, copy] {
        let log = Store::open(&dir).unwrap().log("log").unwrap();
        let read =
            |key| io_bytes("rchar", || assert_eq!(log.latest(key).unwrap().is_some(), key == "0"));
        assert!(read("0") < 128 << 10);
        (0..10).for_each(|_| _ = read("absent"));
        assert!(read("absent") < 500 && read("0") < 5000);
    }
}

#[test]
fn an_index_from_before_a_rewrite_of_equal_size_is_not_used() {
    let (dir, store, log) = open();
    let write = |key| {
        log.truncate(0).unwrap();
        for key in ["first", key, "last"] {
            log.append([Record::new(key, [7; 5000]).timestamp(UNIX_EPOCH)]).unwrap();
        }
        log.raw().roll().unwrap();
        assert_eq!(offsets(log.key_records(key)), [1]);
    };
    write("old");
    let path = &key_indexes(dir.path())[0];
    let stale = fs::read(path).unwrap();
    // Some kernels advance file times only every 10 ms.
    thread::sleep(std::time::Duration::from_millis(20));
    write("new");
    drop((store, log));
    fs::write(path, stale).unwrap();
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    assert_eq!(["new", "old"].map(|it| log.latest(it).unwrap().is_some()), [true, false]);
}

#[test]
fn a_key_is_not_absent_while_records_are_lost_or_corrupt() {
    for is_lost in [false, true] {
        let (dir, store, log) = segmented();
        fill(&log, 3000);
        log.latest("absent").unwrap();
        let second = log.raw().segments()[1].0.get();
        drop((store, log));
        let path = first_segment(dir.path(), "log").with_file_name(format!("{second:020}.log"));
        if is_lost {
            fs::remove_file(path).unwrap();
        } else {
            testkit::flip(&path, 100, 1);
        }
        let log = Store::open(&dir).unwrap().log("log").unwrap();
        for key in ["absent", "0", &second.to_string()].repeat(5) {
            assert_eq!(kind(log.latest(key)), ErrorKind::Corrupt);
            assert_eq!(kind(log.append_if_latest(key, None, [])), ErrorKind::Corrupt);
        }
        assert!(log.latest("2000").unwrap().is_some());
        assert_eq!(kind(log.key_records("2000").next().unwrap()), ErrorKind::Corrupt);
    }
}

#[test]
fn a_condition_conflicts_with_an_open_transaction_and_with_its_own_write() {
    let (_dir, store, log) = open();
    let create = |key| log.append_if_latest(key, None, [Record::new(key, "created")]);
    let mut open = log.transaction();
    open.append([Record::new("a", "undecided")]).unwrap();
    assert_eq!(
        (kind(create("a")), create("b").unwrap(), kind(create("b"))),
        (ErrorKind::Conflict, 1, ErrorKind::Conflict)
    );
    open.abort().unwrap();
    assert_eq!(create("a").unwrap(), 3);
    let twice = (0..2)
        .fold(store.atomic(), |it, _| it.append_if_latest(&log, "c", None, [Record::new("c", "")]));
    assert_eq!((kind(twice.commit()), log.end_offset()), (ErrorKind::InvalidInput, 4));
}

#[test]
fn a_stream_larger_than_its_buffer_is_complete_and_notices_a_truncation() {
    let (_dir, _store, log) = open();
    let append = |count| {
        log.append((0..count).map(|_| Record::new("other", ""))).unwrap();
        log.append([Record::new("key", vec![7; 30_000])]).unwrap()
    };
    let expected: Vec<_> = (0..300).map(append).collect();
    assert_eq!(offsets(log.key_records("key")), expected);
    let mut stream = log.key_records("key");
    log.truncate(expected[299]).unwrap();
    assert_eq!((kind(stream.next().unwrap()), stream.count()), (ErrorKind::OutOfRange, 0));
}

#[test]
fn concurrent_counters_lose_no_increment_during_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let (store, is_done) = (open_busy(&dir), AtomicBool::new(false));
    let log = store.log_with("log", small_segments(Config::compacted())).unwrap();
    let read = |key: &str| {
        log.latest(key)
            .unwrap()
            .map(|it| (it.offset, it.value_str().unwrap().trim().parse::<u32>().unwrap()))
            .unzip()
    };
    let try_increment = |turn: u32| {
        let key = (turn % 3).to_string();
        let (version, count) = read(&key);
        let next = [Record::new(&key, format!("{:900}", count.unwrap_or(0) + 1))];
        let error = match turn % 2 {
            0 => log.append_if_latest(&key, version, next).err(),
            _ => store.atomic().append_if_latest(&log, &key, version, next).commit().err(),
        };
        error.inspect(|it| assert_eq!(it.kind(), ErrorKind::Conflict, "{it}")).is_none()
    };
    log.append([Record::new("fixed", "7")]).unwrap();
    thread::scope(|scope| {
        let writers =
            [(); 6].map(|()| scope.spawn(|| (0..150).for_each(|it| while !try_increment(it) {})));
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(read("fixed").1, Some(7));
            }
        });
        let results = writers.map(thread::ScopedJoinHandle::join);
        is_done.store(true, Ordering::Relaxed);
        assert!(results.iter().all(Result::is_ok));
    });
    assert_eq!(["0", "1", "2"].map(|it| read(it).1), [Some(300); 3]);
}

#[test]
fn indexes_neither_exceed_a_size_cap_nor_displace_records() {
    let (_dir, store, _) = open();
    let [plain, indexed] = ["plain", "log"].map(|name| {
        let config = Config::new().set("internal.segment.bytes", 128 << 10);
        let log = store.log_with(name, config.max_bytes(1 << 20, WhenFull::Fail)).unwrap();
        while log.append((0..200_u8).map(|it| Record::new([it], ""))).is_ok() {
            assert!(name == "plain" || log.latest("absent").unwrap().is_none());
        }
        assert_eq!(offsets(log.key_records([7])).len() as u64, log.end_offset() / 200);
        assert!(disk_bytes(&store, name) <= 1 << 20);
        log.end_offset()
    });
    assert!(indexed > plain * 9 / 10, "{indexed} of {plain}");
}

#[test]
fn a_shortened_active_segment_does_not_revive_an_older_value() {
    for (kept_batches, was_read) in [(0, false), (0, true), (1, false), (1, true)] {
        let (dir, store, log) = open();
        let append = || log.append([Record::new("key", [7; 5000])]).unwrap();
        append();
        let bytes = log.size_bytes();
        log.raw().roll().unwrap();
        assert_eq!([append(), append(), append()], [1, 2, 3]);
        assert!(!was_read || log.key_records("key").count() == log.records(..).count());
        let file =
            fs::File::options().write(true).open(dir.path().join(format!("log-0/{:020}.log", 1)));
        file.unwrap().set_len(kept_batches * bytes).unwrap();
        assert_eq!(kind(log.latest("key")), ErrorKind::Corrupt);
        assert_eq!(kind(log.append_if_latest("key", Some(kept_batches), [])), ErrorKind::Corrupt);
        assert_eq!(kind(log.records(..).collect::<Result<Vec<_>, _>>()), ErrorKind::Corrupt);
        assert!(!store.health().is_healthy());
    }
}

#[test]
fn a_shortened_sealed_segment_does_not_revive_an_older_value() {
    for (config, kept_bytes) in [Config::new(), Config::compacted()]
        .into_iter()
        .flat_map(|config| [0, 5, 30, 60, 61].map(|bytes| (config.clone(), bytes)))
    {
        let (dir, store, _) = open();
        let log = store.log_with("table", config.set("min.compaction.lag.ms", 3_600_000)).unwrap();
        for keys in [["key", "two"], ["one", "key"], ["one", "two"]] {
            for key in keys {
                log.append([Record::new(key, "value")]).unwrap();
            }
            log.raw().roll().unwrap();
        }
        let path = dir.path().join(format!("table-0/{:020}.log", 2));
        let file = fs::File::options().write(true).open(path).unwrap();
        file.set_len(log.size_bytes() / 6 + kept_bytes).unwrap();
        assert_eq!(kind(log.latest("key")), ErrorKind::Corrupt, "{kept_bytes}");
        assert_eq!(kind(log.append_if_latest("key", Some(0), [])), ErrorKind::Corrupt);
        assert_eq!(kind(log.records(..).collect::<Result<Vec<_>, _>>()), ErrorKind::Corrupt);
        log.accept_missing(3..4).unwrap();
        assert_eq!(offsets(log.records(..)), [0, 1, 2, 4, 5]);
        assert_eq!(offsets(log.key_records("key")), [0]);
    }
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn a_task_loads_a_stream() {
    let (_dir, _store, log) = open();
    log.append(["a", "b", "a"].map(|it| Record::new(it, "value"))).unwrap();
    let all = log.key_records_async("a").await.unwrap();
    assert!(all.iter().map(|it| it.offset).eq([0, 2]));
    assert_eq!(log.key_records_from_async("a", 1).await.unwrap(), all[1..]);
    assert_eq!(kind(log.key_records_from_async("a", 4).await), ErrorKind::OutOfRange);
}

#[cfg(feature = "tiered")]
#[test]
fn keys_in_the_bucket_are_found() {
    let [dir, bucket] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store =
        Store::options().tiered_storage(bucket.path().to_str().unwrap()).open(&dir).unwrap();
    let log =
        store.log_with("log", small_segments(Config::new()).local_retention_bytes(1)).unwrap();
    fill(&log, 500);
    store.run_maintenance().unwrap();
    assert!(log.raw().local_log_start_offset().get() > 7);
    let append = |expected| log.append_if_latest("7", expected, [Record::new("7", "next")]);
    assert_eq!(
        (append(None).unwrap_err().actual_offset(), append(Some(7)).unwrap()),
        (Some(7), 500)
    );
    assert_eq!(offsets(log.key_records("7")), [7, 500]);
}
