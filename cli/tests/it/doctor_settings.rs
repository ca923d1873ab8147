//! `alluvium doctor` with valid, invalid and unreadable configs from each source.

use std::time::Duration;

use testkit::three_batches;

use crate::disk::{BROKER, TOPIC, metadata, metadata_of};
use crate::doctor::{METADATA_LOG, Patient, says_of_broker, uncleaned};

/// The corrupt batch may hold any config, so the absence of findings proves nothing.
#[test]
fn metadata_log_corruption_is_reported_without_other_findings() {
    let patient = Patient::healthy();
    let mut log = metadata(&["t"], &[("t", "flush.messages", "1")]);
    *log.last_mut().unwrap() ^= 1;
    patient.write(METADATA_LOG, log);
    let run = patient.examine().exits(1);
    run.assert_stderr("00000000000000000000.log: byte 17: ");
    assert_eq!(run.stderr.lines().count(), 1, "{}", run.stderr);
    run.assert_stdout(r#""findings":1"#);
    run.assert_stdout(r#""will_start":false"#);
}

/// Kafka accepts some values that Alluvium rejects.
#[test]
fn a_setting_that_is_refused_is_named_once_and_hides_nothing_else() {
    let patient = Patient::healthy();
    uncleaned(&patient, Duration::from_hours(48));
    patient.write("disk/t-1/00000000000000000000.log", three_batches());
    patient.setting("log.roll.ms=0\nlog.flush.interval.messages=1");
    let settings = [
        (BROKER, "", "log.retention.ms", "0"),
        (BROKER, "", "log.segment.bytes", "1048576"),
        (TOPIC, "t", "min.cleanable.dirty.ratio", "NaN"),
        (TOPIC, "t", "cleanup.policy", "compact"),
        (TOPIC, "t", "min.compaction.lag.ms", "5"),
        (TOPIC, "t", "max.compaction.lag.ms", "4"),
        (TOPIC, "t", "segment.ms", "1000"),
    ];
    patient.write(METADATA_LOG, metadata_of(&["t"], &settings));
    let run = patient.examine().exits(2);
    let refused: Vec<_> = run.stderr.lines().map(|line| line.split('`').nth(1).unwrap()).collect();
    let expected = ["log.roll.ms", "log.retention.ms", "min.cleanable.dirty.ratio"];
    assert_eq!(refused, [&expected[..], &["min.compaction.lag.ms"]].concat(), "{}", run.stderr);
    let lines = run.objects().into_iter();
    let found: Vec<_> =
        lines.filter_map(|line| Some(line["finding"].as_str()?.to_owned())).collect();
    for text in ["flush.messages is 1", "segment.bytes is 1048576", "segments roll after 1000 ms"] {
        assert!(found.iter().any(|found| found.starts_with(text)), "{text}: {found:?}");
    }
    assert!(found.iter().any(|found| found.contains("ratio 1.00 above 0.5")), "{found:?}");
}

/// An invalid `--set` is a usage error.
#[test]
fn a_setting_of_the_command_line_that_is_refused_ends_the_doctor() {
    let mut patient = Patient::healthy();
    patient.arg("--set", "retention.ms=-2");
    let run = patient.examine();
    assert_eq!((run.code, run.text()), (Some(2), ""), "{}", run.stderr);
    assert_eq!(run.stderr.lines().count(), 1, "{}", run.stderr);
}

const CLUSTER: &str = "the broker's settings in the cluster";

/// The subject tells the operator where to change the value.
#[test]
fn a_cluster_setting_is_not_attributed_to_the_config_file() {
    let patient = Patient::healthy();
    patient.setting("log.flush.interval.messages=1");
    let subjects = || -> Vec<String> {
        let run = patient.examine();
        let lines = run.objects().into_iter();
        lines.filter_map(|line| Some(line["subject"].as_str()?.to_owned())).collect()
    };
    assert_eq!(subjects(), ["server.properties"]);
    says_of_broker(&patient, &[("log.roll.ms", "60000")]);
    assert_eq!(subjects(), ["server.properties", CLUSTER]);
    // The dynamic value wins, so editing the file would not help.
    says_of_broker(&patient, &[("log.flush.interval.messages", "1"), ("log.roll.ms", "60000")]);
    assert_eq!(subjects(), [CLUSTER, CLUSTER]);
}
