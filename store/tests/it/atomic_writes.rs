//! Conditional appends, and atomic writes across logs and consumer positions.

use std::fs::{self, OpenOptions};
use std::thread;

use alluvium_store::{ErrorKind, Record, Store};

use crate::support::{edit, first_segment, killed, kind, numbered, open, values};

#[test]
fn one_of_several_conditional_appends_wins_each_offset() {
    let (_dir, _store, log) = open();
    let write = || {
        let mut end = 0;
        while end < 200 {
            end = match log.append_at(end, numbered(end..end + 1)) {
                Ok(offset) => offset + 1,
                Err(conflict) => conflict.actual_offset().unwrap(),
            };
        }
    };
    thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(write))));
    assert_eq!(values(&log), (0..200).map(|it| it.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_refused_part_undoes_the_whole_write() {
    let ((_dir, store, log), (_other_dir, _other_store, foreign)) = (open(), open());
    let output = store.log("output").unwrap();
    log.append(numbered(0..2)).unwrap();
    let consumer = log.consumer("c").unwrap();
    consumer.ack(0).unwrap();
    let write = || store.atomic().append(&output, numbered(0..1));
    let refused = [
        write().ack(&consumer, 0),
        write().append_at(&log, 1, numbered(0..1)),
        write().ack(&consumer, 1).append_at(&output, 0, numbered(0..1)),
        write().append(&foreign, numbered(0..1)),
        write().ack(&consumer, 1).append(&log, [Record::unkeyed(vec![0; 17 << 20])]),
    ];
    let (conflict, invalid) = (ErrorKind::Conflict, ErrorKind::InvalidInput);
    assert_eq!(
        refused.map(|it| kind(it.commit())),
        [conflict, conflict, conflict, invalid, invalid]
    );
    assert_eq!((values(&output).len(), values(&log).len(), consumer.position()), (0, 2, 1));
    assert_eq!((output.end_offset(), log.end_offset()), (0, 2));
}

#[test]
fn racing_projections_apply_each_record_once() {
    let (_dir, store, log) = open();
    let output = store.log("output").unwrap();
    log.append(numbered(0..50)).unwrap();
    let project = || {
        let consumer = log.consumer("c").unwrap();
        while let Some(Ok(record)) = consumer.records().next() {
            let write = store.atomic().append(&output, numbered(record.offset..record.offset + 1));
            let error = write.ack(&consumer, record.offset).commit().err();
            assert!(error.is_none_or(|it| it.actual_offset() > Some(record.offset)));
        }
    };
    thread::scope(|scope| (0..3).for_each(|_| drop(scope.spawn(project))));
    assert_eq!(values(&output), values(&log));
}

#[test]
fn recovery_commits_a_decided_write_and_no_later_transaction() {
    const MARKER_BYTES: u64 = 78;
    let (_dir, store, log) = open();
    let output = store.log("output").unwrap();
    store.atomic().append(&log, numbered(0..1)).append(&output, numbered(0..1)).commit().unwrap();
    let mut later = log.transaction();
    later.append(numbered(1..2)).unwrap();
    let copy = killed(&store);
    for name in ["alluvium-journal-0", "alluvium-journal-1"] {
        fs::remove_file(copy.path().join(name)).unwrap();
    }
    let file = OpenOptions::new().write(true).open(first_segment(copy.path(), "output")).unwrap();
    file.set_len(file.metadata().unwrap().len() - MARKER_BYTES).unwrap();
    // A background flush can have recorded that the marker was durable.
    drop(fs::remove_file(copy.path().join("output-0/alluvium-durable-offset")));
    assert_eq!(kind(Store::open_read_only(&copy).unwrap().log("output")), ErrorKind::Corrupt);
    let store = Store::open(&copy).unwrap();
    for name in ["log", "output"] {
        assert_eq!(values(&store.log(name).unwrap()), ["0"]);
    }
}

#[test]
fn a_buffered_store_syncs_all_of_an_acknowledged_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = crate::support::open_busy(&dir);
    let log = store.log("log").unwrap();
    log.append_deferred(numbered(0..1)).unwrap().wait().unwrap();
    let later = log.append_deferred(numbered(1..2)).unwrap();
    store.atomic().ack(&log.consumer("c").unwrap(), 0).commit().unwrap();
    assert!(later.is_durable());
}

#[test]
fn a_tentative_decision_counts_only_with_all_its_batches() {
    for kept in [0, 1] {
        let (_dir, store, log) = open();
        let (one, two) = (store.log("one").unwrap(), store.log("two").unwrap());
        log.append(numbered(0..1)).unwrap();
        let write = store.atomic().append(&one, numbered(0..1)).append(&two, numbered(0..1));
        write.ack(&log.consumer("c").unwrap(), 0).commit().unwrap();
        let copy = killed(&store);
        for name in ["alluvium-journal-0", "alluvium-journal-1"] {
            fs::remove_file(copy.path().join(name)).unwrap();
        }
        // The state log keeps the new consumer and the tentative entries.
        for (name, batches) in [("one", 1), ("two", kept), ("__alluvium_state", 2)] {
            let segment = first_segment(copy.path(), name);
            edit(&segment, |bytes| {
                let length =
                    |at: usize| u32::from_be_bytes(bytes[at + 8..][..4].try_into().unwrap());
                let end = (0..batches).fold(0, |at, _| at + 12 + length(at) as usize);
                bytes.truncate(end);
            });
            drop(fs::remove_file(segment.with_file_name("alluvium-durable-offset")));
        }
        let store = Store::open(&copy).unwrap();
        assert_eq!(["one", "two"].map(|it| values(&store.log(it).unwrap()).len()), [kept; 2]);
        assert_eq!(store.log("log").unwrap().consumers(), [("c".to_owned(), kept as u64)]);
    }
}
