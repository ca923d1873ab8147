//! Replay of offset commits and group membership.

use alluvium_metadata::{GroupType, GroupsImage, Message, Struct, schemas};
use alluvium_record_format::{Offset, ProducerId, TxnOutcome};

const PRODUCER: ProducerId = ProducerId::new(7);

/// Replays `steps`, in which each commit stores its own index, and returns the committed offset.
fn committed(steps: &str) -> Option<i64> {
    let mut image = GroupsImage::default();
    let key = Message::new(&schemas::OFFSET_COMMIT_KEY).encode().unwrap();
    for (index, step) in (0_i64..).zip(steps.split(' ')) {
        let value = Message::new(&schemas::OFFSET_COMMIT_VALUE).with("offset", index);
        let (at, value) = (Offset::new(index), value.encode().unwrap());
        match step {
            "plain" => image.apply(at, None, &key, Some(&value)).unwrap(),
            "pending" => image.apply(at, Some(PRODUCER), &key, Some(&value)).unwrap(),
            "delete" => image.apply(at, None, &key, None).unwrap(),
            "commit" => image.end_transaction(PRODUCER, TxnOutcome::Commit),
            "abort" => image.end_transaction(PRODUCER, TxnOutcome::Abort),
            _ => image.end_partition(),
        }
    }
    Some(image.finish().get("")?.offsets.values().next().unwrap().offset.get())
}

#[test]
fn a_transactional_commit_needs_its_marker_and_keeps_log_order() {
    assert_eq!(committed("plain pending"), Some(0));
    assert_eq!(committed("plain pending commit"), Some(1));
    assert_eq!(committed("plain pending abort commit"), Some(0));
    assert_eq!(committed("pending plain commit"), Some(1));
    assert_eq!(committed("plain pending delete commit"), None);
    assert_eq!(committed("pending next-partition commit"), None);
}

#[test]
fn an_upgraded_group_has_only_its_new_members() {
    let members = vec![Struct::new().with("memberId", "old")];
    let classic = Message::new(&schemas::GROUP_METADATA_VALUE).with("members", members);
    let member = Message::new(&schemas::CONSUMER_GROUP_MEMBER_METADATA_KEY).with("MemberId", "new");
    let new = Message::new;
    let mut image = GroupsImage::default();
    for (key, value) in [
        (new(&schemas::GROUP_METADATA_KEY), Some(classic)),
        (new(&schemas::GROUP_METADATA_KEY), None),
        (member, Some(new(&schemas::CONSUMER_GROUP_MEMBER_METADATA_VALUE))),
        (
            new(&schemas::CONSUMER_GROUP_METADATA_KEY),
            Some(new(&schemas::CONSUMER_GROUP_METADATA_VALUE)),
        ),
    ] {
        let value = value.map(|value| value.encode().unwrap());
        image.apply(Offset::new(0), None, &key.encode().unwrap(), value.as_deref()).unwrap();
    }
    let group = &image.finish()[""];
    assert_eq!(group.group_type, Some(GroupType::Consumer));
    assert_eq!(group.members, ["new".to_owned()].into());
}

#[test]
fn a_share_update_without_a_start_offset_keeps_the_previous_one() {
    let mut image = GroupsImage::default();
    for (key, value, start) in [
        (&schemas::SHARE_SNAPSHOT_KEY, &schemas::SHARE_SNAPSHOT_VALUE, 5),
        (&schemas::SHARE_UPDATE_KEY, &schemas::SHARE_UPDATE_VALUE, -1),
    ] {
        let value = Message::new(value).with("StartOffset", start).encode().unwrap();
        image.apply_share(&Message::new(key).encode().unwrap(), Some(&value)).unwrap();
    }
    let offsets = &image.finish()[""].share_offsets;
    assert_eq!(offsets.values().next().unwrap().start, Some(Offset::new(5)));
}
