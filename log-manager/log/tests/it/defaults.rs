//! A log that names no option is safe without replicas.

use std::fs;
use std::os::unix::fs::MetadataExt;

use alluvium_log::{
    AppendError, Copies, Durability, Isolation, LeaderEpoch, Log, LogError, Offset, ReadOptions,
    RecordReader, SimpleRecord,
};
use alluvium_record_format::TxnOutcome;
use alluvium_segment::files;

use crate::batches::{NOW, batch, marker, transactional};
use crate::disk::{Disk, append, append_marker, append_records};

const RECORD: SimpleRecord<'static> = SimpleRecord::new().value(b"placed");

fn offsets(log: &Log, options: ReadOptions) -> Vec<i64> {
    log.reader(options).into_iter().flatten().map(|it| it.offset.get()).collect()
}

#[test]
fn every_append_is_durable_and_visible_unless_the_page_cache_is_named() {
    let disk = Disk::new();
    for end in [2, 4] {
        let log = disk.undeclared().open(disk.dir()).unwrap();
        assert_eq!(log.append_records(&[RECORD]).unwrap().durable_offset.get(), end - 1);
        assert_eq!(append(&log, &batch(&[(None, NOW.get())])).durable_offset.get(), end);
        assert_eq!((log.copies(), log.high_watermark().get()), (Copies::Sole, end));
    }
    let log = disk.undeclared().durability(Durability::PageCache).open(disk.dir()).unwrap();
    assert_eq!(log.append_records(&[RECORD]).unwrap().durable_offset.get(), 4);
}

#[test]
fn a_flipped_bit_costs_only_its_batch() {
    let disk = Disk::new();
    let log = disk.undeclared().open(disk.dir()).unwrap();
    (0..10).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
    drop(log);
    let mut segment = disk.file("00000000000000000000.log");
    let in_third = segment.len() / 10 * 3 - 2;
    segment[in_third] ^= 1;
    disk.put(&[("00000000000000000000.log", &segment)]);

    let log = disk.undeclared().open(disk.dir()).unwrap();
    assert_eq!(offsets(&log, ReadOptions::new().offsets(Offset::new(3)..)).len(), 7);
    assert_eq!(log.append_records(&[RECORD]).unwrap().first_offset, Some(Offset::new(10)));
}

#[test]
fn the_calls_of_a_replication_protocol_refuse_an_only_copy() {
    let disk = Disk::new();
    let log = disk.undeclared().open(disk.dir()).unwrap();
    let (epoch, zero) = (LeaderEpoch::new(0), Offset::new(0));
    let Err(AppendError::Log { source: raft, .. }) = log.append_as_raft_leader(&[], epoch) else {
        panic!("the append is accepted");
    };
    for error in [
        log.update_high_watermark(zero).unwrap_err(),
        log.increment_high_watermark(zero).unwrap_err(),
        log.assign_epoch(epoch, zero).unwrap_err(),
        raft,
    ] {
        assert!(error.to_string().contains("copies(Copies::Replicated)"), "{error}");
    }
}

#[test]
fn an_unmarked_log_keeps_its_high_watermark_until_it_is_declared() {
    let disk = Disk::new();
    let replica = disk.open_unclean();
    append_records(&replica, 3);
    replica.update_high_watermark(Offset::new(1)).unwrap();
    replica.close().unwrap();
    drop(replica);

    for _ in 0..2 {
        let log = disk.undeclared().open(disk.dir()).unwrap();
        assert_eq!(
            (log.copies(), offsets(&log, ReadOptions::new())),
            (Copies::Undeclared, vec![0])
        );
        assert!(matches!(log.append_records(&[RECORD]), Err(AppendError::Replicated { .. })));
        assert!(matches!(log.serving().check_replica(), Err(LogError::NotReplica { .. })));
    }
    let log = disk.undeclared().copies(Copies::Sole).open(disk.dir()).unwrap();
    assert_eq!(offsets(&log, ReadOptions::new()), [0, 1, 2]);
}

#[test]
fn no_file_is_open_to_other_users() {
    let disk = tempfile::tempdir().unwrap();
    let log = Log::options().open(disk.path().join("data/orders-0")).unwrap();
    log.append_records(&[RECORD]).unwrap();
    log.roll().and_then(|_| log.close()).unwrap();
    let dirs = ["data", "data/orders-0"].map(|it| disk.path().join(it));
    for path in testkit::files_below(&dirs[0]).iter().chain(&dirs) {
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o007, 0, "{}", path.display());
    }
}

#[test]
fn a_cleaning_pass_keeps_aborted_records_hidden_and_open_ones_in_place() {
    let disk = Disk::new();
    let log = disk.undeclared().open(disk.dir()).unwrap();
    append_records(&log, 2);
    for sequence in 0..2 {
        append(&log, &transactional(7, sequence));
    }
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap();
    log.roll().unwrap();
    append_records(&log, 1);
    append(&log, &transactional(8, 0));
    log.roll().unwrap();

    log.cleaning().begin().retain_batches(|it| it.header().base_offset().get() == 1).unwrap();
    let log = disk.reopen(log);
    assert_eq!(offsets(&log, ReadOptions::new()), [1, 5]);
    // Offset 3 is its producer's last batch.
    assert_eq!(offsets(&log, ReadOptions::new().isolation(Isolation::LogEnd)), [1, 3, 5, 6]);
}

#[test]
fn a_directory_reader_hides_what_a_closed_replica_has_not_committed() {
    let disk = Disk::new();
    let replica = disk.open_unclean();
    append_records(&replica, 3);
    replica.update_high_watermark(Offset::new(1)).unwrap();
    replica.close().unwrap();
    let count = |options| RecordReader::open(disk.dir(), options).unwrap().into_iter().count();
    assert_eq!(count(ReadOptions::new()), 1);
    assert_eq!(count(ReadOptions::new().isolation(Isolation::LogEnd)), 3);
}

#[test]
fn a_log_that_contradicts_its_log_directory_is_not_created() {
    for (name, copies, reason) in [
        (files::ONLY_COPY, Copies::Replicated, "holds only copies"),
        (files::BOOTSTRAP, Copies::Sole, "would discard"),
    ] {
        let disk = tempfile::tempdir().unwrap();
        fs::write(disk.path().join(name), "").unwrap();
        let error = Log::options().copies(copies).open(disk.path().join("new-0")).unwrap_err();
        assert!(format!("{error:?}").contains(reason), "{error:?}");
        assert!(!disk.path().join("new-0").exists());
    }
}
