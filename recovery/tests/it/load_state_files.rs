//! State files and header fields outside the CRC that contradict the rest of the log.

use alluvium_record_format::{Offset, TxnOutcome};
use alluvium_recovery::{Warning, encode_snapshot};
use alluvium_sparse_index::AbortedTxn;
use testkit::at_offset;
use testkit::three_batches;

use crate::batches::{TestBatch, marker};
use crate::directory::Disk;
use crate::logs::{clean, epochs, flip, l3, snapshots, unclean};

const CHECKPOINT: &str = "leader-epoch-checkpoint";

/// Writes two segments of three single-record batches with these leader epochs.
fn with_epochs(epochs: [i32; 6], checkpoint: &str) -> Disk {
    let batch = |(offset, epoch)| TestBatch { epoch, ..TestBatch::new(offset, 1) }.bytes();
    let batches: Vec<_> = (0..).zip(epochs).map(batch).collect();
    let disk = Disk::with_segment(&batches[..3].concat());
    disk.segment_with_indexes(3, &batches[3..].concat());
    disk.write(CHECKPOINT, checkpoint.as_bytes());
    disk
}

#[test]
fn a_flipped_leader_epoch_is_reported_and_not_cached() {
    for at in 0..6 {
        for wrong in [1, 5 + (1 << 20)] {
            let mut stored = [5; 6];
            stored[at] = wrong;
            let log = with_epochs(stored, "0\n1\n5 0\n").load(&unclean());
            assert_eq!((epochs(&log), log.log_end_offset.get()), (vec![(5, 0)], 6), "{stored:?}");
            let [Warning::LeaderEpochMismatch { epoch, .. }] = log.report.warnings[..] else {
                panic!("{stored:?}: {:?}", log.report.warnings);
            };
            assert_eq!(epoch.get(), wrong);
        }
    }
}

#[test]
fn a_lost_or_wrong_epoch_checkpoint_is_rebuilt() {
    for text in ["", "0\n0\n", "0\n1\n9 0\n", "0\n2\n1 0\n66 4\n", "0\n2\n1 0\n2 1\n"] {
        for config in [clean(6), unclean().recovery_point(Offset::new(3))] {
            let log = with_epochs([1, 1, 1, 1, 2, 2], text).load(&config);
            assert_eq!(epochs(&log), [(1, 0), (2, 4)], "{text:?}");
            assert!(log.epochs.is_dirty());
            assert_eq!(log.report.warnings, [Warning::EpochCheckpointRebuilt]);
        }
    }
}

#[test]
fn a_flipped_base_offset_of_the_last_batch_is_quarantined_or_reported() {
    for byte in [1, 6] {
        let corrupt = flip(three_batches(), 236 + byte, 1);
        let disk = Disk::with_segment(&corrupt);
        disk.write("00000000000000000009.snapshot", &encode_snapshot([]));
        assert_eq!(disk.load(&clean(9)).log_end_offset.get(), 6);
        assert_eq!(disk.quarantined(), [&corrupt[236..]]);

        let disk = Disk::with_segment(&corrupt);
        let warnings = disk.load(&unclean()).report.warnings;
        assert!(matches!(warnings[..], [Warning::OffsetGap { .. }]), "{warnings:?}");
    }
}

#[test]
fn a_flipped_base_offset_in_a_flushed_segment_does_not_move_the_log_end() {
    for at in [6, 118 + 6, 236 + 6] {
        let disk = Disk::with_segment(&flip(three_batches(), at, 1));
        disk.segment_with_indexes(9, &at_offset(l3(2), 9));
        let log = disk.load(&clean(12));
        assert_eq!(log.log_end_offset.get(), 12);
        assert!(matches!(log.report.warnings[0], Warning::DamageKept { .. }));
    }
}

#[test]
fn wrong_checkpoints_and_partition_metadata_are_reported() {
    let disk = with_epochs([0; 6], "0\n1\n0 0\n");
    disk.write("partition.metadata", b"");
    let log = disk.load(&unclean().recovery_point(Offset::MAX));
    assert_eq!((log.recovery_point.get(), log.log_end_offset.get()), (6, 6));
    assert!(matches!(
        log.report.warnings[..],
        [Warning::PartitionMetadataCorrupt(_), Warning::RecoveryPointPastEnd { .. }]
    ));
    let log = disk.load(&clean(6).log_start_offset(Offset::MAX));
    assert!(matches!(log.report.warnings[1], Warning::LogStartPastEnd { .. }));
    assert_eq!(disk.quarantined().len(), 2);
}

#[test]
fn a_snapshot_that_describes_later_offsets_is_rebuilt() {
    let other = Disk::new();
    other.segment(50, &TestBatch::new(50, 1).producer(9, 0, 0).transactional().bytes());
    let foreign = encode_snapshot(other.load(&unclean()).producers.producers());
    let disk = with_epochs([0; 6], "0\n1\n0 0\n");
    disk.write("00000000000000000006.snapshot", &foreign);
    assert_eq!(disk.load(&clean(6)).producers.producers().len(), 0);
}

#[test]
fn derived_files_that_are_dangling_symlinks_are_rebuilt() {
    let disk = Disk::without_indexes(&three_batches());
    let names = ["0.index", "0.timeindex", "9.snapshot"].map(|end| format!("{:019}{end}", 0));
    for name in &names {
        std::os::unix::fs::symlink("missing/file", disk.path().join(name)).unwrap();
    }
    disk.load(&clean(9));
    assert!(names.iter().all(|name| disk.has(name)));
}

#[test]
fn a_tiered_log_keeps_its_start_offset_and_remote_epochs() {
    for checkpoint in ["0\n2\n0 0\n1 6\n", "0\n2\n0 0\n7 6\n"] {
        for config in [clean(12), unclean()] {
            let disk = Disk::new();
            disk.segment_with_indexes(6, &[l3(2), at_offset(l3(2), 9)].concat());
            disk.write("00000000000000000006.snapshot", &encode_snapshot([]));
            disk.write(CHECKPOINT, checkpoint.as_bytes());
            let log = disk.load(&config.tiered(true).log_start_offset(Offset::new(2)));
            assert_eq!((log.log_start_offset.get(), epochs(&log)), (2, vec![(0, 2), (1, 6)]));
            assert_eq!(snapshots(&log), [6, 12]);
        }
    }
}

#[test]
fn a_transaction_index_is_rebuilt_across_segments() {
    const INDEX: &str = "00000000000000000001.txnindex";
    let entry = |id| {
        let id = alluvium_record_format::ProducerId::new(id);
        AbortedTxn::new(id, Offset::new(0), Offset::new(1), Offset::new(2)).to_bytes()
    };
    let abort = marker(1, (7, 0), TxnOutcome::Abort, 0);
    let disk = Disk::with_segment(&TestBatch::new(0, 1).producer(7, 0, 0).transactional().bytes());
    disk.segment_with_indexes(1, &abort);
    disk.segment_with_indexes(2, &TestBatch::new(2, 1).bytes());
    let check = |rebuild, case| {
        assert_eq!(disk.load(&clean(3).rebuild_indexes(rebuild)).log_end_offset.get(), 3);
        assert_eq!(disk.files()[INDEX], entry(7), "{case}");
    };
    check(true, "missing");
    disk.write(&format!("{INDEX}.swap"), b"");
    check(false, "stray swap");
    disk.write(INDEX, &entry(8));
    disk.write("00000000000000000001.snapshot", &encode_snapshot([]));
    check(true, "wrong, and so is the snapshot");
    disk.segment(1, &flip(abort, 70, 1));
    check(true, "the marker is corrupt");
}

#[test]
fn an_epoch_checkpoint_that_omits_epochs_is_kept_and_reported() {
    for config in [clean(6), unclean()] {
        let log = with_epochs([0, 1, 1, 2, 2, 2], "0\n2\n0 0\n2 5\n").load(&config);
        assert_eq!(epochs(&log), [(0, 0), (2, 5)]);
        assert_eq!(log.report.warnings, [Warning::EpochCheckpointMismatch(Offset::new(1))]);
    }
}
