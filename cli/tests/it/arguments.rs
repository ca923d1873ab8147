//! Several directories, config spellings, and flags that change what counts as healthy.

use crate::fixture::{Host, file, transactional};
use crate::process::command;

#[test]
fn commands_continue_through_several_directories() {
    for line in [
        "stat",
        "epochs",
        "checkpoints",
        "residency",
        "doctor --now 0",
        "recover",
        "reindex",
        "retain --set cleanup.policy=delete --set retention.bytes=1",
        "compact --set cleanup.policy=compact",
    ] {
        let host = Host::new();
        host.partition("e/u-0");
        let run = host.exits(2, &format!("{line} d/t-0 absent e/u-0"));
        assert!(run.text().contains("t-0") && run.text().contains("u-0"), "{line}");
        assert!(run.stderr.contains("absent"), "{line}: {}", run.stderr);
        host.exits(line.starts_with("doctor").into(), &format!("{line} d/t-0 e/u-0"));
    }
}

#[test]
fn configs_accept_broker_names_variables_and_any_case() {
    for flags in [
        "--set log.retention.hours=1 --set preallocate=FALSE",
        "--set retention.ms=${env:KEEP}h --set log.preallocate=False",
        "--config server",
    ] {
        let host = Host::new();
        host.metadata("d", &[]);
        host.write("server", "log.retention.hours=${env:KEEP}\nlog.preallocate=fAlSe\n");
        let line = format!("retain --set cleanup.policy=delete --now 3601004 d/t-0 {flags}");
        let mut retain = command(host.0.path(), &line.split(' ').collect::<Vec<_>>());
        let output = retain.env("KEEP", "1").output().unwrap();
        assert!(output.status.success(), "{flags}: {output:?}");
        assert_eq!(host.offsets("d/t-0")[0], 3, "{flags}");
    }
    Host::new().refuses("retain --set retention.ms=${env:ALLUVIUM_UNSET} d", "ALLUVIUM_UNSET");
}

#[test]
fn broker_names_replace_a_corrupt_metadata_log() {
    let host = Host::new();
    host.metadata("d", &[]);
    host.edit("d/__cluster_metadata-0/00000000000000000000.log", |log| log[70] ^= 1);
    host.exits(1, "retain --set log.cleanup.policy=delete --set log.retention.bytes=1 d/t-0");
    assert_eq!(host.offsets("d/t-0"), [6, 7, 8]);
}

#[test]
fn reindex_keeps_healthy_indexes_of_another_interval() {
    let host = Host::new();
    let original = host.state("d/t-0");
    host.exits(0, "reindex --set log.index.interval.bytes=1 d");
    let dense = host.state("d/t-0");
    assert!(dense != original);
    assert_eq!(host.exits(0, "reindex d").text(), "d/t-0: no changes needed\n");
    assert!(host.state("d/t-0") == dense);
    host.edit(&file(3, "index"), |index| index[7] ^= 1);
    let rebuilt = format!("rebuilt offset and time index of {}\n", file(3, "log"));
    assert_eq!(host.exits(0, "reindex d").text(), rebuilt);
    host.exits(0, "reindex --force d");
    assert!(host.state("d/t-0") == original);
}

#[test]
fn doctor_measures_every_age_from_now() {
    let host = Host::new();
    host.edit(&file(6, "log"), |log| log.extend(transactional(9)));
    let finds = |now: &str| {
        let lines = host.json(&format!("doctor --json --set cleanup.policy=compact --now {now} d"));
        ["future-timestamps", "hanging-transaction", "stuck-cleaner"]
            .map(|id| lines.iter().any(|line| line["id"] == id))
    };
    assert_eq!(finds("0"), [true, false, false]);
    assert_eq!(finds("2000"), [false, false, false]);
    assert_eq!(finds("2200-01-01"), [false, true, true]);
}
