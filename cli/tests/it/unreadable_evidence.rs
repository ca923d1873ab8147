//! A file that cannot be read never counts as absent, and so never causes a deletion or a gap.

use std::fs::set_permissions;
use std::os::unix::fs::{PermissionsExt, symlink};

use crate::fixture::{EPOCHS, Host, STARTS, batch, file};
use crate::process::run_unprivileged;

#[test]
fn retention_deletes_nothing_while_a_file_that_could_forbid_it_is_unreadable() {
    let named = "retain --set cleanup.policy=delete --set retention.ms=1 d/t-0";
    let cases = [
        (STARTS, named),
        ("d/t-0/alluvium-remote-segments", named),
        // A named policy would make these two irrelevant.
        ("d/cleaner-offset-checkpoint", "retain --set retention.ms=1 d/t-0"),
        ("d/t-0/alluvium-config.properties", "retain --set retention.ms=1 d/t-0"),
    ];
    for (name, line) in cases {
        for is_dangling in [false, true] {
            let host = Host::new();
            host.write(name, "x");
            if is_dangling {
                host.remove(name);
                symlink("unmounted", host.path(name)).unwrap();
            }
            let run = host.run(line);
            assert!(host.path(&file(0, "log")).exists(), "{name} {is_dangling}: {}", run.text());
        }
    }
    let intact = Host::new();
    intact.exits(0, "retain --set cleanup.policy=delete --set retention.ms=1 d/t-0");
    assert!(!intact.path(&file(0, "log")).exists());
}

#[test]
fn a_metadata_log_that_ends_below_its_producer_snapshot_is_not_trusted() {
    let host = Host::new();
    host.metadata("d", &[("retention.ms", "1")]);
    host.write("d/__cluster_metadata-0/00000000000000000099.snapshot", "");
    host.refuses("retain d/t-0", "00000000000000000099.snapshot");
}

#[test]
fn readers_refuse_a_partition_whose_records_are_in_a_swap_file() {
    let host = Host::new();
    host.rename(&file(3, "log"), &file(3, "log.swap"));
    let dumps = ["dump d/t-0", "dump --format jsonl d/t-0", "lookup d/t-0 --offset 4"];
    for line in dumps.into_iter().chain(["stat d/t-0", "salvage d/t-0 t-0", "diff d/t-0 d/t-0"]) {
        host.refuses(line, "run `alluvium recover` first");
    }
    host.refuses("transactions d", "run `alluvium recover` first");
    host.run("recover d");
    assert_eq!(host.offsets("d/t-0").len(), 9);
}

#[test]
fn a_broker_epoch_or_an_internal_topic_identifies_a_kafka_disk() {
    let host = Host::new();
    host.remove("d/meta.properties");
    host.write("broker", "log.retention.ms=1");
    host.refuses("retain --config broker d/t-0", "no meta.properties");
    host.remove(crate::fixture::MARKER);
    host.write("d/__consumer_offsets-0/00000000000000000000.log", "");
    host.refuses("retain --config broker d/t-0", "no meta.properties");
    host.remove(&file(0, "log"));
    host.write(STARTS, "0\n1\nt 0 0\n");
    host.run("recover --all d/t-0");
    assert_eq!(host.text(STARTS), "0\n1\nt 0 0\n", "the partition may be tiered");
}

#[test]
fn copies_of_a_topic_config_must_agree() {
    let host = Host::new();
    host.write("d/alluvium-topics.properties", "t/retention.ms=-1");
    host.write("e/alluvium-topics.properties", "t/retention.ms=1");
    host.write("broker", format!("log.dirs={}", host.path("e").display()));
    host.refuses("retain --config broker d/t-0", "disagree");
}

/// Lets other users read every file except `closed`. Recovery has closed its own files to them.
fn share_all_but(host: &Host, closed: &str) {
    for path in testkit::files_below(&host.path("d")) {
        let mode = if path == host.path(closed) { 0o000 } else { 0o644 };
        set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    }
}

#[test]
fn verify_checks_the_other_files_of_a_partition_with_an_unreadable_segment() {
    for base in [6, 9] {
        let host = Host::new();
        host.write(&file(9, "log"), batch(9));
        host.exits(0, "recover --all d/t-0");
        host.exits(0, "verify d/t-0");
        host.write(&file(10, "snapshot"), "corrupt");
        host.write("d/t-0/partition.metadata", "corrupt");
        host.write(EPOCHS, "0\n3\n1 0\n3 10\n2 10\n");
        host.write("d/t-0/copy.log", "");
        share_all_but(&host, &file(base, "log"));
        for line in ["verify --json d", "verify --json d/t-0"] {
            let run = run_unprivileged(host.0.path(), line).exits(2);
            let objects = run.objects();
            let kinds: Vec<_> = objects.iter().filter_map(|it| it["kind"].as_str()).collect();
            assert_eq!(kinds, ["name", "snapshot", "metadata", "epoch-file"], "{base}: {line}");
            assert_eq!(run.stderr.matches("Permission denied").count(), 1, "{}", run.stderr);
        }
    }
}

#[test]
fn verify_reports_a_lost_segment_before_an_unreadable_last_one() {
    let host = Host::new();
    host.write(&file(9, "log"), batch(9));
    host.exits(0, "recover --all d/t-0");
    host.remove(&file(3, "log"));
    host.exits(1, "verify d/t-0").assert_stdout("offsets-missing");
    share_all_but(&host, &file(9, "log"));
    run_unprivileged(host.0.path(), "verify d/t-0").exits(2).assert_stdout("offsets-missing");
}
