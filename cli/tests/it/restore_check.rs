//! `diff BACKUP DIR` fails if a node lacks what its backup had.

use alluvium_record_format::Uuid;

use crate::fixture::{Host, batch, batch_of, file, patched};
use crate::install::{OLD, topic};
use crate::restore_risks::{COMPACT, NEW, configured};

const FOREVER: (&str, &str) = ("retention.ms", "-1");

#[test]
fn only_retention_and_compaction_explain_a_missing_record() {
    let expiring = ("retention.ms", "1");
    let rows: [(_, fn(&Host), _); 11] = [
        (
            ("retention.ms", "9000000000000"),
            |it| it.write(crate::fixture::STARTS, "0\n1\nt 0 2\n"),
            1,
        ),
        (FOREVER, |it| it.write(&file(9, "log"), batch(9)), 0),
        (FOREVER, |it| it.remove("d/t-0"), 1),
        (FOREVER, |it| it.remove(&file(0, "log")), 1),
        (FOREVER, |it| it.remove(&file(3, "log")), 1),
        (FOREVER, |it| it.write(&file(6, "log"), batch(6)), 1),
        (FOREVER, |it| it.write(&file(8, "log"), batch_of(8, b"k", b"other")), 1),
        (COMPACT, |it| drop(it.exits(0, "compact d/t-0")), 0),
        (COMPACT, |it| it.write(&file(6, "log"), ""), 1),
        (expiring, |it| it.remove(&file(0, "log")), 0),
        (expiring, |it| it.write(crate::fixture::STARTS, "0\n1\nt 0 9\n"), 0),
    ];
    for (config, change, code) in rows {
        let host = Host::with_topic(&[config]);
        host.exits(0, "backup d b");
        change(&host);
        let before = host.state("d");
        host.exits(code, "diff b d");
        assert_eq!(host.state("d"), before);
    }
}

#[test]
fn a_new_topic_needs_the_records_the_config_and_the_commits() {
    let configs = [FOREVER, ("max.message.bytes", "5000")];
    let host = Host::with_topic(&configs);
    host.exits(0, "backup d b");
    host.node("n", &configured(NEW, &[1, 2], &[FOREVER]));
    host.exits(1, "diff b n").assert_stderr("no replica");
    host.exits(0, "restore b n").assert_stdout("not restored: the config of t");
    host.exits(1, "diff b n").assert_stderr("max.message.bytes=5000");
    host.node("n", &configured(NEW, &[1, 2], &configs));
    assert_eq!(host.json("diff b n --json")[0]["partitions"], 1);
    host.commit(4);
    host.exits(0, "backup d b");
    host.exits(1, "diff b n").assert_stderr("no commit for t-0");
    host.write("n/t-0/partition.metadata", format!("version: 0\ntopic_id: {OLD}"));
    host.exits(1, "diff b n").assert_stderr("no replica");
}

#[test]
fn other_replicas_excuse_no_empty_one() {
    let host = Host::with_topic(&[]);
    host.node("d", &configured(OLD, &[1, 2], &[FOREVER]));
    host.exits(0, "backup d b/1");
    host.write("d/meta.properties", crate::fixture::KRAFT.replace("id=1", "id=2"));
    host.exits(2, "diff b/1 d").assert_stderr("no backup of this node");
    host.exits(0, "backup d b/2");
    host.exits(0, "diff b d");
    host.remove("d/t-0");
    host.write(&file(0, "log"), "");
    host.exits(1, "diff b/1 b/2 d").assert_stderr("offsets 0..9");
}

/// A missing topic ID is not a different one, so it proves no deletion.
#[test]
fn a_partition_that_was_saved_without_a_topic_id_is_compared() {
    for has_metadata in [true, false] {
        let host = Host::new();
        if has_metadata {
            host.node("d", &configured(OLD, &[1], &[FOREVER]));
        }
        host.exits(0, "backup d b");
        host.node("d", &configured(OLD, &[1], &[FOREVER]));
        assert_eq!(host.json("diff b d --json")[0]["partitions"], 1);
        host.remove(&file(3, "log"));
        host.exits(1, "diff b d").assert_stderr("offsets 3..6");
        host.remove("d/t-0");
        host.exits(1, "diff b d").assert_stderr("no replica");
    }
}

#[test]
fn only_intact_metadata_that_continues_the_backup_proves_a_deletion() {
    let (host, other) = (Host::new(), topic("u", NEW, &[2], 1));
    host.exits(0, "backup d without-ids");
    host.node("d", &[topic("t", OLD, &[1], 1), other.clone()].concat());
    host.exits(0, "backup d b");
    host.remove("d/t-0");
    host.node("d", &[topic("t", Uuid::from_bytes([3; 16]), &[1], 1), other.clone()].concat());
    host.exits(0, "diff b d").assert_stderr("the topic was deleted");
    host.node("d", &[other, topic("v", Uuid::from_bytes([4; 16]), &[2], 1)].concat());
    host.exits(0, "diff b d").assert_stderr("the topic was deleted");
    host.exits(1, "diff without-ids d").assert_stderr("no replica");
    host.edit(&format!("d/__cluster_metadata-0/{:020}.log", 0), |log| log.extend(batch(4)));
    host.exits(1, "diff b d").assert_stderr("no replica");
}

/// Unreadable commits yield no groups, which must not pass for a backup without groups.
#[test]
fn unreadable_saved_commits_fail_the_check() {
    let host = Host::with_topic(&[FOREVER]);
    host.commit(4);
    let log = format!("d/__consumer_offsets-0/{:020}.log", 0);
    host.edit(&log, |log| log.extend(batch_of(1, &[0, 1, 0x7f], b"a truncated key")));
    host.exits(0, "backup d b");
    host.node("n", &configured(NEW, &[1], &[FOREVER]));
    host.exits(2, "restore b n --topic t").assert_stdout("restored 1 partition");
    host.exits(2, "diff b n").assert_stdout("incomplete");
}

#[test]
fn a_missing_generation_fails_the_check_once() {
    let host = Host::with_topic(&[FOREVER]);
    host.exits(0, "backup d b");
    host.write(&file(9, "log"), batch(9));
    host.exits(0, "backup d b");
    host.remove(&file(9, "log"));
    let mut objects = testkit::files_below(&host.path("b"));
    objects.retain(|it| it.extension().is_some_and(|it| it == "backup"));
    std::fs::remove_file(objects.iter().max().unwrap()).unwrap();
    for line in ["diff b d --json", "diff b d --json --topic t"] {
        let findings = &host.exits(1, line).objects()[0]["findings"];
        assert_eq!(findings.to_string().matches("generation 2 is missing").count(), 1, "{line}");
    }
}

#[test]
fn a_replica_that_the_commit_check_cannot_read_fails_it() {
    let host = Host::with_topic(&[FOREVER]);
    host.commit(4);
    host.exits(0, "backup d b");
    host.exits(0, "diff b d --topic t");
    host.write("d/__consumer_offsets-0/partition.metadata", "corrupt");
    host.run("diff b d --topic t").assert_stdout("incomplete");
}

/// A missing partition directory does not show that its groups belong to another node.
#[test]
fn only_the_assignment_excuses_a_missing_commit_partition() {
    let host = Host::with_topic(&[FOREVER]);
    host.commit(4);
    host.exits(0, "backup d b");
    host.remove("d/__consumer_offsets-0");
    for (replica, code) in [(1, 1), (2, 0)] {
        let offsets = topic("__consumer_offsets", Uuid::from_bytes([9; 16]), &[replica], 0);
        host.node("d", &[configured(OLD, &[1], &[FOREVER]), offsets].concat());
        let output = host.exits(code, "diff b d --topic t");
        assert_eq!(output.stderr.contains("no commit for t-0"), code == 1);
    }
}

/// Replaces the only copy of `t-0` with an empty log that starts at `start`.
fn empty_at(host: &Host, start: i64) {
    host.remove("d/t-0");
    host.write("d/t-0/partition.metadata", format!("version: 0\ntopic_id: {OLD}"));
    host.write(&file(start, "log"), "");
}

#[test]
fn an_only_copy_may_delete_the_records_that_had_expired_before_the_backup() {
    let host = Host::with_topic(&[("retention.ms", "1000")]);
    host.exits(0, "backup d b");
    host.exits(0, "retain --set cleanup.policy=delete d/t-0");
    host.exits(0, "diff b d").assert_stderr("offsets 0..9 have been deleted by retention");

    let host = Host::with_topic(&[]);
    host.write("server", "process.roles=broker\nnode.id=1\nlog.dirs=d\nlog.retention.ms=1000");
    host.exits(0, "backup d b --config server");
    empty_at(&host, 9);
    host.exits(0, "diff b d --config server").assert_stderr("deleted by retention");
}

#[test]
fn an_emptied_only_copy_fails_unless_the_backup_proves_the_expiry() {
    let expiring = ("retention.ms", "1000");
    let rows: [(&str, &[_], _, _); 5] = [
        ("retention was shortened", &[("retention.ms", "9000000000000")], OLD, 9),
        ("the broker's default was unknown", &[], OLD, 9),
        ("the topic was compacted", &[expiring, COMPACT], OLD, 9),
        ("the log ends too early", &[expiring], OLD, 0),
        ("the topic is another one", &[expiring], NEW, 9),
    ];
    for (case, saved, id, start) in rows {
        let host = Host::with_topic(saved);
        host.exits(0, "backup d b");
        empty_at(&host, start);
        host.write("d/t-0/partition.metadata", format!("version: 0\ntopic_id: {id}"));
        host.node("d", &configured(id, &[1], &[expiring]));
        let run = host.run("diff b d --topic t");
        assert!(run.code == Some(1) && run.stderr.contains("0..9"), "{case}: {}", run.stderr);
    }
}

/// Kafka dates such a segment by its last write, which the backup does not record.
#[test]
fn records_without_timestamps_are_not_known_to_have_expired() {
    let host = Host::with_topic(&[("retention.ms", "86400000")]);
    host.remove("d/t-0");
    host.write("d/t-0/partition.metadata", format!("version: 0\ntopic_id: {OLD}"));
    let undated = (0..9).flat_map(|offset| patched(batch(offset), 27, &[0xff; 16]));
    host.write(&file(0, "log"), undated.collect::<Vec<_>>());
    host.exits(0, "backup d b");
    empty_at(&host, 9);
    host.exits(1, "diff b d").assert_stderr("offsets 0..9");
}
