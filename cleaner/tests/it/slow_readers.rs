//! A reader that has seen a value gets its tombstone or an error.

use std::sync::Arc;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_log_manager::{
    Log, LogConfig, Offset, ReadError, ReadOptions, RecordReader, SimpleRecord,
};

fn offsets(log: &Log, options: ReadOptions) -> Result<Vec<i64>, ReadError> {
    log.reader(options).into_iter().map(|it| Ok(it?.offset.get())).collect()
}

fn is_refused(reader: RecordReader) -> bool {
    match reader.into_iter().find_map(Result::err) {
        Some(ReadError::MissedDeletes { .. }) => true,
        other => other.is_some_and(|error| panic!("{error}")),
    }
}

#[test]
fn only_a_reader_that_may_have_seen_the_value_is_refused() {
    let (dir, clock) =
        (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(SystemClock.now())));
    let config = LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap();
    let options = || Log::options().config(config.clone()).clock(clock.clone());
    let log = options().open(dir.path().join("users-0")).unwrap();
    let row = |key: &'static [u8]| SimpleRecord::new().key(key).value(b"active");
    log.append_records(&[row(b"ada")]).unwrap();
    let mut tail = log.tail_from_start();
    tail.next().unwrap().unwrap();
    let from = |offset| ReadOptions::new().offsets(Offset::new(offset)..);
    let path = log.dir().path();
    let mut of_dir = RecordReader::open(&path, ReadOptions::new()).unwrap();
    of_dir.next_batch().unwrap().unwrap();
    for record in [row(b"bob"), SimpleRecord::new().key(b"ada"), row(b"eve")] {
        log.append_records(&[record]).unwrap();
    }
    log.roll().unwrap();
    for _ in 0..2 {
        clean_log(&log).unwrap();
        clock.advance_ms(25 * 3_600_000);
    }
    assert!(matches!(tail.next(), Some(Err(ReadError::MissedDeletes { .. }))));
    assert!(is_refused(of_dir));
    assert!(is_refused(RecordReader::open(&path, from(1)).unwrap()));
    assert!(!is_refused(RecordReader::open(&path, ReadOptions::new()).unwrap()));
    drop(tail);
    log.close().unwrap();
    drop(log);

    let log = options().open(dir.path().join("users-0")).unwrap();
    assert!(matches!(offsets(&log, from(1)), Err(ReadError::MissedDeletes { .. })));
    assert_eq!(offsets(&log, from(1).skip_deletes(true)).unwrap(), [1, 3]);
    assert_eq!(offsets(&log, from(3)).unwrap(), [3]);
    // A new reader of the whole table can take it in pages.
    let first = log.reader(ReadOptions::new()).into_iter().next().unwrap().unwrap();
    assert_eq!(offsets(&log, from(first.offset.get() + 1)).unwrap(), [3]);
}
