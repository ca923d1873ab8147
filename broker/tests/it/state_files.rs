//! The broker's own log directories and state files, in the format of release 0.1.0.

use kafka_protocol::messages::InitProducerIdRequest;

use crate::disk::{Disk, assert_intact, await_retention};

const CONFIGS: &str = "d1/alluvium-topics.properties";

/// The fixtures' records are years old, so these keys expire each topic that follows its defaults.
const EXPIRING: [&str; 2] = ["log.retention.hours=168", "alluvium.retention.by.timestamp=true"];

fn own_disk() -> Disk {
    let disk = Disk::new();
    disk.format("d1", "");
    disk.format("d2", "");
    for topic in ["forever", "compacted", "plain"] {
        disk.partition("d2", topic);
    }
    disk
}

#[test]
fn configs_survive_reordered_and_lost_directories() {
    let disk = own_disk();
    disk.write(CONFIGS, "forever/retention.ms=-1\ncompacted/cleanup.policy=compact\n");
    for dirs in ["d2,d1", "d1,d2", "d2"] {
        let broker = disk.start(dirs, &EXPIRING);
        await_retention(&mut broker.client(), "plain");
        assert_intact(&mut broker.client(), &["forever", "compacted"]);
        assert!(broker.stop());
    }
}

#[test]
fn producer_ids_continue_and_ineffective_keys_do_not_stop_retention() {
    let disk = own_disk();
    disk.write("d1/alluvium-producer-ids.properties", "next=7000\n");
    disk.write(CONFIGS, "plain/remote.storage.enable=true\n");
    let broker = disk.start(
        "d1,d2",
        &[EXPIRING[0], EXPIRING[1], &format!("metadata.log.dir={}", disk.path("unused"))],
    );
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    assert_eq!(broker.client().call(4, &request).producer_id.0, 7000);
    await_retention(&mut broker.client(), "plain");
}

#[test]
fn changed_broker_default_applies_after_a_restart() {
    let disk = own_disk();
    let broker = disk.start("d1,d2", &["log.retention.ms=-1"]);
    assert_eq!(broker.client().set_config("plain", "max.message.bytes", "5000"), 0);
    assert_intact(&mut broker.client(), &["plain"]);
    assert!(broker.stop());
    await_retention(&mut disk.start("d1,d2", &EXPIRING).client(), "plain");
}

#[test]
fn uncertain_config_deletes_nothing_until_it_is_set_again() {
    let [invalid, outdated, lost] = [(); 3].map(|()| own_disk());
    invalid.write(CONFIGS, "forever/retention.ms=never\n");
    outdated.write(CONFIGS, "forever/retention.ms=-1\n");
    outdated.write("d2/alluvium-topics.properties", "forever/retention.ms=1\n");
    lost.write("d2/cleaner-offset-checkpoint", "0\n1\nforever 0 2\n");
    for disk in [invalid, outdated, lost] {
        assert!(disk.start("d1,d2", &EXPIRING).stop());
        let broker = disk.start("d1,d2", &EXPIRING);
        await_retention(&mut broker.client(), "plain");
        assert_intact(&mut broker.client(), &["forever"]);
        assert_eq!(broker.client().set_config("forever", "retention.ms", "1"), 0);
        await_retention(&mut broker.client(), "forever");
    }
}

#[test]
fn losing_every_copy_of_the_configs_deletes_nothing() {
    let disk = own_disk();
    disk.write(CONFIGS, "forever/retention.ms=-1\n");
    assert!(disk.start("d1,d2", &EXPIRING).stop());
    for file in ["d1", "d2"].iter().flat_map(|it| std::fs::read_dir(disk.path(it)).unwrap()) {
        let file = file.unwrap();
        if file.file_name().to_str().unwrap().starts_with("alluvium") {
            std::fs::remove_file(file.path()).unwrap();
        }
    }
    disk.write("d2/alluvium-topics.properties", "");
    assert!(disk.start("d1,d2", &EXPIRING).stop());
    let broker = disk.start("d1,d2", &EXPIRING);
    assert_eq!(broker.client().set_config("compacted", "retention.ms", "1"), 0);
    await_retention(&mut broker.client(), "compacted");
    assert_intact(&mut broker.client(), &["forever"]);
}

#[test]
fn the_mount_point_of_a_missing_disk_is_not_formatted() {
    let disk = own_disk();
    assert!(disk.start("d1,d2", &["log.retention.ms=-1"]).stop());
    let (mounted, unmounted) = (disk.path("d2"), disk.path("unmounted"));
    alluvium_segment::Io::new().rename(mounted.as_ref(), unmounted.as_ref()).unwrap();
    disk.assert_refused("d1,d2", &[], "mount its disk");
    // A new disk is accepted next to the old one, or once that is given up.
    for dirs in ["d1,unmounted,d3", "d1,d3"] {
        assert!(disk.start(dirs, &EXPIRING).stop());
    }
    disk.assert_refused("d1,d2,d3", &[], "mount its disk");
    assert!(disk.start("d1,d2,d3", &["--recreate-lost-partitions"]).stop());
    assert!(disk.start("d1,d2,d3", &EXPIRING).stop());
}

#[test]
fn a_truncated_config_file_deletes_nothing() {
    let disk = own_disk();
    disk.write(CONFIGS, "forever/retention.ms=31536000000000\n");
    assert!(disk.start("d1,d2", &EXPIRING).stop());
    let text = std::fs::read_to_string(disk.path(CONFIGS)).unwrap();
    for name in [CONFIGS, "d2/alluvium-topics.properties"] {
        disk.write(name, &text[..text.find("ms=3").unwrap() + 4]);
    }
    let broker = disk.start("d1,d2", &EXPIRING);
    assert_eq!(broker.client().set_config("compacted", "retention.ms", "1"), 0);
    await_retention(&mut broker.client(), "compacted");
    assert_intact(&mut broker.client(), &["forever"]);
}

#[test]
fn a_copy_that_missed_a_change_is_ignored() {
    let (disk, other) = (own_disk(), "d2/alluvium-topics.properties");
    disk.write(CONFIGS, "forever/retention.ms=-1\nplain/retention.ms=-1\n");
    let broker = disk.start("d1,d2", &EXPIRING);
    let before = std::fs::read(disk.path(other)).unwrap();
    assert_eq!(broker.client().set_config("plain", "retention.ms", "1"), 0);
    assert!(broker.stop());
    // As after a kill between the two writes.
    disk.write(other, before);
    let broker = disk.start("d2,d1", &EXPIRING);
    await_retention(&mut broker.client(), "plain");
    assert_intact(&mut broker.client(), &["forever"]);
}

#[test]
fn a_copy_that_cannot_be_replaced_is_deleted() {
    let (disk, other) = (own_disk(), "d2/alluvium-topics.properties");
    let broker = disk.start("d1,d2", &["log.retention.ms=-1"]);
    std::fs::create_dir(disk.path(&format!("{other}.tmp"))).unwrap();
    assert_eq!(broker.client().set_config("forever", "retention.ms", "-1"), 0);
    assert!(!std::fs::exists(disk.path(other)).unwrap());
}

#[test]
fn corrupt_config_file_stops_startup() {
    for text in ["forever/retention.ms=\\u12", "\0\0\0\0\0\0\0\0", "forever.retention.ms=-1\n"] {
        let disk = own_disk();
        disk.write(CONFIGS, text);
        disk.assert_refused("d1,d2", &[], "alluvium-topics.properties");
    }
}

#[test]
fn a_changed_config_file_stops_the_startup_until_its_checksum_is_deleted() {
    let disk = own_disk();
    let broker = disk.start("d1,d2", &[]);
    assert_eq!(broker.client().set_config("plain", "retention.ms", "9000000"), 0);
    assert!(broker.stop());
    let edited =
        std::fs::read_to_string(disk.path(CONFIGS)).unwrap().replace("=9000000", "=1000000");
    disk.write(CONFIGS, &edited);
    disk.assert_refused("d1,d2", &[], "delete the checksum line");
    disk.write(CONFIGS, edited.split_once('\n').unwrap().1);
    assert_intact(&mut disk.start("d1,d2", &[]).client(), &["forever", "plain"]);
}
