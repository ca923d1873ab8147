//! Replicas that share a bucket and a catalog.

use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Offset, TxnOutcome};
use alluvium_tiered::{Catalog, RemoteSegment, SegmentState, TieredError, TieredLog};

use crate::fixture::Fixture;

fn replica_of(leader: &Fixture) -> Fixture {
    let mut it = Fixture::open(tempfile::tempdir().unwrap(), Arc::clone(&leader.remote));
    let (partition, catalog) = (leader.catalog.partition().clone(), Arc::clone(&leader.catalog));
    it.tiered = TieredLog::new(it.log.clone(), it.bucket.clone(), partition, catalog, 2);
    it
}

fn elect(it: &Fixture, epoch: i32) {
    it.log.assign_epoch(LeaderEpoch::new(epoch), it.log.log_end_offset()).unwrap();
}

#[test]
fn a_new_replica_gets_epochs_and_open_transactions_from_the_bucket() {
    let leader = Fixture::remote(1);
    elect(&leader, 3);
    leader.begin(7);
    leader.seal(1);
    leader.end(7, TxnOutcome::Abort);
    let new = replica_of(&leader);
    let build = || new.tiered.build_replica(Offset::new(15), LeaderEpoch::new(3), Offset::new(0));
    assert!(matches!(build(), Err(TieredError::NotReady)));
    leader.run();
    assert_eq!(build().unwrap().get(), 22);
    new.assert_committed(0..10);

    std::fs::copy(leader.local.path().join("catalog"), new.local.path().join("catalog")).unwrap();
    let new = new.reopen();
    assert_eq!(new.log.leader_epochs(), leader.log.leader_epochs());
    new.assert_committed(0..10);
    new.end(7, TxnOutcome::Abort);
    new.assert_committed((0..10).chain(12..22));
}

#[test]
fn an_unclean_leader_ignores_the_abandoned_epoch() {
    let old = Fixture::remote(3);
    let new = replica_of(&old);
    new.append(6, 1500);
    new.log.roll().unwrap();
    new.append(1, 1500);
    elect(&new, 1);
    new.append(2, 1);
    new.log.roll().unwrap();
    assert_eq!(new.tiered.apply_local_retention().unwrap(), 1);
    new.run();
    let ends: Vec<_> =
        new.tiered.lineage().unwrap().spans().iter().map(|it| it.end.get()).collect();
    assert_eq!(ends, [10, 14, 18]);
    let records = new
        .tiered
        .reader(
            alluvium_log_manager::ReadOptions::new()
                .isolation(alluvium_log_manager::Isolation::LogEnd),
        )
        .into_iter();
    let sizes: Vec<_> = records.map(|it| it.unwrap().value.unwrap().len()).collect();
    assert_eq!(sizes, [&[1500; 14][..], &[1; 4]].concat());
}

#[test]
fn an_upload_does_not_count_if_leadership_ends_during_it() {
    let it = Fixture::new();
    it.seal(1);
    it.tiered.run_leader(&|| it.store.requests() == 0).unwrap();
    assert_eq!((it.object_count(), it.tiered.last_tiered().unwrap()), (3, None));
    assert_eq!((it.tiered.expire(&|| true).unwrap(), it.object_count()), (1, 0));
}

/// The other broker could finish the upload and delete its local segment during the deletion.
#[test]
fn an_unfinished_upload_of_another_broker_is_deleted_only_after_it_is_replaced() {
    let old = Fixture::new();
    let new = replica_of(&old);
    old.seal(1);
    new.seal(1);
    old.tiered.run_leader(&|| old.store.requests() == 0).unwrap();
    assert_eq!((new.tiered.expire(&|| true).unwrap(), new.object_count()), (0, 3));
    new.run();
    assert_eq!((new.tiered.expire(&|| true).unwrap(), new.object_count()), (1, 3));
    new.assert_committed(0..10);
}

#[test]
fn truncating_into_the_remote_segments_keeps_their_epochs() {
    let owner = Fixture::new();
    let it = replica_of(&owner);
    it.seal(3);
    it.run();
    it.log.truncate_to(Offset::new(14)).unwrap();
    elect(&it, 1);
    it.append(2, 1);
    it.assert_committed(0..18);
}

/// The log start checkpoint predates the deletion of the last remote segment, or tiering itself.
#[test]
fn a_stale_log_start_advances_if_nothing_is_remote() {
    let owner = Fixture::new();
    let it = replica_of(&owner);
    it.log.truncate_fully_and_start_at(Offset::new(20), Some(Offset::new(0))).unwrap();
    it.run();
    assert_eq!(it.log.log_start_offset().get(), 20);
}

#[test]
fn segments_that_the_catalog_has_lost_are_never_skipped() {
    let owner = Fixture::new();
    let it = replica_of(&owner);
    it.seal(1);
    it.run();
    let mut lost = RemoteSegment::clone(&it.segment(0));
    lost.state = SegmentState::DeleteFinished;
    owner.catalog.record(&lost).unwrap();
    it.seal(1);
    let passes = [(); 2].map(|()| it.tiered.run_leader(&|| true));
    assert!(it.read_error().contains("offset 0"));
    for pass in passes {
        assert!(pass.unwrap_err().to_string().contains(&lost.key.id.to_string()));
    }
    it.log.delete_records(Some(Offset::new(10))).unwrap();
    it.run();
    it.assert_committed(10..20);
    assert_eq!(it.object_count(), 6);
}
