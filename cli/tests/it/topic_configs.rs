//! `retain` and `compact` find each topic's config, and never delete on a guess.

use crate::fixture::Host;

#[test]
fn retention_follows_a_metadata_log_on_another_disk() {
    for (properties, flag) in [
        ("log.dirs=m,d", ""),
        ("\u{feff}log.dirs = m , d/\r", ""),
        ("log.dirs=d\nmetadata.log.dir=m", ""),
        ("", "--metadata-log-dir m"),
        ("", "--metadata-log-dir m/__cluster_metadata-0"),
    ] {
        let host = Host::new();
        host.write("server", format!("{properties}\nlog.retention.hours=168\n"));
        for (config, left) in [
            (("retention.ms", "-1"), 9),
            (("cleanup.policy", "compact"), 9),
            (("retention.ms", "5"), 0),
        ] {
            host.metadata("m", &[config]);
            host.exits(0, &format!("retain --config server {flag} d"));
            assert_eq!(host.offsets("d/t-0").len(), left, "{properties} {flag} {config:?}");
        }
    }
}

#[test]
fn a_kraft_node_without_its_metadata_log_needs_explicit_values() {
    let host = Host::new();
    host.write("server", "log.retention.hours=1\nlog.cleanup.policy=compact,delete\n");
    for command in ["retain", "compact"] {
        for flags in ["", "--config server", "--config server --set segment.ms=9"] {
            host.refuses(&format!("{command} {flags} d/t-0"), "--metadata-log-dir");
        }
        host.refuses(&format!("{command} --metadata-log-dir typo d/t-0"), "typo");
        host.exits(0, &format!("{command} --dry-run d/t-0")).assert_stderr("a real run would stop");
    }
    // The file's time limit does not come along, and one run does not block the next.
    for (bytes, first) in [(400, 3), (1, 6)] {
        host.exits(0, &format!("retain --set cleanup.policy=delete --config server --set retention.bytes={bytes} d/t-0"));
        assert_eq!(host.offsets("d/t-0")[0], first);
    }
}

#[test]
fn a_zookeeper_disk_needs_a_policy_and_prints_its_other_assumptions() {
    for (line, policy, assumed, left) in [
        ("retain", "delete", "retention.ms=3600000", 0),
        ("compact", "compact", "delete.retention.ms=", 4),
    ] {
        let host = Host::new();
        host.write("d/meta.properties", "version=0\nbroker.id=1\n");
        host.write("server", "log.retention.hours=1\n");
        host.refuses(&format!("{line} --config server d/t-0"), "states its cleanup.policy");
        let run =
            host.exits(0, &format!("{line} --config server --set cleanup.policy={policy} d/t-0"));
        assert!(run.stderr.contains("assuming") && run.stderr.contains(assumed), "{}", run.stderr);
        assert_eq!(host.offsets("d/t-0").len(), left);
    }
}

#[test]
fn coordinator_topics_are_compacted_whatever_the_broker_default() {
    let host = Host::new();
    host.write("server", "log.cleanup.policy=delete\nlog.retention.hours=1\n");
    for dir in ["d/__consumer_offsets-7", "d/__transaction_state-0"] {
        host.partition(dir);
        host.exits(0, &format!("retain --config server {dir}"));
        host.exits(0, &format!("compact --config server {dir}"));
        assert_eq!(host.offsets(dir), [5, 6, 7, 8]);
    }
    host.metadata("d", &[]);
    let line = "compact --set cleanup.policy=compact d/__cluster_metadata-0";
    host.refuses(line, "the metadata log cannot be compacted");
}

#[test]
fn a_partition_missing_from_the_metadata_is_kept_and_blocks_no_other() {
    let host = Host::new();
    host.partition("d/other-0");
    host.metadata("d", &[]);
    host.write("server", "log.retention.hours=1\n");
    assert!(host.exits(2, "retain --config server d").stderr.contains("other-0"));
    assert_eq!((host.offsets("d/other-0").len(), host.offsets("d/t-0").len()), (9, 0));
}

#[test]
fn reindex_uses_the_topics_index_interval() {
    let host = Host::new();
    host.metadata("m", &[("index.interval.bytes", "1")]);
    host.exits(0, "reindex --metadata-log-dir m d");
    assert_eq!(host.path(&crate::fixture::file(0, "index")).metadata().unwrap().len(), 16);
}

#[test]
fn explicit_values_replace_a_corrupt_metadata_log() {
    for (line, missing, left) in [
        ("retain --set retention.bytes=400", "cleanup.policy=delete", 6),
        ("retain --set cleanup.policy=delete", "retention.bytes=400", 6),
        (
            "compact --set cleanup.policy=compact --set delete.retention.ms=9",
            "min.compaction.lag.ms=0",
            4,
        ),
    ] {
        let host = Host::new();
        // The readable part may be outdated, so its time limit must not apply.
        host.metadata("d", &[("retention.ms", "1")]);
        host.edit("d/__cluster_metadata-0/00000000000000000000.log", |log| log.extend([7; 99]));
        host.refuses(&format!("{line} d/t-0"), missing.split_once('=').unwrap().0);
        host.exits(1, &format!("{line} --set {missing} d/t-0"));
        assert_eq!(host.offsets("d/t-0").len(), left, "{line}");
    }
}

#[test]
fn the_doctor_summary_says_when_checks_were_skipped() {
    let host = Host::new();
    let summary = || host.run("doctor --root none d").text().lines().last().unwrap().to_owned();
    assert!(summary().starts_with("incomplete"));
    host.metadata("d", &[]);
    assert!(!summary().contains("incomplete"));
}

#[test]
fn doctor_compares_a_high_cleaner_checkpoint_with_the_log_end() {
    let host = Host::new();
    host.write("d/cleaner-offset-checkpoint", "0\n1\nt 0 50\n");
    assert!(host.run("doctor --root none d").text().contains("says 50, the log ends at 9"));
}

#[test]
fn a_torn_tail_does_not_change_the_reported_size_limit() {
    let host = Host::new();
    host.crash();
    assert!(
        host.run("retain --set cleanup.policy=delete --set retention.bytes=400 d/t-0")
            .text()
            .contains("the limit of 400\n")
    );
}
