//! `append_records` avoids the mistakes that a broker's append allows.

use std::io::ErrorKind;
use std::sync::{Arc, Barrier};
use std::thread;

use alluvium_log::{
    AppendError, Copies, Durability, Header, Isolation, Log, LogError, OwnedRecord, ReadOptions,
    SimpleRecord,
};
use alluvium_record_format::Codec;
use alluvium_segment::{IoCall, files};

use crate::batches::NOW;
use crate::disk::{Disk, is_about};

pub(crate) const RECORD: SimpleRecord<'_> = SimpleRecord::new().key(b"key").value(b"value");

pub(crate) fn open(disk: &Disk) -> Log {
    disk.options().copies(Copies::Sole).durability(Durability::PageCache).open(disk.dir()).unwrap()
}

/// Opens a log that has `count` sealed segments of two single-record batches each.
pub(crate) fn open_with_segments(disk: &Disk, count: usize) -> Log {
    let log = open(disk);
    for _ in 0..count {
        log.append_records(&[RECORD]).and_then(|_| log.append_records(&[RECORD])).unwrap();
        log.roll().unwrap();
    }
    log
}

/// Leaves a closed log whose two segments have two batches each. Returns the size of a batch.
pub(crate) fn close_with_two_segments(disk: &Disk) -> u64 {
    let log = open_with_segments(disk, 1);
    (0..2).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
    let batch_bytes = log.size_bytes() / 4;
    log.close().unwrap();
    batch_bytes
}

pub(crate) fn open_synced(disk: &Disk) -> Log {
    let options = disk.options().copies(Copies::Sole).durability(Durability::GroupCommit);
    options.open(disk.dir()).unwrap()
}

pub(crate) fn consumed(log: &Log) -> Vec<OwnedRecord> {
    let reader = log.reader(ReadOptions::new().isolation(Isolation::TxnCommitted));
    reader.into_iter().map(Result::unwrap).collect()
}

pub(crate) fn is_log_sync(call: &IoCall<'_>) -> bool {
    matches!(call, IoCall::Sync { .. }) && is_about(call, "log")
}

#[test]
fn consumers_see_each_record_once_with_a_timestamp() {
    let disk =
        Disk::with(|it| it.compression_type(alluvium_node::CompressionType::Codec(Codec::Lz4)));
    let (log, headers) = (open(&disk), [Header::new(b"trace", None)]);
    log.append_records(&[RECORD.timestamp((-1).into())]).unwrap();
    let appended = log.append_records(&[RECORD.timestamp(5.into()), RECORD.headers(&headers)]);
    let appended = appended.unwrap();
    assert_eq!((appended.first_offset, appended.last_offset), (Some(1.into()), Some(2.into())));
    assert_eq!(log.append_records(&[]).unwrap().last_offset, None);

    let seen: Vec<_> = consumed(&log).iter().map(|it| (it.timestamp, it.headers.len())).collect();
    assert_eq!(seen, [(Some(NOW), 0), (Some(5.into()), 0), (Some(NOW), 1)]);
}

#[test]
fn an_append_continues_the_latest_epoch_while_epochs_are_assigned() {
    let disk = Disk::new();
    let log = open(&disk);
    thread::scope(|scope| {
        scope.spawn(|| (0..2000).for_each(|_| _ = log.append_records(&[RECORD]).unwrap()));
        for epoch in 1..=2000 {
            log.append_as_leader(
                &mut crate::batches::batch(&[(None, NOW.get())]),
                alluvium_log::LeaderRequest::new(epoch.into()),
            )
            .unwrap();
            assert_eq!(log.latest_epoch(), Some(epoch.into()));
        }
    });
    log.append_records(&[RECORD]).unwrap();
    let epochs: Vec<_> = consumed(&log).iter().map(|it| it.batch.leader_epoch).collect();
    assert!(epochs.is_sorted() && epochs.last() == Some(&Some(2000.into())), "{epochs:?}");
}

#[test]
fn a_refused_append_names_the_remedy_and_writes_nothing() {
    let disk = Disk::new();
    let log = disk.open_unclean();
    let error = log.append_records(&[RECORD]).unwrap_err();
    assert_eq!(format!("{error} {error:?}").matches("Copies::Sole").count(), 2, "{error}");
    drop(log);

    let log = open(&disk);
    let negative = log.append_records(&[RECORD, RECORD.timestamp((-5).into())]);
    assert!(matches!(negative, Err(AppendError::Build { .. })));
    let large = log.append_records(&[RECORD.value(&vec![0; 2 << 20])]);
    let large = large.unwrap_err();
    assert!(matches!(large, AppendError::Refused { .. }));
    assert!(large.to_string().contains("max.message.bytes is 1048588"), "{large}");
    assert_eq!(alluvium_node::with_causes(&large), large.to_string());
    drop(log);

    std::fs::write(disk.dir().with_file_name(files::RESERVE), "").unwrap();
    let log = open(&disk);
    assert!(matches!(log.append_records(&[RECORD]), Err(AppendError::StoreOwned { .. })));
    assert_eq!(log.log_end_offset().get(), 0);
}

#[test]
fn a_synced_append_is_visible_only_after_its_sync() {
    for uses_flush_messages in [false, true] {
        let disk = Disk::with(|it| if uses_flush_messages { it.flush_messages(1) } else { it });
        let log = if uses_flush_messages { open(&disk) } else { open_synced(&disk) };
        // The handle's mode is for a broker's appends.
        let appended = log.serving().deferring_syncs().append_records(&[RECORD]).unwrap();
        assert_eq!((appended.durable_offset.get(), log.high_watermark().get()), (1, 1));

        disk.faults.fail_all(ErrorKind::Other, is_log_sync);
        log.append_records(&[RECORD]).unwrap_err();
        assert_eq!((log.log_end_offset().get(), log.high_watermark().get()), (2, 1));
    }
}

#[test]
fn consumers_see_the_synced_records_after_a_crash() {
    let disk = Disk::new();
    let log = open_synced(&disk);
    (0..10).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
    let crashed = tempfile::tempdir().unwrap();
    testkit::copy_dir(&disk.dir(), &crashed.path().join("orders-0"), |_| true);
    assert_eq!(consumed(&Log::options().open(crashed.path().join("orders-0")).unwrap()).len(), 10);
}

/// Opens a log with one record. Its next sync meets the caller at the barrier twice.
fn open_with_slow_sync(disk: &Disk) -> (Log, Arc<Barrier>) {
    let (log, barrier) = (open_synced(disk), Arc::new(Barrier::new(2)));
    log.append_records(&[RECORD]).unwrap();
    let (in_sync, once) = (Arc::clone(&barrier), std::sync::Once::new());
    disk.faults.watch(move |call| {
        if is_log_sync(call) {
            once.call_once(|| (0..2).for_each(|_| _ = in_sync.wait()));
        }
    });
    (log, barrier)
}

#[test]
fn an_append_is_not_acknowledged_once_a_move_has_copied_the_high_watermark() {
    let disk = Disk::new();
    let (log, barrier) = open_with_slow_sync(&disk);
    thread::scope(|scope| {
        let append = scope.spawn(|| log.append_records(&[RECORD]));
        barrier.wait();
        let _frozen = log.hosting().freeze();
        barrier.wait();
        append.join().unwrap().unwrap_err();
    });
    assert_eq!(log.high_watermark().get(), 1);
}

#[test]
fn a_close_waits_for_an_append_that_has_written() {
    let disk = Disk::new();
    let (log, barrier) = open_with_slow_sync(&disk);
    thread::scope(|scope| {
        let append = scope.spawn(|| log.append_records(&[RECORD]));
        barrier.wait();
        let (close, tail) =
            (scope.spawn(|| log.close()), scope.spawn(|| log.tail(0.into()).count()));
        testkit::eventually(|| log.hosting().check_open().is_err());
        barrier.wait();
        assert_eq!(append.join().unwrap().unwrap().last_offset, Some(1.into()));
        assert_eq!(
            (close.join().unwrap().unwrap().high_watermark.get(), tail.join().unwrap()),
            (2, 2)
        );
    });
    let late = log.append_records(&[RECORD]);
    assert!(matches!(late, Err(AppendError::Log { source: LogError::Closed { .. }, .. })));
}

#[test]
fn a_reopen_tells_the_caller_to_drop_the_handles() {
    let disk = tempfile::tempdir().unwrap();
    let open = || Log::options().open(disk.path().join("orders-0"));
    let log = open().unwrap();
    log.close().unwrap();
    let error = open().unwrap_err().to_string();
    assert!(error.contains("this process; drop every handle"), "{error}");
    drop(log);
    open().unwrap();
}
