//! Tests of the control plane's decisions.

use alluvium_log_manager::config::CleanupPolicy;
use alluvium_metadata::{BrokerImage, ImageBuilder, Message, MetadataImage, Struct, schemas};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp, Uuid,
};
use bytes::Bytes;
use clap::Parser;

use super::replay::{End, Replay};
use super::{Defaults, internal_topics, membership, plan};
use crate::topic::OFFSETS_TOPIC;
use crate::{Args, Settings, SettingsError};

const ID: Uuid = Uuid::from_bytes([7; 16]);

fn apply(builder: &mut ImageBuilder, records: impl IntoIterator<Item = Message>) -> MetadataImage {
    records.into_iter().for_each(|record| builder.apply(&record.encode().unwrap()).unwrap());
    builder.image().clone()
}

fn batch(offset: i64, record: &Message) -> Bytes {
    let mut batch = BatchBuilder::new(
        BatchSettings::new(Offset::new(offset)).leader_epoch(LeaderEpoch::new(1)),
    );
    let value = record.encode().unwrap();
    batch.append(&SimpleRecord::new().value(&value).timestamp(Timestamp::new(1))).unwrap();
    Bytes::copy_from_slice(batch.finish().unwrap())
}

fn settings(extra: &[&str]) -> Result<Settings, SettingsError> {
    let base = ["log.dirs=data", "node.id=1", "controller.quorum.voters=9@127.0.0.1:0"];
    let pairs = base.iter().chain(extra).flat_map(|pair| ["--set", pair]);
    Settings::read(&Args::parse_from(["broker", "--cluster"].into_iter().chain(pairs)))
}

#[test]
fn an_uncommitted_topic_removal_has_no_effect() {
    let mut replay = Replay::default();
    replay.append(batch(0, &Message::topic("t", ID))).unwrap();
    replay.append(batch(1, &Message::remove_topic(ID))).unwrap();
    replay.commit(1).unwrap();
    assert!(replay.truncate());
    replay.commit(2).unwrap();
    assert!(replay.image().topic("t").is_some() && replay.removed.is_empty());
    assert_eq!(replay.end(), End { offset: 1, epoch: 1 });
    assert!(replay.append(batch(2, &Message::remove_topic(ID))).is_err());
}

#[test]
fn a_snapshot_loads_from_any_chunks_but_only_when_complete() {
    let mut replay = Replay::default();
    for chunk in batch(0, &Message::topic("t", ID)).chunks(7) {
        replay.snapshot_chunk(chunk).unwrap();
    }
    assert!(replay.image().topic("t").is_some());
    assert!(replay.finish_snapshot(End::default()).is_err());
}

#[test]
fn a_change_affects_only_its_partitions() {
    let builder = &mut ImageBuilder::new();
    apply(builder, [Message::topic("t", ID)]);
    let mut old =
        apply(builder, (0..3000).map(|index| Message::partition(ID, index, &[index % 2])));
    for (record, count) in [
        (Message::partition(ID, 0, &[2]), 0),
        (Message::partition(ID, 1, &[2]), 1),
        (Message::partition(ID, 2, &[1]), 1),
        (Message::topic("other", Uuid::from_bytes([1; 16])), 0),
        (Message::topic_config("t", "retention.ms", Some("1")), 1500),
        (Message::remove_topic(ID), 1500),
    ] {
        let new = apply(builder, [record]);
        assert_eq!(plan::changed(&old, &new, 1).len(), count);
        old = new;
    }
}

#[test]
fn internal_replicas_move_to_java_brokers_and_never_shrink() {
    let broker = |id: i32, feature: &str, is_fenced: bool| {
        Message::new(&schemas::REGISTER_BROKER_RECORD)
            .with("BrokerId", id)
            .with("Features", vec![Struct::new().with("Name", feature)])
            .with("Fenced", is_fenced)
    };
    let builder = &mut ImageBuilder::new();
    apply(builder, [1, 2].map(|id| broker(id, BrokerImage::ALLUVIUM_FEATURE, false)));
    apply(builder, [Message::topic("t", ID)]);
    let moving = Message::partition(ID, 0, &[4, 5, 1, 2]).with("RemovingReplicas", vec![1, 2]);
    for (record, expected) in [
        (Message::partition(ID, 0, &[1, 2]), None),
        (broker(3, "java", true), None),
        (broker(3, "java", false), Some(vec![3, 1])),
        (Message::partition(ID, 0, &[1, 2]).with("Isr", vec![2]), Some(vec![3, 2])),
        (Message::partition(ID, 0, &[1, 3, 2]), Some(vec![3, 1, 2])),
        (Message::partition(ID, 0, &[3, 1, 2]).with("Leader", 1), None),
        (Message::partition(ID, 0, &[1, 3, 9]), Some(vec![3, 1, 2])),
        (Message::partition(ID, 0, &[1, 2]), Some(vec![3, 1])),
        (broker(4, "java", true), Some(vec![3, 4])),
        (broker(5, "java", false), Some(vec![3, 5])),
        (Message::partition(ID, 0, &[1, 4]), Some(vec![3, 4])),
        (Message::partition(ID, 0, &[1, 9]), Some(vec![3, 5])),
        (Message::partition(ID, 0, &[3, 9]), None),
        (moving, None),
        (
            Message::partition(ID, 0, &[3, 4, 5, 1])
                .with("AddingReplicas", vec![1])
                .with("Isr", vec![1]),
            None,
        ),
    ] {
        let image = apply(builder, [record]);
        let mut moves = internal_topics::plan(&image, image.topic("t").unwrap());
        assert_eq!(moves.pop().map(|it| it.to), expected.map(Some));
    }
}

#[test]
fn a_reduced_replication_factor_and_a_missing_coordinator_are_reported() {
    let builder = &mut ImageBuilder::new();
    let image =
        apply(builder, [Message::topic(OFFSETS_TOPIC, ID), Message::partition(ID, 0, &[3])]);
    assert!(internal_topics::warnings(&image, 1).is_empty());
    assert!(internal_topics::warnings(&image, 3)[0].contains("__consumer_offsets is 1, but"));
    let java = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 3);
    assert!(internal_topics::warnings(&apply(builder, [java.clone()]), 1)[0].contains("[3]"));
    assert!(internal_topics::warnings(&apply(builder, [java.with("Fenced", false)]), 1).is_empty());
    let image = apply(builder, [Message::topic("__share_group_state", Uuid::from_bytes([8; 16]))]);
    assert!(internal_topics::warnings(&image, 1)[0].contains("share groups"));
    let stranded = Message::partition(ID, 7, &[1]).with("Isr", Vec::<i32>::new());
    let warnings = internal_topics::warnings(&apply(builder, [stranded.with("Leader", -1)]), 1);
    assert!(warnings[1].contains("-7 has no replica"), "{warnings:?}");
}

#[tokio::test]
async fn a_panic_in_a_supervised_task_fails_the_broker() {
    let failure = membership::Failure::default();
    let task = membership::supervise(failure.clone(), async { panic!("deliberate") });
    assert!(crate::blocking::spawn(task).await.is_err());
    assert!(failure.borrow().as_ref().unwrap().contains("panicked"));
}

#[test]
fn retention_follows_kafkas_precedence_and_never_a_guess() {
    let config = |extra: &[&str], image: &MetadataImage| {
        Defaults::new(&settings(extra).unwrap(), image, 1).topic(image, "t").log
    };
    let builder = &mut ImageBuilder::new();
    assert_eq!(config(&[], builder.image()).retention_ms(), None);
    for (record, expected) in [
        (Message::broker_config(None, "log.retention.minutes", Some("1")), 3_600_000),
        (Message::broker_config(None, "log.retention.ms", Some("3")), 3),
        (Message::broker_config(Some(1), "log.retention.ms", Some("2")), 2),
        (Message::topic_config("t", "retention.ms", Some("1")), 1),
        (Message::topic_config("t", "message.format.version", Some("3.0")), 1),
    ] {
        let config = config(&["log.retention.hours=1"], &apply(builder, [record]));
        assert_eq!(
            (config.retention_ms(), config.cleanup_policy()),
            (Some(expected), CleanupPolicy::DELETE)
        );
    }
    let image = apply(builder, [Message::topic_config("t", "retention.ms", Some("long"))]);
    assert_eq!(config(&[], &image).cleanup_policy(), CleanupPolicy::NONE);
}

#[test]
fn unusable_settings_are_named() {
    assert!(settings(&["default.replication.factor=3", "process.roles=broker"]).is_ok());
    for (pair, named) in [
        ("process.roles=broker,controller", "process.roles"),
        ("node.id=9", "node.id"),
        ("controller.quorum.voters=", "controller.quorum.bootstrap.servers"),
        ("inter.broker.listener.name=OTHER", "inter.broker.listener.name"),
        ("listener.security.protocol.map=CONTROLLER:SASL_SSL,PLAINTEXT:PLAINTEXT", "SASL"),
        ("listeners=SSL://127.0.0.1:0", "standalone"),
    ] {
        assert!(settings(&[pair]).unwrap_err().to_string().contains(named), "{pair}");
    }
}
