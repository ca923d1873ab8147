//! `--accept-loss` accepts only the losses that it names or that an earlier run has reported.

use crate::backup_runs::remove_segments;
use crate::fixture::{Host, KRAFT};

const ACCEPT: &str = "backup d b --keep 1 --accept-loss";

#[test]
fn every_kind_of_loss_needs_a_report_or_its_name() {
    for (lost, name) in [
        ("d/t-0/00000000000000000006.log", "t"),
        ("d/t-0", "t-0"),
        ("d/__cluster_metadata-0", "__cluster_metadata"),
    ] {
        for flags in [&["", "=u", ""][..], &[&*format!("=u,{name}")]] {
            let host = Host::with_topic(&[]);
            host.exits(0, "backup d b");
            host.remove(lost);
            for (flag, count) in flags.iter().zip(1..) {
                let is_open = count < flags.len();
                let run = host.exits(is_open.into(), &format!("{ACCEPT}{flag}"));
                run.assert_stderr(if is_open { "to a later run" } else { "accepted the loss" });
                assert!(!is_open || host.offsets("b --run 1").len() == 9, "{lost}");
            }
            host.exits(0, "backup d b");
        }
    }
}

#[test]
fn a_vanished_disk_is_reported_before_it_is_accepted() {
    let host = Host::with_topic(&[]);
    host.rename("d/t-0", "e/t-0");
    host.write("e/meta.properties", KRAFT);
    host.write("broker", format!("log.dirs={0}/d,{0}/e", host.0.path().display()));
    host.exits(0, "backup d b --config broker");
    host.remove("e");
    host.exits(1, ACCEPT).assert_stderr("this run lacks");
    host.exits(0, ACCEPT);
}

#[test]
fn neither_a_grown_loss_nor_a_killed_run_counts_as_reported() {
    let host = Host::with_topic(&[]);
    host.exits(0, "backup d b");
    remove_segments(&host, &[6]);
    host.exits(1, "backup d b");
    host.remove("b/alluvium-runs/0000000002.run");
    host.exits(1, ACCEPT);
    remove_segments(&host, &[3]);
    host.exits(1, ACCEPT).assert_stderr("lost offsets 3..6");
    assert_eq!(host.offsets("b --generation 2").len(), 6);
    host.exits(0, ACCEPT);
}

#[test]
fn flushed_records_that_no_run_has_copied_are_a_loss() {
    let host = Host::with_topic(&[]);
    host.write("d/recovery-point-offset-checkpoint", "0\n1\nt 0 12\n");
    host.exits(1, ACCEPT).assert_stderr("9..12: they were flushed");
    let total = host.json(&format!("{ACCEPT} --json")).pop().unwrap();
    assert_eq!(total["total"]["findings"][0]["kind"], "accepted-loss");
    host.exits(0, "backup d b");
}
