//! The local deletions and truncations of a tiered log.

use alluvium_log::Log;
use alluvium_record_format::{LeaderEpoch, Offset};

use crate::batches::{NOW, sequenced};
use crate::disk::{Disk, append, bases};
use crate::segment_replacement::three_sealed;

/// Returns a log whose local retention keeps nothing, after the upload of offsets below 7.
fn uploaded() -> (Disk, Log) {
    let keys = [("remote.storage.enable", "true"), ("local.retention.bytes", "0")];
    let disk = Disk::with(|it| it.properties(keys).unwrap());
    let log = three_sealed(&disk);
    assert_eq!(log.tiering().local_retention_end(Offset::new(7)).unwrap(), Offset::new(6));
    assert_eq!(log.tiering().delete_uploaded_segments(Offset::new(7)).unwrap(), 2);
    (disk, log)
}

fn offsets(log: &Log) -> [i64; 3] {
    [log.log_start_offset(), log.local_log_start_offset(), log.log_end_offset()].map(Offset::get)
}

#[test]
fn local_retention_keeps_the_log_start_offset_until_tiering_is_disabled() {
    let (_disk, log) = uploaded();
    assert_eq!((bases(&log), offsets(&log)), (vec![6, 9], [0, 6, 9]));
    log.tiering().disable_tiering().unwrap();
    assert_eq!(
        (log.tiering().delete_uploaded_segments(Offset::new(9)).unwrap(), offsets(&log)),
        (0, [6, 6, 9])
    );
}

#[test]
fn a_truncation_into_the_remote_part_keeps_its_start_and_epochs() {
    let (_disk, log) = uploaded();
    let epoch = log.serving().epoch_for_offset(Offset::new(1));
    log.assign_epoch(LeaderEpoch::new(50), Offset::new(9)).unwrap();
    log.truncate_to(Offset::new(3)).unwrap();
    assert_eq!((offsets(&log), log.latest_epoch()), ([0, 3, 3], Some(epoch.unwrap())));
}

#[test]
fn a_restart_from_remote_adopts_the_epochs_and_producers_of_the_leader() {
    let ((source, leader), (disk, log)) = (Disk::with_log(), uploaded());
    let batch = sequenced(9, 0, &[NOW.get(); 20]);
    append(&leader, &batch);
    let end = leader.roll().unwrap();
    let snapshot = source.file("00000000000000000020.snapshot");
    log.tiering()
        .restart_from_remote(end, Offset::new(0), &leader.leader_epochs(), &snapshot)
        .unwrap();
    drop(log);
    let log = disk.open_unclean();
    assert_eq!((offsets(&log), log.leader_epochs()), ([0, 20, 20], leader.leader_epochs()));
    assert!(append(&log, &batch).is_duplicate);
}
