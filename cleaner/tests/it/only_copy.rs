//! Compaction hides neither a truncation, a move nor a lost config.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use alluvium_cleaner::{CleanOptions, clean, clean_log};
use alluvium_log_manager::{
    Copies, Isolation, Log, LogConfig, LogError, ReadError, ReadOptions, SimpleRecord,
};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_recovery::{LoadConfig, load};
use alluvium_segment::{DirLock, FilePool, PartitionDir, files};

use crate::broker::Broker;
use crate::log_moves::{deleted_key, move_away};

fn open(dir: &Path, copies: Copies) -> Log {
    let config = LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap();
    Log::options().config(config).copies(copies).open(dir).unwrap()
}

/// Appends one old record for each key.
fn append(log: &Log, keys: &str) {
    for key in keys.as_bytes().chunks(1) {
        let record = SimpleRecord::new().key(key).value(b"1").timestamp(Timestamp::new(1000));
        log.append_records(&[record]).unwrap();
    }
}

#[test]
fn a_paused_reader_fails_exactly_if_a_record_that_it_has_read_was_truncated() {
    // The new records remove the last batch that was read, or all from there on.
    for (truncated_to, keys) in [(2, "xyy"), (3, "yy"), (0, "yyyyy"), (4, "dd"), (5, "d")] {
        let root = tempfile::tempdir().unwrap();
        let log = open(&root.path().join("stock"), Copies::Sole);
        append(&log, "abcd");
        let (mut tail, mut reader) = (
            log.tail(0.into()),
            log.reader(ReadOptions::new().isolation(Isolation::LogEnd)).into_iter(),
        );
        assert_eq!((tail.by_ref().take(4).count(), reader.by_ref().count()), (4, 4));
        append(&log, "ef");
        log.truncate_to(truncated_to.into()).unwrap();
        append(&log, keys);
        // A later, higher truncation must not replace the first.
        append(&log, "z");
        log.truncate_to((log.log_end_offset().get() - 1).into()).unwrap();
        log.roll().unwrap();
        clean_log(&log).unwrap();
        for next in [tail.next(), reader.next()].map(Option::unwrap) {
            let is_truncated = matches!(next, Err(ReadError::Truncated { .. }));
            assert!(if truncated_to < 4 { is_truncated } else { next.is_ok() }, "{keys}: {next:?}");
        }
    }
}

#[test]
fn a_reader_continues_if_a_follower_fetches_the_truncated_batches_again() {
    let root = tempfile::tempdir().unwrap();
    let (log, mut bytes) = (open(&root.path().join("stock"), Copies::Sole), Vec::new());
    append(&log, "abcd");
    log.read_range(..).unwrap()[0].read_to(&mut bytes).unwrap();
    let mut reader = log.reader(ReadOptions::new().isolation(Isolation::LogEnd)).into_iter();
    assert_eq!(reader.by_ref().count(), 4);
    log.truncate_to(0.into()).unwrap();
    log.append_as_follower(&bytes, LeaderEpoch::new(0)).unwrap();
    assert!(reader.next().is_none());
    append(&log, "d");
    log.roll().unwrap();
    clean_log(&log).unwrap();
    assert_eq!(reader.next().unwrap().unwrap().offset.get(), 4);
}

#[test]
fn a_tail_fails_when_its_log_moves_to_another_disk() {
    let broker = Broker::new(2);
    let log = deleted_key(&broker);
    let mut tail = log.tail(log.log_end_offset());
    move_away(&broker.logs, &log);
    assert!(matches!(tail.next(), Some(Err(ReadError::Log(LogError::Closed { .. })))));
}

#[test]
fn retention_keeps_a_compacted_log_that_has_lost_its_config() {
    for (copies, is_offline, keys) in [
        (Copies::Sole, false, "abab"),
        (Copies::Sole, true, "abab"),
        (Copies::Replicated, false, "abab"),
        (Copies::Replicated, true, "abab"),
        (Copies::Replicated, true, "ab"),
    ] {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("stock-0");
        let log = open(&dir, Copies::Sole);
        append(&log, keys);
        log.roll().unwrap();
        log.close().unwrap();
        drop(log);
        if copies == Copies::Replicated {
            fs::remove_file(dir.join(files::FIRST_SEGMENT)).unwrap();
        }
        let log = open(&dir, copies);
        if !is_offline {
            clean_log(&log).unwrap();
        }
        log.close().unwrap();
        drop(log);
        if is_offline {
            let lock = DirLock::acquire(root.path()).unwrap();
            let partition = PartitionDir::open(&dir, &lock, &FilePool::for_this_process()).unwrap();
            let now = Timestamp::new(2000);
            let loaded =
                load(&partition, &LoadConfig::new(now), &mut |_| ControlFlow::Continue(()));
            let segments = loaded.unwrap().segments;
            let end = segments.last().unwrap().base_offset();
            clean(&segments, &CleanOptions::new(0.into(), end, now).high_watermark(end)).unwrap();
        }
        fs::remove_file(dir.join(files::STORED_CONFIG)).unwrap();
        let log = Log::options().open(&dir).unwrap();
        log.delete_old_segments().unwrap();
        let kept = log
            .reader(ReadOptions::new().isolation(Isolation::LogEnd))
            .into_iter()
            .map(Result::unwrap)
            .count();
        assert_eq!(kept, 2, "{copies:?}, {is_offline}, {keys}");
    }
}

#[test]
fn the_cleaned_batches_that_a_log_has_copied_do_not_hide_its_lost_segment() {
    let root = tempfile::tempdir().unwrap();
    let source = open(&root.path().join("source"), Copies::Sole);
    for key in [b"a", b"b", b"c"] {
        source.append_records(&[SimpleRecord::new().key(key).value(b"1"); 2]).unwrap();
    }
    source.roll().unwrap();
    clean_log(&source).unwrap();
    let dir = root.path().join("copy");
    let copy = open(&dir, Copies::Sole);
    for base in [0, 2, 4] {
        let mut bytes = Vec::new();
        source.read_range(Offset::new(base)..=Offset::new(base)).unwrap()[0]
            .read_to(&mut bytes)
            .unwrap();
        copy.append_as_follower(&bytes, LeaderEpoch::new(0)).unwrap();
        copy.roll().unwrap();
    }
    copy.close().unwrap();
    drop(copy);
    fs::remove_file(dir.join("00000000000000000002.log")).unwrap();
    let missing = open(&dir, Copies::Sole).missing_offsets().unwrap();
    assert_eq!(missing[0].offsets, Offset::new(2)..Offset::new(4));
}
