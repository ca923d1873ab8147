//! Visibility, deletion and expiry of offsets.

use alluvium_metadata::GroupType;
use alluvium_record_format::Uuid;
use kafka_protocol::ResponseError as Error;

use super::*;
use crate::groups::records::partition_for;
use crate::groups::shard::Group;

#[test]
fn a_commit_is_acknowledged_and_visible_only_after_a_successful_write() {
    let mut it = Fixture::new(|_| {});
    let first = it.commit(ADMIN, "t", 1);
    assert!(is_waiting(&first) && it.offsets().is_empty());
    it.flush(Ok(()));
    let second = it.commit(ADMIN, "t", 2);
    it.flush(Err(Error::NotCoordinator));
    assert_eq!((answer(first), answer(second)), (Ok(()), Err(Error::NotCoordinator)));
    assert_eq!(it.offsets(), [1]);
}

#[test]
fn subscribed_offsets_expire_only_after_the_group_has_been_empty_for_the_retention_time() {
    let mut it = Fixture::stable(None);
    let after = |it: &mut Fixture, seconds| {
        it.flush(Ok(()));
        it.pass(seconds);
        it.flush(Ok(()));
        it.offsets()
    };
    it.commit(member("a", 1), "t", 1).unwrap();
    it.commit(member("a", 1), "unsubscribed", 2).unwrap();
    assert_eq!(after(&mut it, 4), [1, 2]);
    assert_eq!(after(&mut it, 1), [1]);
    assert_eq!((it.leave("a", None), it.leave("b", None)), (Ok(()), Ok(())));
    assert_eq!(after(&mut it, 4), [1]);
    assert_eq!((after(&mut it, 1).len(), it.shard.list().count()), (0, 0));
}

#[test]
fn a_queued_commit_survives_expiry_but_not_deletion() {
    let mut it = Fixture::new(|_| {});
    it.commit(ADMIN, "t", 1).unwrap();
    it.flush(Ok(()));
    it.pass(4);
    it.commit(ADMIN, "t", 2).unwrap();
    it.pass(1);
    it.flush(Ok(()));
    assert_eq!(it.offsets(), [2]);
    it.commit(ADMIN, "u", 3).unwrap();
    it.shard.delete("g").unwrap();
    it.flush(Ok(()));
    assert_eq!(it.shard.list().count(), 0);
}

#[test]
fn at_the_memory_limit_offsets_still_advance_and_deletion_frees_memory() {
    let mut it = Fixture::new(|it| it.max_memory_bytes = 1000);
    for _ in 0..2 {
        it.commit(ADMIN, "t", 1).unwrap();
        it.flush(Ok(()));
        assert_eq!(answer(it.commit(ADMIN, "u", 1)), Err(Error::PolicyViolation));
        assert_eq!(answer(it.join("a", &request())), Err(Error::PolicyViolation));
        it.commit(ADMIN, "t", 2).unwrap();
        it.shard.delete("g").unwrap();
        it.flush(Ok(()));
    }
}

#[test]
fn classic_members_of_a_newer_group_type_write_no_metadata() {
    let mut it = Fixture::new(|_| {});
    let mut group = Group::new("g", &Limits::new(GroupSettings::default()));
    group.stored_type = Some(GroupType::Streams);
    it.shard.restore("g", group, it.now);
    it.join("a", &request()).unwrap();
    it.pass(3);
    assert_eq!(answer(it.sync("a", 1)).unwrap().assignment, "a");
    it.pass(100);
    assert_eq!(answer(it.shard.delete("g")), Err(Error::PolicyViolation));
    assert!(!it.shard.has_writes());
}

#[test]
fn groups_hash_as_in_java() {
    // The hash codes are 99162322, 1772899, -862545276 and `i32::MIN`.
    let groups = ["hello", "😀", "Hello World", "polygenelubricants"];
    assert_eq!(groups.map(|group| partition_for(group, 50).unwrap()), [22, 49, 26, 0]);
}

#[test]
fn a_late_topic_deletion_keeps_the_offsets_of_the_recreated_topic() {
    let mut it = Fixture::new(|_| {});
    let [old, new] = [1, 2].map(|byte| Uuid::from_bytes([byte; 16]));
    // The last commit replaces one for the old topic, and is still queued.
    let commits = [(0, None), (1, Some(old)), (2, Some(new)), (3, Some(old)), (3, Some(new))];
    for (offset, (partition, topic_id)) in (0..).zip(commits) {
        it.flush(Ok(()));
        let commit = Commit { offset, topic_id, ..Commit::default() };
        it.shard.commit("g", ADMIN, vec![(("t".to_owned(), partition), commit)], it.now).unwrap();
    }
    it.shard.delete_topic("t", old);
    it.flush(Ok(()));
    assert_eq!(it.offsets(), [2, 4]);
}
