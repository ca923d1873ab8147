//! An explicit range never ends early without an error.

use alluvium_store::log_manager::LeaderRequest;
use alluvium_store::record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord,
};
use alluvium_store::{Log, Record};

use crate::support::open;

/// Writes a record as an append does before its sync.
fn write_unpublished(log: &Log) {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    batch.append(&SimpleRecord::new().value(b"pending")).unwrap();
    let request = LeaderRequest::new(LeaderEpoch::new(0));
    log.raw().append_as_leader(&mut batch.finish().unwrap().to_vec(), request).unwrap();
}

#[test]
fn a_range_joins_the_pending_sync_of_its_records() {
    let (_dir, _store, log) = open();
    write_unpublished(&log);
    assert_eq!((log.records(..).count(), log.readable_end_offset()), (0, 0));
    assert_eq!(log.records(0..log.end_offset()).map(Result::unwrap).count(), 1);
    assert_eq!(log.raw().durable_offset().get(), 1);
    write_unpublished(&log);
    assert!(log.get(1).unwrap().is_some());
    write_unpublished(&log);
    let mut count = 0;
    log.scan(..100, |_| count += 1).unwrap();
    assert_eq!((count, log.readable_end_offset()), (3, 3));
}

#[test]
fn a_polling_consumer_sees_every_record_of_a_concurrent_writer() {
    let (_dir, _store, log) = open();
    std::thread::scope(|scope| {
        scope.spawn(|| (0..200).map(|_| log.append([Record::unkeyed("x")]).unwrap()).max());
        let mut from = 0;
        while from < 200 {
            let end = log.end_offset();
            assert!(log.records(from..end).map(|it| it.unwrap().offset).eq(from..end));
            from = end;
            std::thread::yield_now();
        }
    });
}

#[test]
fn an_open_transaction_ends_a_range_at_the_readable_end_offset() {
    let (_dir, _store, log) = open();
    log.append([Record::unkeyed("before")]).unwrap();
    let mut open = log.transaction();
    open.append([Record::unkeyed("inside")]).unwrap();
    log.append([Record::unkeyed("after")]).unwrap();
    let read = |range| -> Vec<_> {
        log.records(range).map(|it| it.map(|it| it.offset).map_err(|it| it.kind())).collect()
    };
    assert_eq!(read(0..3), [Ok(0)]);
    assert_eq!(read(2..3), []);
    assert_eq!([read(0..1), read(0..u64::MAX), read(3..3)], [vec![Ok(0)], vec![Ok(0)], vec![]]);
    assert_eq!((log.readable_end_offset(), log.end_offset()), (1, 3));
    assert!(log.get(2).unwrap().is_none());
    open.commit().unwrap();
    assert_eq!(read(0..4), [Ok(0), Ok(1), Ok(2)]);
}
