//! A standalone broker whose disks go away and return, and topic changes that are interrupted.

use std::fs;

use crate::client::{Client, TestBroker};
use crate::disk::Disk;
use crate::slow_disk::Traced;

const RECREATE: &[&str] = &["--recreate-lost-partitions"];
const STORAGE_ERROR: i16 = 56;

fn strays(disk: &Disk, dir: &str) -> usize {
    testkit::names(disk.path(dir)).iter().filter(|name| name.ends_with("-stray")).count()
}

/// Returns whether each partition of a topic has a leader.
fn leaders(broker: &TestBroker, topic: &str) -> Vec<bool> {
    broker.client().metadata(topic).partitions.iter().map(|it| it.leader_id.0 >= 0).collect()
}

#[test]
fn topics_keep_their_partition_count_without_a_disk() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    for (topic, partitions) in [("wide", 4), ("first", 1), ("second", 1)] {
        broker.client().create(topic, partitions);
        broker.client().append(topic, &["kept"]);
    }
    let id = broker.client().metadata("second").topic_id;
    assert!(broker.stop());
    let is_on_d1 = |name: &str| fs::exists(disk.path(&format!("d1/{name}"))).unwrap();
    let wide: Vec<_> = (0..4).map(|index| is_on_d1(&format!("wide-{index}"))).collect();
    assert_eq!(wide, [true, false, true, false]);
    assert!(!is_on_d1("second-0"));

    for _ in 0..2 {
        let broker = disk.start("d1", &[]);
        assert_eq!(
            (leaders(&broker, "wide"), leaders(&broker, "second")),
            (wide.clone(), vec![false])
        );
        assert!(broker.stop());
    }
    let broker = disk.start("d1,d2", &[]);
    assert_eq!(broker.client().append("second", &["next"]), 1);
    assert!(broker.stop());

    assert!(disk.start("d1", RECREATE).stop());
    let broker = disk.start("d1", &[]);
    assert_eq!(leaders(&broker, "wide"), [true; 4]);
    assert_eq!(broker.client().metadata("second").topic_id, id);
    assert_eq!(broker.client().append("second", &["new"]), 0);
    assert_eq!(broker.client().append("wide", &["next"]), 1);
}

#[test]
fn an_offline_partition_is_not_recreated() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    broker.client().create("wide", 2);
    assert!(broker.stop());
    let segment = disk.path(&format!("d2/wide-1/{:020}.log", 0));
    fs::remove_file(&segment).unwrap();
    fs::create_dir(&segment).unwrap();
    let broker = disk.start("d1,d2", RECREATE);
    assert_eq!(leaders(&broker, "wide"), [true, false]);
}

#[test]
fn a_topic_on_a_missing_disk_keeps_its_config() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    for topic in ["here", "away"] {
        broker.client().create(topic, 1);
        assert_eq!(broker.client().set_config(topic, "retention.ms", "-1"), 0);
    }
    assert!(broker.stop());
    let broker = disk.start("d1", &[]);
    assert_eq!(broker.client().set_config("away", "retention.ms", "1"), STORAGE_ERROR);
    assert_eq!(broker.client().set_config("here", "retention.ms", "5000"), 0);
    assert!(broker.stop());
    let broker = disk.start("d1", RECREATE);
    assert_eq!(broker.client().set_config("away", "max.message.bytes", "5000"), 0);
    let stored = fs::read_to_string(disk.path("d1/alluvium-topics.properties")).unwrap();
    assert!(stored.contains("away/retention.ms=-1\n"), "{stored}");
}

#[test]
fn a_returning_disk_brings_back_no_deleted_topic() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    for topic in ["deleted", "recreated"] {
        broker.client().create(topic, 2);
    }
    assert!(broker.stop());
    let broker = disk.start("d1", &[]);
    assert_eq!(broker.client().delete(4, "deleted"), 0);
    assert_eq!(broker.client().delete(4, "recreated"), 0);
    broker.client().create("recreated", 1);
    assert!(broker.stop());
    assert!(disk.start("d1", &[]).stop());
    let broker = disk.start("d1,d2", &["auto.create.topics.enable=false"]);
    assert_eq!((leaders(&broker, "deleted"), leaders(&broker, "recreated")), (vec![], vec![true]));
    assert_eq!(strays(&disk, "d2"), 2);
}

#[test]
fn a_failed_or_interrupted_creation_leaves_no_topic() {
    let (disk, fixed) = (Disk::new(), ["auto.create.topics.enable=false"]);
    let broker = disk.start("d1", &fixed);
    // The directory of an earlier topic makes the third partition fail.
    let other = format!("version: 0\ntopic_id: {}", crate::disk::id("other"));
    disk.write("d1/failed-2/partition.metadata", other);
    assert_ne!(broker.client().try_create("failed", 3), 0);
    fs::remove_dir_all(disk.path("d1/failed-2")).unwrap();
    broker.client().create("killed", 3);
    let id = alluvium_record_format::Uuid::from_bytes(
        broker.client().metadata("killed").topic_id.into_bytes(),
    );
    assert!(broker.stop());
    disk.write("d1/alluvium-partitions.properties", format!("killed/{id}=0"));
    let broker = disk.start("d1", &fixed);
    assert_eq!((leaders(&broker, "failed"), leaders(&broker, "killed")), (vec![], vec![]));
    assert_eq!((broker.client().try_create("failed", 3), strays(&disk, "d1")), (0, 3));
}

#[test]
fn a_failed_creation_deletes_no_directory_that_was_copied_in() {
    let disk = Disk::new();
    let broker = disk.start("d1", &["log.retention.ms=-1"]);
    disk.partition("d1", "t");
    let (id, other) = (disk.path("d1/t-0/partition.metadata"), disk.path("d1/t-1"));
    fs::create_dir(&other).unwrap();
    fs::copy(&id, format!("{other}/partition.metadata")).unwrap();
    fs::remove_file(id).unwrap();
    assert_ne!(broker.client().try_create("t", 2), 0);
    assert!(fs::exists(disk.path(&format!("d1/t-0/{:020}.log", 0))).unwrap());
}

#[test]
fn no_partition_is_created_in_the_mount_point_of_an_unmounted_disk() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    let (mounted, unmounted) = (disk.path("d2"), disk.path("unmounted"));
    alluvium_segment::Io::new().rename(mounted.as_ref(), unmounted.as_ref()).unwrap();
    fs::create_dir(&mounted).unwrap();
    broker.client().create("new", 2);
    assert!(fs::exists(disk.path("d1/new-1")).unwrap());
}

#[test]
fn only_an_empty_duplicate_partition_is_set_aside() {
    let disk = Disk::new();
    let broker = disk.start("d1,d2", &[]);
    broker.client().create("t", 1);
    broker.client().append("t", &["kept"]);
    assert!(broker.stop());
    disk.write(&format!("d2/t-0/{:020}.log", 0), "");
    let broker = disk.start("d2,d1", &[]);
    assert_eq!((broker.client().append("t", &["next"]), strays(&disk, "d2")), (1, 1));
    assert!(broker.stop());
    disk.partition("d2", "t");
    assert!(crate::cluster::refusal(disk.settings("d1,d2", &[])).contains("exists in both"));
}

#[test]
fn a_creation_that_a_full_disk_left_half_done_can_be_repeated() {
    if !testkit::strace::is_available() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let [data, first, second] = ["data", "data/t-0", "data/t-1"].map(|it| root.join(it));
    let args = ["--listen", "127.0.0.1:0", "--data", data.to_str().unwrap()];
    let full = ("/^(mkdir|rename)", "error=ENOSPC");
    let (mut traced, addr) = Traced::inject(full, &[&first, &second], root.join("trace"), &args);
    // The broker can then create this partition, but not remove it.
    fs::create_dir(&first).unwrap();
    let mut client = Client::connect(addr);
    assert_ne!(client.try_create("t", 2), 0);
    assert!(first.join("partition.metadata").exists());
    traced.detach();
    client.create("t", 2);
    assert_eq!(client.append("t", &["a"]), 0);
}
