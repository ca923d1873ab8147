//! Replay of metadata records into an image.

use alluvium_metadata::{
    ImageBuilder, Message, MetadataError, MetadataImage, Struct, TopicImage, schemas,
};
use alluvium_record_format::Uuid;

const A: Uuid = Uuid::from_bytes([1; 16]);
const B: Uuid = Uuid::from_bytes([2; 16]);

fn replay(records: &[Message]) -> MetadataImage {
    let mut builder = ImageBuilder::new();
    for record in records {
        builder.apply(&record.encode().unwrap()).unwrap();
    }
    builder.finish()
}

#[test]
fn a_config_is_set_replaced_and_deleted() {
    let log = [Some("1"), Some("2"), None].map(|value| Message::topic_config("t", "k", value));
    assert_eq!(replay(&log[..2]).topic_configs("t")["k"], "2");
    assert_eq!(replay(&log), MetadataImage::default());
}

#[test]
fn configs_of_different_resources_are_separate() {
    let image = replay(&[
        Message::broker_config(None, "k", Some("cluster")),
        Message::broker_config(Some(7), "k", Some("broker")),
        Message::topic_config("7", "k", Some("topic")),
        Message::topic_config("7", "k", Some("group")).with("ResourceType", 32),
    ]);
    assert_eq!(image.cluster_configs()["k"], "cluster");
    assert_eq!(image.broker_configs(7)["k"], "broker");
    assert_eq!(image.topic_configs("7")["k"], "topic");
    assert!(image.broker_configs(8).is_empty());
}

#[test]
fn a_recreated_topic_inherits_nothing() {
    let log = [
        Message::topic("t", A),
        Message::partition(A, 0, &[1]),
        Message::topic_config("t", "k", Some("1")),
        Message::remove_topic(A),
        Message::topic("t", B),
    ];
    assert_eq!(replay(&log), replay(&log[4..]));
    assert_eq!(replay(&log).topic_by_id(B).unwrap().name(), "t");
}

#[test]
fn a_reused_name_or_id_replaces_the_topic() {
    for second in [Message::topic("t", B), Message::topic("u", A)] {
        let log = [Message::topic("t", A), second];
        assert_eq!(replay(&log), replay(&log[1..]));
    }
}

#[test]
fn partition_changes_advance_the_epochs() {
    let change = || {
        Message::new(&schemas::PARTITION_CHANGE_RECORD).with("TopicId", A).with("PartitionId", 0)
    };
    let log = [
        Message::topic("t", A),
        Message::partition(A, 0, &[1, 2]),
        change().with("Isr", vec![1]),
        change().with("Leader", 1).with("Directories", vec![A, B]),
        change().with("Leader", -1),
    ];
    let after = |count| replay(&log[..count]).topic("t").unwrap().partition(0).unwrap().clone();
    let states =
        [3, 4, 5].map(after).map(|it| (it.leader, it.leader_epoch.get(), it.partition_epoch));
    assert_eq!(states, [(Some(1), 0, 1), (Some(1), 1, 2), (None, 2, 3)]);
    let last = after(5);
    assert_eq!((last.replicas, last.isr, last.directories), (vec![1, 2], vec![1], vec![A, B]));
}

#[test]
fn only_ended_transactions_take_effect() {
    let begin = || Message::new(&schemas::BEGIN_TRANSACTION_RECORD);
    let image = replay(&[
        begin(),
        Message::topic("aborted", A),
        Message::new(&schemas::ABORT_TRANSACTION_RECORD),
        begin(),
        Message::topic("ended", B),
        Message::new(&schemas::END_TRANSACTION_RECORD),
        begin(),
        Message::remove_topic(B),
    ]);
    assert_eq!(image.topics().map(TopicImage::name).collect::<Vec<_>>(), ["ended"]);
}

#[test]
fn unbalanced_transaction_markers_are_errors() {
    let mut builder = ImageBuilder::new();
    let mut apply = |schema| builder.apply(&Message::new(schema).encode().unwrap());
    assert_eq!(apply(&schemas::END_TRANSACTION_RECORD), Err(MetadataError::NoTransaction));
    assert_eq!(apply(&schemas::BEGIN_TRANSACTION_RECORD), Ok(()));
    assert_eq!(apply(&schemas::BEGIN_TRANSACTION_RECORD), Err(MetadataError::NestedTransaction));
    assert!(builder.in_transaction());
}

#[test]
fn newer_records_are_skipped_unless_they_affect_topics_or_configs() {
    let mut builder = ImageBuilder::new();
    // Version 9 of: an unknown type, a broker, a partition; a topic, a config, a topic removal.
    for (id, is_skipped) in [(99, true), (0, true), (3, true), (2, false), (4, false), (9, false)] {
        assert_eq!(builder.apply(&[1, id, 9]).is_ok(), is_skipped, "type {id}");
    }
    assert_eq!(builder.image().skipped_records(), 3);
    assert_eq!(replay(&[Message::partition(A, 0, &[1])]).skipped_records(), 1);
}

#[test]
fn broker_changes_apply_to_the_current_registration() {
    let record = |schema| Message::new(schema).with("BrokerId", 3).with("BrokerEpoch", 10);
    let endpoint = Struct::new().with("Host", "localhost").with("Port", 65_000);
    let log = [
        record(&schemas::REGISTER_BROKER_RECORD).with("EndPoints", vec![endpoint]),
        record(&schemas::BROKER_REGISTRATION_CHANGE_RECORD).with("Fenced", -1),
        Message::new(&schemas::FENCE_BROKER_RECORD).with("Id", 3).with("Epoch", 9),
        Message::new(&schemas::FENCE_BROKER_RECORD).with("Id", 3).with("Epoch", 10),
        record(&schemas::BROKER_REGISTRATION_CHANGE_RECORD).with("LogDirs", vec![A]),
        record(&schemas::UNREGISTER_BROKER_RECORD),
    ];
    let after = |count| replay(&log[..count]).broker(3).unwrap().clone();
    assert_eq!([1, 2, 3, 4, 5].map(|count| after(count).fenced), [true, false, false, true, true]);
    assert_eq!((after(5).endpoints[0].port, after(5).log_dirs), (65_000, vec![A]));
    assert_eq!(replay(&log).brokers().count(), 0);
}

#[test]
fn features_acls_credentials_and_quotas_can_be_removed() {
    let feature = Message::new(&schemas::FEATURE_LEVEL_RECORD).with("Name", "group.version");
    let quota = |types: [&str; 2]| {
        let entity = types.map(|name| Struct::new().with("EntityType", name));
        Message::new(&schemas::CLIENT_QUOTA_RECORD).with("Entity", entity.to_vec())
    };
    let log = [
        feature.clone().with("FeatureLevel", 1),
        Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD).with("Id", A),
        Message::new(&schemas::USER_SCRAM_CREDENTIAL_RECORD).with("Name", "app"),
        quota(["user", "client-id"]),
        feature.with("FeatureLevel", 0),
        Message::new(&schemas::REMOVE_ACCESS_CONTROL_ENTRY_RECORD).with("Id", A),
        Message::new(&schemas::REMOVE_USER_SCRAM_CREDENTIAL_RECORD).with("Name", "app"),
        quota(["client-id", "user"]).with("Remove", true),
    ];
    let image = replay(&log[..4]);
    assert_eq!(image.features().collect::<Vec<_>>(), [("group.version", 1)]);
    assert!(image.has_acls() && image.has_scram_credentials() && image.has_client_quotas());
    assert_eq!(replay(&log), MetadataImage::default());
}

#[test]
fn clearing_the_elr_changes_exactly_the_partitions_that_have_one() {
    let change = |topic, index, field, nodes: &[i32]| {
        let change = Message::new(&schemas::PARTITION_CHANGE_RECORD).with("TopicId", topic);
        change.with("PartitionId", index).with(field, nodes.to_vec())
    };
    let mut log = vec![Message::topic("a", A), Message::topic("b", B)];
    log.extend((0..3).map(|index| Message::partition(A, index, &[1, 2])));
    log.extend([
        Message::partition(B, 0, &[1, 2]).with("EligibleLeaderReplicas", vec![2]),
        change(A, 0, "EligibleLeaderReplicas", &[2]),
        change(A, 0, "Isr", &[1]),
        change(A, 1, "LastKnownElr", &[2]),
    ]);
    let states = |cleared: &[&str]| {
        let clear = |name: &&str| Message::new(&schemas::CLEAR_ELR_RECORD).with("TopicName", *name);
        let image = replay(&[log.clone(), cleared.iter().map(clear).collect()].concat());
        let all = image.topics().flat_map(TopicImage::partitions);
        let state = all.map(|(_, it)| (it.partition_epoch, it.elr.len() + it.last_known_elr.len()));
        (state.collect::<Vec<_>>(), image.skipped_records())
    };
    assert_eq!(states(&[]), (vec![(2, 1), (1, 1), (0, 0), (0, 1)], 0));
    assert_eq!(states(&["a"]), (vec![(3, 0), (2, 0), (0, 0), (0, 1)], 0));
    assert_eq!(states(&["", "", "unknown"]), (vec![(3, 0), (2, 0), (0, 0), (1, 0)], 1));
}

/// A record type without a rule counts as skipped, and a broker refuses such metadata.
#[test]
fn every_record_type_is_applied_or_irrelevant() {
    let mut checked = 0;
    for schema in schemas::all().filter(|it| !it.name().contains("Transaction")) {
        let value = Message::new(schema).encode().unwrap_or_default();
        if !Message::decode_metadata(&value).is_ok_and(|it| it.schema().name() == schema.name()) {
            continue;
        }
        // Every field has its default, so these are the targets of the changes.
        let image = replay(&[
            Message::topic("t", Uuid::default()),
            Message::partition(Uuid::default(), -1, &[0]),
            Message::new(&schemas::REGISTER_BROKER_RECORD),
            Message::new(schema),
        ]);
        assert_eq!(image.skipped_records(), 0, "{}", schema.name());
        checked += 1;
    }
    assert_eq!(checked, 24);
}
