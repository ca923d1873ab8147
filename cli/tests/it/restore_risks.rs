//! `restore` takes the safe action, or needs a choice, where records would be lost or revived.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use alluvium_metadata::{Message, schemas};
use alluvium_record_format::Uuid;

use crate::fixture::{Host, KRAFT, batch, batch_of, file, patched};
use crate::install::{OLD, topic};

pub(crate) const NEW: Uuid = Uuid::from_bytes([2; 16]);
pub(crate) const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

pub(crate) fn configured(id: Uuid, replicas: &[i32], configs: &[(&str, &str)]) -> Vec<Message> {
    let configs = configs.iter().map(|(key, it)| Message::topic_config("t", key, Some(it)));
    topic("t", id, replicas, 1).into_iter().chain(configs).collect()
}

/// Backs up a node with this metadata, and then deletes its partition.
pub(crate) fn lost(metadata: &[Message]) -> Host {
    let host = Host::with_topic(&[]);
    host.node("d", metadata);
    host.exits(0, "backup d b");
    host.remove("d/t-0");
    host
}

pub(crate) fn re_create(host: &Host) {
    host.write(&file(0, "log"), "");
    host.write("d/t-0/partition.metadata", format!("version: 0\ntopic_id: {NEW}"));
    host.node("d", &topic("t", NEW, &[1], 1));
    host.remove(crate::fixture::POINTS);
    host.remove("d/replication-offset-checkpoint");
}

#[test]
fn only_an_old_compacted_replica_is_left_to_replication() {
    let brief = ("delete.retention.ms", "1");
    let rows: [(&[i32], &[_], bool); 5] = [
        (&[2, 1], &[COMPACT, brief], false),
        (&[1, 2], &[("cleanup.policy", "compact,delete"), brief], false),
        (&[2, 1], &[COMPACT], true),
        (&[2, 1], &[("cleanup.policy", "delete"), brief], true),
        (&[1], &[COMPACT, brief], true),
    ];
    for (replicas, configs, is_restored) in rows {
        let host = lost(&configured(OLD, replicas, configs));
        for line in ["restore b --node r --dry-run", "restore b --node r"] {
            assert_eq!(host.exits(0, line).text().contains("not restored: t-0"), !is_restored);
        }
        assert_eq!(host.path("r/t-0").exists(), is_restored, "{replicas:?} {configs:?}");
        assert!(!host.run("doctor r").text().contains("no directory"));
        assert!(!host.path("r/alluvium-restore-unfinished").exists());
        host.exits(if is_restored { 0 } else { 2 }, "restore b d --topic t");
        host.exits(0, "restore b --node all --accept stale-replica");
        assert_eq!(host.offsets("all/t-0").len(), 9);
    }
}

#[test]
fn a_new_backup_of_an_outdated_replica_is_outdated() {
    let mut metadata = configured(OLD, &[2, 1], &[COMPACT]);
    let host = lost(&metadata);
    host.exits(0, "restore b --node r").assert_stdout("must be in sync by");
    host.exits(2, "restore b d --to-offset 7").assert_stderr("--accept stale-replica");

    let stopped = Host::with_topic(&[]);
    stopped.node("d", &metadata);
    let log = format!("d/__cluster_metadata-0/{:020}.log", 0);
    stopped.edit(&log, |it| *it = patched(it.clone(), 35, &1000_i64.to_be_bytes()));
    stopped.exits(0, "backup d b");
    stopped.exits(0, "restore b --node r").assert_stdout("not restored: t-0");

    metadata[1] = metadata[1].clone().with("Isr", vec![2]);
    lost(&metadata).exits(0, "restore b --node r").assert_stdout("not restored: t-0");
}

#[test]
fn the_last_in_sync_replica_is_not_left_empty() {
    let mut metadata = configured(OLD, &[1, 2], &[COMPACT, ("delete.retention.ms", "1")]);
    metadata[1] = metadata[1].clone().with("Isr", vec![1]);
    let host = lost(&metadata);
    host.exits(2, "restore b --node r").assert_stderr("no other replica");
    assert!(!host.path("r").exists());
}

#[test]
fn a_re_created_topic_gets_its_predecessors_records_only_by_choice() {
    let host = lost(&topic("t", OLD, &[1], 1));
    host.node(
        "d",
        &[topic("t", NEW, &[2], 1), topic("u", Uuid::from_bytes([3; 16]), &[1], 1)].concat(),
    );
    host.partition("d/u-0");
    host.exits(0, "backup d b");
    host.exits(0, "restore b elsewhere");
    assert!(!host.path("elsewhere/t-0").exists());
    host.write("formatted/meta.properties", KRAFT);
    host.exits(2, "restore b formatted --topic t").assert_stderr("created again");

    re_create(&host);
    host.exits(0, "backup d b");
    host.exits(0, "restore b r");
    assert!(host.offsets("r/t-0").is_empty() && host.offsets("b --topic t").is_empty());
    host.exits(0, "restore b d --topic t");
    assert_eq!(host.offsets("d/t-0").len(), 9, "the runbook for a deleted topic");
    host.remove("d/t-0");
    for lost in ["d", "other", "formatted"] {
        host.exits(2, &format!("restore b {lost} --topic t"))
            .assert_stderr(&format!("--topic-id {OLD}"));
    }
    for choice in ["--run 1", &format!("--topic-id {OLD}")] {
        host.exits(0, &format!("restore b d --topic t --replace {choice}"));
        assert_eq!(host.offsets("d/t-0").len(), 9);
    }
}

#[test]
fn a_backup_of_a_restored_topic_does_not_hide_its_commits() {
    for is_restored in [true, false] {
        let host = Host::with_topic(&[]);
        host.commit(4);
        host.exits(0, "backup d b");
        host.remove("d/t-0");
        re_create(&host);
        let commits = format!("d/__consumer_offsets-0/{:020}.log", 0);
        let saved = std::fs::read(host.path(&commits)).unwrap();
        host.write(&file(0, "log"), patched(batch(0), 35, &7_i64.to_be_bytes()));
        if is_restored {
            host.exits(0, "restore b d --topic t --replace");
        }
        host.write(&commits, saved);
        host.exits(0, "backup d b");
        let script = host.exits(0, "restore b --topic t --print commits");
        assert_eq!(script.text().contains("\nt,0,4"), is_restored, "{}", script.text());
    }
}

#[test]
fn a_topic_that_would_delete_more_is_refused() {
    let forever = ("retention.ms", "-1");
    let rows: [(_, &[_], _); 5] = [
        (forever, &[COMPACT], 2),
        (COMPACT, &[("cleanup.policy", "delete")], 2),
        (forever, &[("retention.ms", "60000")], 2),
        (forever, &[forever, ("retention.bytes", "100")], 2),
        (forever, &[forever, ("retention.bytes", "100000")], 0),
    ];
    for (old, new, code) in rows {
        let host = lost(&configured(OLD, &[1], &[old]));
        host.node("n", &configured(NEW, &[1], new));
        host.exits(code, "restore b n");
        assert_eq!(host.path("n/t-0").exists(), code == 0);
        host.exits(0, "restore b n --replace --accept topic-config-differs");
    }
}

#[test]
fn a_node_is_restored_only_where_its_config_looks() {
    let host = lost(&topic("t", OLD, &[1], 1));
    host.remove("d");
    let [old, new] = ["d", "new"].map(|it| host.path(it).display().to_string());
    for dirs in [format!("{old}\nmetadata.log.dir={new}"), new] {
        host.write("server", format!("node.id=1\nlog.dirs={dirs}"));
        host.exits(2, "restore b --node --config server").assert_stderr("log.dirs");
        assert!(!host.path("d").exists());
    }
    assert!(!host.exits(0, "restore b --node new --config server").stderr.contains("log.dirs"));
}

#[test]
fn one_of_several_voters_is_restored_only_by_choice() {
    for (voters, code) in [(&[1][..], 0), (&[2, 3], 0), (&[1, 2, 3], 2)] {
        let host = Host::with_topic(&[]);
        let voters: Vec<_> = voters.iter().map(|it| serde_json::json!({ "voterId": it })).collect();
        let state = serde_json::json!({ "currentVoters": voters });
        host.write("d/__cluster_metadata-0/quorum-state", state.to_string());
        host.exits(0, "backup d b");
        host.exits(code, "restore b --node r");
        assert_eq!(host.path("r").exists(), code == 0);
        host.exits(0, "restore b --node r --accept voter");
    }
}

#[test]
fn an_intact_copy_is_preferred_to_a_longer_one_with_a_hole() {
    let host = Host::with_topic(&[]);
    host.node("d", &topic("t", OLD, &[1, 2], 1));
    host.exits(0, "backup d b/1");
    host.write("d/meta.properties", KRAFT.replace("id=1", "id=2"));
    host.write(&file(9, "log"), batch(9));
    host.write("d/replication-offset-checkpoint", "0\n1\nt 0 10\n");
    host.remove(&file(3, "log"));
    host.exits(1, "backup d b/2");
    host.exits(1, "restore b r").assert_stderr("committed offsets 9..10");
    assert_eq!(host.offsets("r/t-0"), (0..9).collect::<Vec<_>>());
}

#[test]
fn a_limit_inside_the_compacted_part_is_no_success() {
    let host = Host::with_topic(&[COMPACT]);
    host.exits(0, "compact d/t-0");
    host.exits(0, "backup d b");
    host.exits(1, "restore b r --to-offset 4").assert_stderr("compacted-past-limit");
    host.exits(0, "restore b later --to-offset 6");
}

#[test]
fn the_summary_names_the_groups_and_the_scripts_set_them_with_credentials() {
    let (host, state) = (Host::with_topic(&[]), "__share_group_state");
    host.commit(4);
    host.node("d", &[topic("t", OLD, &[1], 1), topic(state, NEW, &[1], 1)].concat());
    let key =
        Message::new(&schemas::SHARE_SNAPSHOT_KEY).with("GroupId", "jobs").with("TopicId", OLD);
    let value = Message::new(&schemas::SHARE_SNAPSHOT_VALUE).with("StartOffset", 3_i64);
    let record = batch_of(0, &key.encode().unwrap(), &value.encode().unwrap());
    host.write(&format!("d/{state}-0/{:020}.log", 0), record);
    host.exits(0, "backup d b");
    host.node("n", &topic("t", NEW, &[1], 1));
    let run = host.exits(0, "restore b n --topic t");
    for text in
        [" old\nrestored 1 partition", "restored: share group \"jobs\"", "restored: group \"it's\""]
    {
        run.assert_stdout(text);
    }
    assert!(run.text().ends_with("`restore --print commits`\n"));

    for tool in ["topics", "consumer-groups", "share-groups"] {
        let path = format!("bin/kafka-{tool}.sh");
        let body = "[ \"$3 $4\" = '--command-config my admin' ] || exit 9";
        host.write(&path, format!("#!/bin/sh\n{body}; echo {tool} $5\n"));
        std::fs::set_permissions(host.path(&path), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let script = ["topics", "commits"]
        .map(|it| host.exits(0, &format!("restore b --print {it}")).text().to_owned())
        .concat();
    assert!(script.contains("kafka-share-groups.sh <<'END'\nt,0,3\n"), "{script}");
    let (mut shell, path) =
        (Command::new("sh"), format!("{}:/usr/bin:/bin", host.path("bin").display()));
    let output = shell
        .args(["-c", &script])
        .env("PATH", path)
        .env("COMMAND_CONFIG", "my admin")
        .output()
        .unwrap();
    assert!(
        output.stdout.ends_with(b"consumer-groups --group=it's\nshare-groups --group=jobs\n"),
        "{output:?}"
    );
}

#[test]
fn newer_metadata_of_another_node_counts() {
    let host = lost(&configured(OLD, &[2, 1], &[COMPACT]));
    host.rename("b", "all/1");
    host.node("e", &configured(OLD, &[2, 1], &[COMPACT, ("delete.retention.ms", "1")]));
    host.write("e/meta.properties", KRAFT.replace("id=1", "id=2"));
    host.write(
        "e/__cluster_metadata-0/quorum-state",
        r#"{"currentVoters":[{"voterId":1},{"voterId":2}]}"#,
    );
    host.exits(0, "backup e all/2");
    host.write("server", "node.id=1");
    for line in
        ["restore all --node r --config server", "restore all/1 --node s --metadata-log-dir e"]
    {
        host.exits(2, line).assert_stderr("--accept voter");
        host.exits(2, &format!("{line} --accept voter,left-to-replication"))
            .assert_stderr("ran on later");
    }
}

#[test]
fn a_script_fails_if_the_commits_of_its_topic_are_pruned() {
    let host = Host::with_topic(&[]);
    host.commit(4);
    host.exits(0, "backup d b");
    host.remove("d/t-0");
    host.node("d", &topic("u", NEW, &[2], 1));
    host.exits(0, "backup d b --keep 1");
    host.exits(1, "restore b --topic t --print commits").assert_stderr("auto.offset.reset");
}

#[test]
fn a_resumed_restore_does_not_trust_a_partition_that_has_shrunk() {
    for base in [0, 3, 6] {
        let host = Host::new();
        host.partition("d/a-0");
        host.exits(0, "backup d b");
        let part = host.objects("log").pop().unwrap();
        testkit::flip_last(&part);
        host.exits(1, "restore b r");
        testkit::flip_last(&part);
        let done = ["r/a-0", "r/t-0"].into_iter().find(|it| host.path(it).exists()).unwrap();
        host.remove(&format!("{done}/{base:020}.log"));
        host.exits(2, "restore b r").assert_stderr("already exists");
        host.exits(0, "restore b r --replace");
        assert_eq!(host.offsets(done).len(), 9);
    }
}

#[test]
fn the_cleaner_checkpoint_stands_for_an_unknown_default_policy() {
    for was_compacted in [false, true] {
        let host = Host::with_topic(&[]);
        host.node("d", &configured(OLD, &[2, 1], &[("delete.retention.ms", "1")]));
        if was_compacted {
            host.write("d/cleaner-offset-checkpoint", "0\n1\nt 0 6\n");
        }
        host.exits(0, "backup d b");
        host.exits(if was_compacted { 0 } else { 2 }, "restore b --node r");
        if !was_compacted {
            host.write("server", "node.id=1");
            host.exits(0, "restore b --node r --config server");
        }
        assert_eq!(host.path("r/t-0").exists(), !was_compacted);
    }
}

#[test]
fn the_config_shows_a_voter_without_election_state() {
    let host = lost(&topic("t", OLD, &[1], 1));
    for (voters, code) in [("2@b:1, 1@a:1", 2), ("2@b:1,3@c:1", 0)] {
        host.write("server", format!("node.id=1\ncontroller.quorum.voters={voters}"));
        let run = host.exits(code, "restore b --node r --config server");
        assert_eq!(run.stderr.contains("--accept voter"), code == 2);
    }
}

#[test]
fn more_partitions_and_another_cluster_get_a_warning() {
    let host = lost(&topic("t", OLD, &[1], 1));
    let mut wider = topic("t", NEW, &[1], 1);
    wider.push(wider[1].clone().with("PartitionId", 1));
    host.node("n", &wider);
    host.write("n/meta.properties", KRAFT.replace("test", "other"));
    host.exits(0, "restore b n").assert_stderr("keys map to other ones");
    host.remove("d");
    host.rename("n", "d");
    host.run("backup d b --accept-loss").assert_stderr("--run 1 has the old one");
}
