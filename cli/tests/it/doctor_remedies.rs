//! Applies the remedy for each finding of `doctor`, and checks for false all-clears.

use std::fs::File;
use std::os::unix::fs::chown;
use std::time::SystemTime;

use crate::doctor::{PITFALLS, Patient, Spoil, found, says_compact};
use crate::fixture::{Host, MARKER, abort, file, requires, transactional};
use crate::process::run;

fn remount(patient: &mut Patient) {
    patient.mount("rw,noatime", "ext4 /dev/sda1 rw");
}

fn alluvium(patient: &Patient, args: &[&str]) {
    run(patient.dir.path(), &[args, &["disk/t-0"]].concat()).exits(0);
}

/// Rolls the log as a broker would, and lets retention delete the old segment.
fn expire(patient: &mut Patient) {
    patient.write("disk/t-0/00000000000000000009.log", "");
    patient.write("disk/recovery-point-offset-checkpoint", "0\n1\nt 0 9\n");
    alluvium(patient, &["retain", "--set=cleanup.policy=delete", "--set", "retention.bytes=0"]);
}

/// The finding, a phrase of its remedy, and that remedy applied to the simulated host.
const REMEDIES: &[(&str, &str, Spoil)] = &[
    ("startup-failure", "Correct", |it| it.setting("node.id=1")),
    ("unserved-partition", "restore the file", |it| {
        it.write("disk/log-start-offset-checkpoint", "0\n0\n");
    }),
    ("leftover-directory", "Delete it", |it| {
        std::fs::remove_dir_all(it.dir.path().join(format!("disk/t-1.{:032}-stray", 0))).unwrap();
    }),
    ("slow-startup", "Raise", |it| it.setting("num.recovery.threads.per.data.dir=8")),
    ("heap", "half", |it| it.write("machine/proc/7/cmdline", "java\0-Xmx4g\0")),
    ("atime", "noatime", remount),
    ("barriers", "Remove the mount option", remount),
    ("file-system", "ext4", remount),
    ("parity-raid", "RAID 10", |it| it.write("machine/sys/dev/block/8:1/md/level", "raid10")),
    ("rotational", "SSD", |it| it.write("machine/sys/dev/block/8:1/queue/rotational", "0")),
    ("descriptors", "100000", |it| it.write("machine/proc/self/limits", "Max open files 100000")),
    ("maps", "262144", |it| it.write("machine/proc/sys/vm/max_map_count", "262144")),
    ("flush-every-message", "defaults", |it| it.setting("")),
    ("tiny-segments", "Raise segment.bytes", |it| it.arg("--set", "segment.bytes=16777216")),
    ("large-compacted-segments", "100 MiB", |it| it.arg("--set", "segment.bytes=104857600")),
    ("large-compacted-segments", "a day", |it| it.arg("--set", "max.compaction.lag.ms=86400000")),
    ("retention-below-roll", "half", |it| it.arg("--set", "segment.ms=1800000")),
    ("out-of-order-timestamps", "retention deletes", expire),
    ("future-timestamps", "retention.bytes", expire),
    ("stuck-cleaner", "alluvium compact --set cleanup.policy=compact PARTITION", |it| {
        says_compact(it, &[]);
        alluvium(it, &["compact", "--set=cleanup.policy=compact"]);
    }),
    ("misspelled-setting", "Correct the key", |it| it.setting("log.retention.hours=1")),
];

#[test]
fn each_remedy_removes_its_finding() {
    for (id, phrase, remedy) in REMEDIES {
        let mut patient = Patient::healthy();
        PITFALLS.iter().find(|(other, _)| other == id).unwrap().1(&mut patient);
        let before = patient.examine();
        assert!(
            found(&before).contains(*id) && before.text().contains(phrase),
            "{}",
            before.text()
        );
        remedy(&mut patient);
        assert!(!found(&patient.examine()).contains(*id), "{id}");
    }
    // These have tests of their own: below, in `full_disk`, `quarantine` and `missing`.
    let separate = ["hanging-transaction", "free-space", "quarantine", "missing-offsets"];
    for (id, _) in PITFALLS {
        assert!(separate.contains(id) || REMEDIES.iter().any(|remedy| remedy.0 == *id), "{id}");
    }
}

fn reports(host: &Host, args: &str, id: &str) -> bool {
    let lines = host.json(&format!("doctor --json --root none {args}"));
    assert!(lines.last().unwrap()["summary"].is_object());
    lines.iter().any(|line| line["id"] == id)
}

#[test]
fn an_open_transaction_is_found_without_snapshots_until_it_is_aborted() {
    for is_clean in [true, false] {
        let host = Host::new();
        host.remove("d/t-0");
        host.write(&file(0, "log"), transactional(0));
        host.write(&file(1, "log"), "");
        if !is_clean {
            host.remove(MARKER);
        }
        assert_eq!(host.json("producers --open --json d")[0]["producer"], 77);
        assert!(reports(&host, "d", "hanging-transaction"));
        host.write(&file(1, "log"), abort(1));
        assert!(host.exits(0, "producers --open --json d").stdout.is_empty());
        assert!(!reports(&host, "d", "hanging-transaction"));
    }
}

#[test]
fn a_foreign_owner_is_reported_until_chown() {
    if !requires("root", rustix::process::geteuid().is_root()) {
        return;
    }
    let host = Host::new();
    for name in ["d/.lock", "d/t-0", &file(3, "index")] {
        chown(host.path(name), Some(4000), None).unwrap();
        assert!(reports(&host, "d", "foreign-owner"), "{name}");
        chown(host.path(name), Some(0), None).unwrap();
        assert!(!reports(&host, "d", "foreign-owner"), "{name}");
    }
}

#[test]
fn a_compacted_topic_that_was_never_cleaned_gets_no_all_clear() {
    let host = Host::new();
    host.partition("d/__consumer_offsets-1");
    host.metadata("m", &[("cleanup.policy", "compact")]);
    host.write("server", "log.cleaner.enable=FALSE\n");
    assert!(!reports(&host, "d", "stuck-cleaner"));
    assert!(reports(&host, "--config server d", "stuck-cleaner"));
    for dir in ["d/t-0", "d/__consumer_offsets-1"] {
        let log = File::open(host.path(dir).join("00000000000000000000.log")).unwrap();
        log.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    assert!(reports(&host, "d/__consumer_offsets-1", "stuck-cleaner"));
    assert!(reports(&host, "--metadata-log-dir m d/t-0", "stuck-cleaner"));
    assert!(host.run("doctor --root none d/t-0").text().contains("not checked: "));
}

#[test]
fn the_hint_for_log_segment_ms_is_the_brokers_time_limit() {
    let patient = Patient::healthy();
    patient.setting("log.segment.ms=43200000");
    assert!(patient.examine().text().contains("did you mean log.roll.ms?"));
}

#[test]
fn a_corrupt_stored_config_is_named() {
    let host = Host::new();
    host.partition("d/t-0");
    host.write("d/t-0/alluvium-config.properties", "checksum=00000000\nversion=2\n");
    let stderr = host.run("doctor d").stderr;
    assert!(stderr.contains("alluvium-config.properties") && stderr.contains("checksum"));
}
