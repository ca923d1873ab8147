//! Backups and restores do not take missing evidence for a deletion, or for permission.

use alluvium_metadata::Message;

use crate::fixture::{EPOCHS, Host, KRAFT, batch, batch_of, file};
use crate::install::{OLD, topic};
use crate::restore_risks::{COMPACT, NEW, configured, lost, re_create};

const FOREVER: (&str, &str) = ("retention.ms", "-1");
const BRIEF: (&str, &str) = ("delete.retention.ms", "1");

fn set_voters(host: &Host, ids: &[i32]) {
    let voters: Vec<_> = ids.iter().map(|it| serde_json::json!({ "voterId": it })).collect();
    let state = serde_json::json!({ "currentVoters": voters });
    host.write("d/__cluster_metadata-0/quorum-state", state.to_string());
}

#[test]
fn a_node_that_has_begun_again_proves_no_deletion() {
    let host = Host::with_topic(&[]);
    let identity = format!("{KRAFT}directory.id={OLD}\n");
    host.write("d/meta.properties", &identity);
    host.exits(0, "backup d b");
    re_create(&host);
    // A client has created the topic again, and has written more than the backup has.
    host.write(&file(9, "log"), batch(9));
    host.write("d/meta.properties", format!("{KRAFT}directory.id={NEW}\n"));
    host.exits(2, "backup d b --keep 1").assert_stderr("--accept-loss");
    host.refuses("restore b --node --accept missing-evidence", "no history in common");
    host.exits(0, "restore b --node --replace --dry-run").assert_stdout("restore 1 partition");
    host.exits(0, "restore b --node --replace");
    assert_eq!((host.offsets("d/t-0").len(), host.text("d/meta.properties")), (9, identity));
    let names = testkit::names(host.path("d"));
    assert_eq!(names.iter().filter(|it| it.ends_with("-stray")).count(), 3, "{names:?}");
    host.exits(0, "diff b d");
    host.exits(0, "backup d b");
}

#[test]
fn a_continued_metadata_log_proves_a_deletion() {
    let mut metadata = configured(OLD, &[1], &[]);
    let host = lost(&metadata);
    metadata.push(Message::remove_topic(OLD));
    host.node("d", &metadata);
    host.exits(0, "restore b --node --replace").assert_stderr("the topic was deleted");
    host.exits(0, "diff b d");
    host.exits(1, "diff b d --topic t");
}

#[test]
fn an_unknown_topic_id_is_refused_until_the_metadata_is_supplied() {
    let host = lost(&topic("t", OLD, &[1], 1));
    re_create(&host);
    host.rename("d/__cluster_metadata-0", "controller/__cluster_metadata-0");
    host.refuses("restore b d --topic t", "--metadata-log-dir");
    host.exits(0, "restore b d --topic t --metadata-log-dir controller");
    assert!(host.text("d/t-0/partition.metadata").contains(&NEW.to_string()));
}

#[test]
fn a_lost_quorum_leaves_no_table_to_replication() {
    for (voters, code) in [(&[1, 2, 3][..], 0), (&[1, 4, 5], 2), (&[1], 2)] {
        let host = Host::with_topic(&[]);
        host.node("d", &configured(OLD, &[1, 2, 3], &[COMPACT, BRIEF]));
        set_voters(&host, voters);
        host.exits(0, "backup d b");
        host.exits(code, "restore b --node r --accept voter");
        assert_eq!(host.path("r/t-0").exists(), code == 0);
        host.exits(0, "restore b --node s --accept voter,left-to-replication");
        assert_eq!(host.path("s/t-0").exists(), code == 0);
    }
    let controller = Host::with_topic(&[]);
    controller.remove("d");
    controller.node("d", &configured(OLD, &[2, 3], &[COMPACT, BRIEF]));
    set_voters(&controller, &[1]);
    controller.exits(0, "backup d b");
    controller.exits(2, "restore b --node r").assert_stderr("each needs --accept stale-replica");
    controller.exits(0, "restore b --node r --accept stale-replica");
    controller.exits(0, "diff b r");
    controller.node("r", &configured(NEW, &[2], &[]));
    controller.exits(1, "diff b r");
}

#[test]
fn a_config_adds_no_disk_to_a_directory_that_it_does_not_list() {
    let host = Host::with_topic(&[]);
    host.exits(0, "backup d b");
    host.write(&file(9, "log"), batch(9));
    host.write("server", "process.roles=broker\nnode.id=1\nlog.dirs=d\nmetadata.log.dir=d");
    testkit::copy_dir(&host.path("d"), &host.path("copy"), |_| true);
    let before = host.state("d");
    for (dir, flags) in [("scratch", ""), ("copy", ""), ("node", "--node")] {
        host.exits(0, &format!("restore b {dir} {flags} --config server --replace"));
        assert_eq!(host.offsets(&format!("{dir}/t-0")).len(), 9);
        assert_eq!(host.state("d"), before);
    }
}

#[test]
fn a_copy_starts_later_than_another_only_for_a_known_reason() {
    for (config, first_epoch, start) in
        [(FOREVER, 0, 0), (COMPACT, 0, 0), (FOREVER, 3, 3), (("retention.bytes", "1"), 0, 3)]
    {
        let host = Host::with_topic(&[]);
        host.node("d", &configured(OLD, &[1, 2], &[config]));
        host.exits(0, "backup d b/1");
        host.write("d/meta.properties", KRAFT.replace("id=1", "id=2"));
        for extension in ["log", "index", "timeindex"] {
            host.remove(&file(0, extension));
        }
        host.write(EPOCHS, format!("0\n1\n1 {first_epoch}\n"));
        host.run("backup d b/2");
        host.exits(0, "restore b r");
        assert_eq!(host.offsets("r/t-0")[0], start, "{config:?}");
    }
}

#[test]
fn a_salvage_does_not_explain_a_lost_start() {
    for is_reported in [true, false] {
        let host = Host::with_topic(&[FOREVER]);
        host.exits(0, "backup d b");
        host.write(&file(0, "log"), "");
        if is_reported {
            host.remove(&file(0, "log"));
            host.exits(1, "backup d b --keep 1");
        }
        host.run("salvage d/t-0 --replace");
        for _ in 0..2 {
            host.exits(1, "backup d b --keep 1");
        }
        assert_eq!(host.offsets("b --run 1").len(), 9);
        host.exits(0, "backup d b --keep 1 --accept-loss");
    }
}

#[test]
fn a_retention_warning_names_only_an_expired_topic() {
    for (limit, has_expired) in [("1000", true), ("9000000000000", false)] {
        let host = Host::with_topic(&[]);
        host.write("server", format!("node.id=1\nlog.retention.ms={limit}"));
        host.exits(0, "backup d b --config server");
        for line in ["restore b --node r --dry-run", "restore b --node r"] {
            assert_eq!(host.exits(0, line).stderr.contains("retention"), has_expired);
        }
    }
}

#[test]
fn a_longer_partition_with_other_records_is_not_as_new_as_the_backup() {
    let host = Host::with_topic(&[]);
    host.exits(0, "backup d b");
    host.write(
        &file(6, "log"),
        (6..12).flat_map(|it| batch_of(it, b"k", b"new")).collect::<Vec<_>>(),
    );
    host.exits(1, "restore b --node").assert_stderr("--replace");
    host.exits(0, "restore b --node --replace");
    host.exits(0, "diff b d");
}

#[test]
fn a_longer_stray_replica_is_named() {
    let host = Host::with_topic(&[]);
    host.exits(0, "backup d b");
    host.write(&file(9, "log"), batch(9));
    host.rename("d/t-0", &format!("d/t-0.{:032}-stray", 7));
    host.exits(1, "restore b --node").assert_stderr("7-stray has later records");
}
