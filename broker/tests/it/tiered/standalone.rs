//! A standalone broker with local catalogs.

use std::fs;
use std::process::Command;

use testkit::eventually;

use super::{Bucket, RECORDS, assert_serves, fill, read};
use crate::client::{TestBroker, delete_records, fetch};
use crate::disk::Disk;
use crate::list_offsets::ask;

const CATALOG: &str = "d/t-0/alluvium-remote-segments";

fn tiered() -> (Disk, Bucket, TestBroker) {
    let (disk, bucket) = (Disk::new(), Bucket::new());
    let broker = disk.start("d", &bucket.settings());
    let client = &mut broker.client();
    client.create("t", 1);
    assert_eq!(client.set_config("t", "remote.storage.enable", "true"), 0);
    fill(client, 0);
    (disk, bucket, broker)
}

#[test]
fn remote_records_are_served_after_a_restart_until_they_are_deleted() {
    let (disk, bucket, broker) = tiered();
    assert!(broker.stop());
    disk.assert_refused("d", &[], "remote.log.storage.system.enable");
    let broker = disk.start("d", &bucket.settings());
    let client = &mut broker.client();
    assert_serves(client, 0..RECORDS);

    client.call(2, &delete_records("t", 2));
    eventually(|| bucket.objects("log").len() == 2);
    assert_eq!(read(client, 1).error_code, 1);
    assert_serves(client, 2..RECORDS);

    client.delete(5, "t");
    eventually(|| bucket.objects("log").is_empty());
    assert!(broker.stop());
}

#[test]
fn an_interrupted_topic_deletion_resumes_only_if_the_partition_is_gone() {
    let (disk, bucket, broker) = tiered();
    assert!(broker.stop());
    let pending = disk.path("d/alluvium-t-0.remote-delete");
    fs::copy(disk.path(CATALOG), &pending).unwrap();
    let broker = disk.start("d", &bucket.settings());
    assert_serves(&mut broker.client(), 0..RECORDS);
    assert!(broker.stop() && !fs::exists(&pending).unwrap());

    fs::copy(disk.path(CATALOG), &pending).unwrap();
    fs::remove_dir_all(disk.path("d/t-0")).unwrap();
    let _broker = disk.start("d", &bucket.settings());
    eventually(|| bucket.objects("log").is_empty() && !fs::exists(&pending).unwrap());
}

#[test]
fn lost_state_files_delete_no_remote_segment() {
    let (disk, bucket, broker) = tiered();
    assert!(broker.stop());
    fs::remove_file(disk.path("d/alluvium-topics.properties")).unwrap();
    let broker = disk.start("d", &[bucket.settings(), vec!["log.retention.ms=1"]].concat());
    fill(&mut broker.client(), RECORDS);
    assert_serves(&mut broker.client(), 0..2 * RECORDS);
    assert!(broker.stop());

    fs::remove_file(disk.path(CATALOG)).unwrap();
    let refusal = crate::cluster::refusal(disk.settings("d", &bucket.settings()));
    assert!(refusal.contains(CATALOG), "{refusal}");
    disk.assert_refused("d", &[], "uses tiered storage");
}

#[test]
fn a_lost_tiered_partition_is_not_recreated_even_without_tiering() {
    for loses_config in [false, true] {
        let (disk, bucket, broker) = tiered();
        assert!(broker.stop());
        fs::remove_dir_all(disk.path("d/t-0")).unwrap();
        if loses_config {
            fs::remove_file(disk.path("d/alluvium-topics.properties")).unwrap();
        }
        for mut settings in [bucket.settings(), Vec::new()] {
            settings.push("--recreate-lost-partitions");
            assert!(disk.start("d", &settings).stop());
            assert!(!fs::exists(disk.path("d/t-0")).unwrap());
        }
    }
}

#[test]
fn a_log_that_was_never_tiered_starts_at_its_first_segment() {
    let (disk, bucket) = (Disk::new(), Bucket::new());
    disk.format("d", "");
    disk.partition("d", "t");
    fs::remove_file(disk.path(&format!("d/t-0/{:020}.log", 0))).unwrap();
    disk.write("d/alluvium-topics.properties", "t/remote.storage.enable=true\n");
    let broker = disk.start("d", &bucket.settings());
    eventually(|| bucket.objects("log").len() == 2);
    assert_eq!(ask(&mut broker.client(), 10, -2).offset, 1);
}

#[test]
fn a_missing_or_stalled_object_affects_only_its_readers() {
    let (_disk, bucket, broker) = tiered();
    let (client, objects) = (&mut broker.client(), bucket.objects("log"));
    fs::remove_file(&objects[0]).unwrap();
    assert_eq!(read(client, 0).error_code, 56);

    // Opening a FIFO blocks until it has a writer.
    assert!(Command::new("mkfifo").arg(&objects[0]).status().unwrap().success());
    let stalled = client.fetch_one(12, &fetch("t", 0).with_max_wait_ms(100));
    assert_eq!((stalled.error_code, stalled.records.as_deref()), (0, Some(&[][..])));
    client.create("local", 1);
    client.append("local", &["a"]);
    let mut both = fetch("t", 0).with_max_wait_ms(200_000);
    both.topics.extend(fetch("local", 0).topics);
    let topics = client.call(12, &both).responses;
    assert!(!topics[1].partitions[0].records.as_ref().unwrap().is_empty());
    assert_eq!(client.append("t", &["b"]), RECORDS);
    assert!(broker.stop());
    fs::File::options().read(true).write(true).open(&objects[0]).unwrap();
}

#[test]
fn a_stalled_remote_lookup_does_not_delay_local_lookups() {
    let (disk, bucket, broker) = tiered();
    assert!(broker.stop());
    let limits = vec!["remote.log.reader.threads=1", "remote.list.offsets.request.timeout.ms=3000"];
    let broker = disk.start("d", &[bucket.settings(), limits].concat());
    let (client, object) = (&mut broker.client(), &bucket.objects("log")[0]);
    fs::remove_file(object).unwrap();
    assert!(Command::new("mkfifo").arg(object).status().unwrap().success());

    // The first lookup times out, but its thread keeps waiting for the object.
    assert_eq!(ask(client, 9, 0).error_code, 7);
    assert_eq!(ask(client, 9, i64::MAX).error_code, 0);
    assert_eq!(ask(client, 9, -5).offset, RECORDS - 1);
    assert!(broker.stop());
    fs::File::options().read(true).write(true).open(object).unwrap();
}

#[test]
fn invalid_topic_configs_are_rejected_and_total_retention_applies() {
    let (_disk, bucket, broker) = tiered();
    let client = &mut broker.client();
    for (key, value) in [
        ("cleanup.policy", "compact"),
        ("local.retention.bytes", "-3"),
        ("retention.ms", "0"),
        ("remote.storage.enable", "false"),
    ] {
        assert_eq!(client.set_config("t", key, value), 40, "{key}");
    }
    assert_eq!(client.set_config("t", "retention.ms", "1"), 0);
    eventually(|| bucket.objects("log").is_empty());
    assert_eq!(ask(client, 10, -2).offset, RECORDS);
}

#[test]
fn unsupported_plugin_settings_are_named_without_their_values() {
    let bucket = Bucket::new();
    for setting in [
        "remote.log.storage.manager.class.name=a.Manager",
        "remote.log.metadata.manager.class.name=a.Manager",
        "rsm.config.storage.backend.class=a.Backend",
        "rsm.config.storage.root=s3://user:s3cret@bucket",
        "rsm.config.encryption.enabled=True",
        "rsm.config.storage.proxy.password=s3cret",
        "rsm.config.storage.aws.secret.access.key=${file:s3cret}",
    ] {
        let settings = [bucket.settings(), vec![setting]].concat();
        let output = Disk::new().assert_refused("d", &settings, setting.split('=').next().unwrap());
        assert!(!output.contains("s3cret"), "{output}");
    }
    let url = [bucket.settings(), vec!["rsm.config.storage.root=file:///mnt/a"]].concat();
    Disk::new().assert_refused("d", &url, "`file:///mnt/a`");
    fs::remove_dir(&bucket.dir).unwrap();
    Disk::new().assert_refused("d", &bucket.settings(), "bucket directory");
}
