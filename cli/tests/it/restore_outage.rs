//! A restore brings back only what replication cannot, and raises no false alarm.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_metadata::Message;
use alluvium_record_format::Uuid;

use crate::fixture::{EPOCHS, Host, KRAFT, STARTS, batch, file, patched};
use crate::install::{OLD, topic};
use crate::restore_risks::{COMPACT, NEW, configured};

/// Returns the metadata of the replicated topic `t` and the unreplicated topic `u`.
fn two_topics() -> Vec<Message> {
    [topic("t", OLD, &[1, 2], 1), topic("u", NEW, &[1], 1)].concat()
}

fn backed_up(metadata: &[Message]) -> Host {
    let host = Host::with_topic(&[]);
    host.partition("d/u-0");
    host.write("d/u-0/partition.metadata", format!("version: 0\ntopic_id: {NEW}"));
    host.node("d", metadata);
    host.exits(0, "backup d b");
    host
}

#[test]
fn only_the_named_partitions_are_installed() {
    let host = backed_up(&two_topics());
    let run = host.exits(0, "restore b --node r --only u-0");
    assert!(!run.stderr.contains("elect"), "{}", run.stderr);
    run.assert_stdout("not restored: t-0 (left to replication)");
    assert_eq!((host.offsets("r/u-0").len(), host.path("r/t-0").exists()), (9, false));
    assert_eq!(host.text("r/meta.properties"), KRAFT);

    for line in ["restore b --node all", "restore b --node named --only t-0,u-0"] {
        let stderr = host.exits(0, line).stderr;
        assert_eq!(stderr.matches("warning: t-0: other brokers have replicas").count(), 1);
    }
}

#[test]
fn a_wrong_list_of_partitions_is_an_error() {
    let host = backed_up(&two_topics());
    host.exits(2, "restore b --node r --only=").assert_stderr("error: u-0: no other replica");
    assert!(!host.path("r").exists());
    host.exits(1, "restore b --node r --only u-0,x-0").assert_stderr("error: x-0: run 1 has no");

    let mut metadata = two_topics();
    metadata.extend(configured(OLD, &[], &[COMPACT, ("delete.retention.ms", "1")]).split_off(2));
    backed_up(&metadata)
        .exits(2, "restore b --node r --only t-0,u-0")
        .assert_stderr("stale-replica");
}

#[test]
fn live_metadata_that_waits_for_the_node_refuses_its_restore() {
    let host = backed_up(&two_topics());
    let rows: [(i32, &[i32], &[i32], i32); 6] = [
        (-1, &[1], &[], 2),
        (-1, &[], &[1], 2),
        (1, &[1], &[], 2),
        (-1, &[], &[2], 0),
        (2, &[2], &[], 0),
        (1, &[1, 2], &[], 0),
    ];
    for (leader, isr, last, code) in rows {
        let mut live = two_topics();
        let partition = live[1].clone().with("Leader", leader).with("Isr", isr.to_vec());
        live[1] = partition.with("LastKnownElr", last.to_vec());
        host.node("live", &live);
        // An empty replica would lead too.
        for only in ["", "--only u-0"] {
            let line = format!("restore b --node r --metadata-log-dir live --dry-run {only}");
            let stderr = host.exits(code, &line).stderr;
            assert_eq!(stderr.contains("--accept stale-leader"), code == 2, "{stderr}");
            host.exits(0, &format!("{line} --accept stale-leader"));
        }
    }
}

#[test]
fn a_new_cluster_gets_a_deleted_topic_only_by_name() {
    let host = backed_up(&two_topics());
    host.remove("d/u-0");
    let other = topic("v", Uuid::from_bytes([3; 16]), &[2], 1);
    host.node("d", &[topic("t", OLD, &[1, 2], 1), other].concat());
    host.exits(0, "backup d b");
    let script = host.exits(0, "restore b --print topics");
    assert!(script.text().contains("--topic=t") && !script.text().contains("--topic=u"));
    host.exits(0, "restore b --print topics --topic u").assert_stdout("--topic=u");

    host.node("n", &topic("t", Uuid::from_bytes([4; 16]), &[1], 1));
    host.exits(0, "restore b n").assert_stdout("not restored: u-0");
    assert_eq!((host.offsets("n/t-0").len(), host.path("n/u-0").exists()), (9, false));
    host.exits(0, "diff b n").assert_stdout("compared 1 partition with the backup; 1 skipped");
    host.exits(0, "restore b plain");
    assert_eq!(host.offsets("plain/u-0").len(), 9);
}

#[test]
fn a_controllers_backup_supplies_the_replication_factor() {
    let host = Host::with_topic(&[]);
    host.remove("d/__cluster_metadata-0");
    host.write("d/alluvium-cluster.properties", "metadata.offset=1\n");
    host.node("c", &topic("t", OLD, &[1, 2], 1));
    host.write("c/meta.properties", KRAFT.replace("id=1", "id=9"));
    host.exits(0, "backup d b/1");
    host.exits(0, "backup c b/9");
    host.exits(0, "restore b --print topics").assert_stdout("--replication-factor 2");
}

#[test]
fn a_copy_that_was_purged_to_its_end_is_still_the_newest() {
    let host = Host::with_topic(&[]);
    host.node("d", &topic("t", OLD, &[1, 2], 1));
    host.exits(0, "backup d b/1");
    host.write("d/meta.properties", KRAFT.replace("id=1", "id=2"));
    host.write(&file(9, "log"), batch(9));
    host.write(EPOCHS, "0\n1\n1 10\n");
    host.exits(0, "backup d b/2");
    host.exits(0, "restore b r").assert_stdout("to 10");
}

#[test]
fn a_quiet_replica_may_expire_or_be_purged_but_not_be_empty() {
    for (retention, start, code) in [("1", 9, 0), ("-1", 9, 0), ("1", 0, 1), ("-1", 0, 1)] {
        let host = Host::with_topic(&[]);
        host.node("d", &configured(OLD, &[2, 1], &[("retention.ms", retention)]));
        host.exits(0, "backup d b");
        host.remove("d/t-0");
        host.write(&file(start, "log"), "");
        host.write(STARTS, format!("0\n1\nt 0 {start}\n"));
        let label = if code == 0 { "warning: t-0" } else { "error: t-0" };
        host.exits(code, "diff b d").assert_stderr(label);
    }
}

#[test]
fn the_internal_topics_of_a_zookeeper_disk_are_compared() {
    let host = Host::new();
    host.write("d/meta.properties", "version=0\nbroker.id=1\ncluster.id=test\n");
    host.partition("d/__transaction_state-0");
    host.exits(0, "backup d b");
    let counts = |host: &Host| {
        let result = host.json("diff b d --json").remove(0);
        format!("{} {} {}", result["result"], result["partitions"], result["skipped"])
    };
    assert_eq!(counts(&host), r#""complete" 2 0"#);
    host.remove("d/__transaction_state-0");
    assert_eq!(counts(&host), r#""incomplete" 1 0"#);
    host.write("d/meta.properties", "version=0\nbroker.id=1\ncluster.id=other\n");
    assert_eq!(counts(&host), r#""complete" 1 1"#);
}

#[test]
fn a_missing_permission_is_neither_corruption_nor_a_pass() {
    let metadata = format!("d/__cluster_metadata-0/{:020}.log", 0);
    let rows: [(&str, &[&str]); 5] = [
        (&metadata, &["verify d", "doctor d", "topics d", "diff b d"]),
        ("d/meta.properties", &["verify d", "doctor d", "diff b d"]),
        ("d/t-0/partition.metadata", &["verify d", "doctor d"]),
        (&file(6, "log"), &["verify d", "doctor d"]),
        ("d/t-0", &["verify d", "doctor d"]),
    ];
    for (path, lines) in rows {
        let host = Host::with_topic(&[]);
        host.exits(0, "backup d b");
        let (path, mode) = (host.path(path), PermissionsExt::from_mode);
        std::fs::set_permissions(&path, mode(0o000)).unwrap();
        for line in lines {
            let run = crate::process::run_unprivileged(host.0.path(), line).exits(2);
            let output = format!("{}{}", run.text(), run.stderr);
            assert!(output.contains("Permission denied"), "{output}");
            let alarms = ["damage", "will not", "-stray", "not in the directory"];
            assert!(!alarms.iter().any(|it| output.contains(it)), "{output}");
        }
        std::fs::set_permissions(&path, mode(0o700)).unwrap();
    }
}

#[test]
fn live_metadata_also_covers_a_new_topic_and_an_earlier_restore() {
    let host = backed_up(&two_topics());
    let awaiting = |name, id| {
        let mut records = topic(name, id, &[1, 2], 1);
        records[1] = records[1].clone().with("Leader", -1).with("Isr", vec![1]);
        records
    };
    host.node("live", &[two_topics(), awaiting("new", Uuid::from_bytes([3; 16]))].concat());
    let line = "restore b --node r --metadata-log-dir live";
    host.exits(2, line).assert_stderr("error: new-0: Kafka would elect this node");

    host.exits(0, "restore b --node r");
    host.node("live", &[awaiting("t", OLD), topic("u", NEW, &[1], 1)].concat());
    host.exits(0, line).assert_stderr("warning: t-0: Kafka will elect");
}

#[test]
fn an_older_backup_of_another_broker_revives_no_topic() {
    let host = backed_up(&two_topics());
    host.rename("b", "all/1");
    host.remove("d/u-0");
    let later = ["v", "w"]
        .into_iter()
        .zip(3..)
        .map(|it| Message::topic(it.0, Uuid::from_bytes([it.1; 16])));
    let configs = Message::topic_config("t", "retention.ms", Some("-1"));
    host.node("d", &[topic("t", OLD, &[1, 2], 1), later.collect(), vec![configs]].concat());
    host.write("d/meta.properties", KRAFT.replace("id=1", "id=2"));
    host.exits(0, "backup d all/2");
    let script = host.exits(0, "restore all --print topics");
    assert!(script.text().contains("--topic=t") && !script.text().contains("--topic=u"));
}

#[test]
fn a_quiet_only_copy_may_be_purged_or_expire_after_the_backup() {
    let host = Host::with_topic(&[("retention.ms", "-1")]);
    host.exits(0, "backup d b");
    host.write(STARTS, "0\n1\nt 0 9\n");
    host.exits(0, "diff b d").assert_stderr("warning: t-0: offsets 0..9");

    // The backup must end within the limit, so a slow machine needs the longer one.
    for limit_ms in [3_000, 30_000] {
        let host = Host::with_topic(&[("retention.ms", &limit_ms.to_string())]);
        let (now, started) = (SystemClock.now().get(), Instant::now());
        host.write(&file(9, "log"), patched(batch(9), 35, &now.to_be_bytes()));
        host.exits(0, "backup d b");
        let Some(rest) = Duration::from_millis(limit_ms).checked_sub(started.elapsed()) else {
            continue;
        };
        std::thread::sleep(rest + Duration::from_millis(10));
        host.write(STARTS, "0\n1\nt 0 10\n");
        return host.exits(0, "diff b d").assert_stderr("deleted by retention");
    }
    panic!("the backup took over 30 s");
}
