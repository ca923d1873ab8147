//! On a Kafka disk, the broker honours the metadata log or refuses to start.

use alluvium_metadata::{Message, schemas};

use crate::client::{batch, delete_records};
use crate::disk::{Disk, assert_intact, await_retention, id};

pub(crate) const ALLOW: &str = "--allow-unsupported-metadata";
const ONE_HOUR: &str = "log.retention.hours=1";
const TOPICS: [&str; 5] = ["forever", "compacted", "__consumer_offsets", "plain", "expiring"];

/// Builds a node with its metadata log in `d1` and its topics in `d2`.
fn kafka_disk(extra: &[Message]) -> Disk {
    let disk = Disk::new();
    for dir in ["d1", "d2"] {
        disk.format(dir, "#\n#Mon Jan 05 10:00:00 UTC 2026\n");
    }
    for topic in TOPICS {
        disk.partition("d2", topic);
    }
    disk.metadata_log("d1", &metadata(extra));
    disk
}

fn metadata(extra: &[Message]) -> Vec<Message> {
    let broker = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 1);
    let mut records = vec![broker.with("LogDirs", vec![id("d1"), id("d2")])];
    for topic in TOPICS {
        let partition = Message::partition(id(topic), 0, &[1]).with_version(1);
        records.push(Message::topic(topic, id(topic)));
        records.push(partition.with("Directories", vec![id("d2")]));
    }
    records.extend([
        Message::topic_config("forever", "retention.ms", Some("-1")),
        Message::topic_config("compacted", "cleanup.policy", Some("compact")),
        Message::topic_config("expiring", "retention.ms", Some("1000")),
    ]);
    [&records, extra].concat()
}

#[test]
fn a_directory_that_extends_a_kafka_node_is_never_served_apart_from_it() {
    let disk = kafka_disk(&[]);
    assert!(disk.start("d1,d2,added", &[]).stop());
    disk.assert_refused("added", &[ONE_HOUR], "metadata log was not found");
    disk.assert_refused("unmounted,added", &[ONE_HOUR], "metadata log was not found");
    disk.assert_refused("d1,d2", &[], "which this broker used");
    assert!(disk.start("d1,d2", &[ALLOW]).stop());
    assert!(disk.start("d1,d2", &[]).stop());
}

#[test]
fn topic_configs_apply_and_the_metadata_log_is_untouched() {
    let disk = kafka_disk(&[]);
    disk.partition("d2", "unlisted");
    let before = disk.snapshot("d1/__cluster_metadata-0");
    let separate = format!("metadata.log.dir={}", disk.path("d1"));
    for (dirs, set) in [("d1,d2", &[ONE_HOUR][..]), ("d2", &[ONE_HOUR, &separate])] {
        let broker = disk.start(dirs, set);
        let mut client = broker.client();
        await_retention(&mut client, "plain");
        assert_intact(&mut client, &["forever", "compacted", "__consumer_offsets", "unlisted"]);
        assert_eq!(client.produce("compacted", batch(&["no key"])).error_code, 87);
        assert_eq!(client.fetch("__cluster_metadata", 0).error_code, 3);
        assert_eq!(client.set_config("forever", "retention.ms", "1"), 44);
        assert!(broker.stop());
    }
    assert_eq!(disk.snapshot("d1/__cluster_metadata-0"), before);
}

#[test]
fn default_retention_is_not_guessed_and_later_metadata_changes_apply() {
    let disk = kafka_disk(&[]);
    let broker = disk.start("d1,d2", &[]);
    await_retention(&mut broker.client(), "expiring");
    assert_intact(&mut broker.client(), &TOPICS[..4]);
    assert!(broker.stop());

    let change = Message::topic_config("forever", "retention.ms", Some("1"));
    disk.metadata_log("d1", &metadata(&[change]));
    await_retention(&mut disk.start("d1,d2", &[]).client(), "forever");
}

#[test]
fn dynamic_broker_configs_override_static_ones() {
    let disk = kafka_disk(&[
        Message::broker_config(Some(1), "log.retention.ms", Some("-1")),
        Message::broker_config(None, "min.insync.replicas", Some("2")),
        Message::topic_config("expiring", "min.insync.replicas", Some("1")),
    ]);
    let broker = disk.start("d1,d2", &[ONE_HOUR]);
    await_retention(&mut broker.client(), "expiring");
    assert_intact(&mut broker.client(), &["plain"]);
    let all = broker
        .client()
        .call(4, &crate::client::describe_configs(2, "plain"))
        .results
        .remove(0)
        .configs;
    let found = all.iter().find(|it| &*it.name == "min.insync.replicas").unwrap();
    assert_eq!((found.value.as_deref(), found.config_source), (Some("2"), 3));
}

#[test]
fn a_topic_that_kafka_would_discard_is_refused() {
    let disk = kafka_disk(&[]);
    let broker = disk.start("d1,d2", &[ONE_HOUR]);
    assert_eq!(broker.client().metadata("new").error_code, 44);
    assert!(["d1/new-0", "d2/new-0"].iter().all(|it| std::fs::metadata(disk.path(it)).is_err()));
    assert_intact(&mut broker.client(), &["forever"]);
}

#[test]
fn own_topics_expire_after_a_restart_but_conflicting_configs_delete_nothing() {
    let disk = kafka_disk(&[]);
    disk.write("d1/alluvium-topics.properties", "forever/retention.ms=1\nplain/retention.ms=-1\n");
    let broker = disk.start("d1,d2", &[ALLOW, ONE_HOUR]);
    broker.client().create("new", 1);
    assert!(broker.stop());
    let broker = disk.start("d1,d2", &[ONE_HOUR]);
    await_retention(&mut broker.client(), "new");
    assert_intact(&mut broker.client(), &["forever", "plain"]);
}

#[test]
fn a_disk_without_its_identity_is_refused_or_keeps_everything() {
    let disk = kafka_disk(&[]);
    for dir in ["d1", "d2"] {
        std::fs::remove_file(disk.path(&format!("{dir}/meta.properties"))).unwrap();
    }
    disk.assert_refused("d1,d2", &[], "no meta.properties");
    drop(disk.start("d2", &[ONE_HOUR]));
    let stored = std::fs::read_to_string(disk.path("d2/alluvium-topics.properties")).unwrap();
    assert!(stored.contains("plain/retention.ms=-1"), "{stored}");
}

#[test]
fn clients_cannot_write_to_internal_topics() {
    let (disk, topic) = (kafka_disk(&[]), "__consumer_offsets");
    let broker = disk.start("d1,d2", &[]);
    let mut client = broker.client();
    assert!(client.metadata(topic).is_internal);
    assert_eq!(client.produce(topic, batch(&["a"])).error_code, 17);
    let response = client.call(2, &delete_records(topic, -1));
    assert_eq!(response.topics[0].partitions[0].error_code, 17);
}

#[test]
fn unenforceable_metadata_needs_the_flag() {
    for (record, expected) in [
        (Message::new(&schemas::ACCESS_CONTROL_ENTRY_RECORD), "ACLs"),
        (Message::new(&schemas::USER_SCRAM_CREDENTIAL_RECORD), "SCRAM"),
        (Message::new(&schemas::CLIENT_QUOTA_RECORD), "quotas"),
        (Message::partition(id("plain"), 0, &[2, 1]), "plain-0 has replicas"),
        (Message::broker_config(Some(1), "listeners", Some("SASL_SSL://localhost:0")), "SASL"),
        (Message::broker_config(Some(1), "cordoned.log.dirs", Some("*")), "cordoning"),
    ] {
        let disk = kafka_disk(&[record]);
        disk.assert_refused("d1,d2", &[], expected);
        assert_intact(&mut disk.start("d1,d2", &[ALLOW]).client(), &TOPICS[..4]);
    }
}

#[test]
fn tiered_topic_is_always_refused() {
    let disk = kafka_disk(&[Message::topic_config("plain", "remote.storage.enable", Some("true"))]);
    disk.write("d2/log-start-offset-checkpoint", "0\n1\nplain 0 0\n");
    std::fs::create_dir(disk.path("d2/remote-log-index-cache")).unwrap();
    for dirs in ["d1,d2", "d2"] {
        disk.assert_refused(dirs, &[ALLOW], "`plain` uses tiered storage");
    }
}

#[test]
fn incomplete_log_dirs_are_refused() {
    kafka_disk(&[]).assert_refused("d1", &[], "missing from `log.dirs`");
}

#[test]
fn unreadable_metadata_needs_the_flag_and_then_deletes_nothing() {
    let [missing, corrupt, zookeeper] = [(); 3].map(|()| kafka_disk(&[]));
    corrupt.write("d1/.kafka_cleanshutdown", "");
    for (path, mut bytes) in corrupt.snapshot("d1/__cluster_metadata-0") {
        bytes[100] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    zookeeper.write("d2/meta.properties", "version=0\nbroker.id=1\n");
    for (disk, dirs, expected) in [
        (missing, "d2", "metadata.log.dir"),
        (corrupt, "d1,d2", "corrupt"),
        (zookeeper, "d2", "ZooKeeper"),
    ] {
        disk.assert_refused(dirs, &[], expected);
        let broker = disk.start(dirs, &[ALLOW, ONE_HOUR]);
        broker.client().create("new", 1);
        await_retention(&mut broker.client(), "new");
        assert_intact(&mut broker.client(), &TOPICS);
    }
}
