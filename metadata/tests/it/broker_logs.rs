//! Internal logs written by a running Kafka 4.4.0 node.

use alluvium_metadata::{Coordinator, ImageBuilder, Message};
use alluvium_record_format::{Entries, Entry, Position};

/// Returns the keys and values of the data records.
fn records(name: &str) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let path = format!("{}/tests/golden/4.4.0/{name}.log", env!("CARGO_MANIFEST_DIR"));
    let (log, mut records) = (std::fs::read(path).unwrap(), Vec::new());
    for entry in Entries::new(&log, Position::new(0)) {
        let Entry::Batch(batch) = entry.unwrap() else { panic!("legacy message in {name}") };
        if batch.header().attributes().is_control() {
            continue;
        }
        for record in batch.inflate(1 << 20, &mut Vec::new()).unwrap().map(Result::unwrap) {
            records.push((record.key().unwrap_or_default().into(), record.value().map(Vec::from)));
        }
    }
    assert!(records.len() >= 20, "{name} has {} records", records.len());
    records
}

#[test]
fn the_metadata_log_replays_into_the_cluster_state() {
    let mut builder = ImageBuilder::new();
    for value in records("cluster_metadata").into_iter().map(|(_, value)| value.unwrap()) {
        assert_eq!(Message::decode_metadata(&value).unwrap().encode().unwrap(), value);
        builder.apply(&value).unwrap();
    }
    assert!(!builder.in_transaction());
    let image = builder.finish();
    assert_eq!(image.skipped_records(), 0);
    assert_eq!(image.feature("metadata.version"), Some(33));
    assert_eq!(image.cluster_configs()["min.insync.replicas"], "1");
    assert_eq!(image.topic_configs("__consumer_offsets")["cleanup.policy"], "compact");
    assert!(!image.has_acls());

    // The ids are those in the node's `meta.properties` and `partition.metadata`.
    let (broker, topic) = (image.broker(1).unwrap(), image.topic("codec-zstd").unwrap());
    assert_eq!(topic.id().to_string(), "fvksdIasRSKAbhliPOAKwg");
    assert_eq!(broker.log_dirs[0].to_string(), "FRPqdyyRPToW48Ud1I2vIQ");
    assert!(broker.fenced && broker.in_controlled_shutdown);
    let partition = topic.partition(0).unwrap();
    assert_eq!((&partition.replicas[..], partition.leader), (&[broker.id][..], None));
    assert_eq!(partition.directories, broker.log_dirs);
}

#[test]
fn coordinator_records_reencode_to_the_same_bytes() {
    for (name, coordinator) in
        [("consumer_offsets", Coordinator::Group), ("transaction_state", Coordinator::Transaction)]
    {
        for (key, value) in records(name) {
            let record = coordinator.decode(&key, value.as_deref()).unwrap();
            assert_eq!(record.key.encode().unwrap(), key);
            assert_eq!(record.value.map(|value| value.encode().unwrap()), value);
        }
    }
}
