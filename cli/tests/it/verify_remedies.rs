//! Applies the remedy that `verify` prints for each finding, and checks that the finding is gone.
//!
//! The commands are taken from the printed text, so wrong advice fails the test.

use std::fs::File;

use testkit::hex;

use crate::disk::metadata;
use crate::fixture::{
    EPOCHS, Host, KRAFT, MARKER, POINTS, STARTS, abort, batch, file, patched, transactional,
};

type Action = fn(&Host);

const CONFIG: &str = "d/t-0/alluvium-config.properties";
const METADATA_LOG: &str = "d/__cluster_metadata-0";

/// Replaces the batch at offset 4.
fn middle(host: &Host, at: usize, bytes: &[u8]) {
    host.write(&file(3, "log"), [batch(3), patched(batch(4), at, bytes), batch(5)].concat());
}

/// Makes offset 3 an aborted record in a flushed segment, without a transaction index.
fn aborted(host: &Host) {
    host.write(&file(3, "log"), [transactional(3), abort(4), batch(5)].concat());
}

/// The finding, its cause, and the number of records that remain after the remedy.
const CASES: &[(&str, Action, usize)] = &[
    ("batch-broken", |host| middle(host, 16, &[9]), 8),
    ("torn-tail", Host::crash, 9),
    ("torn-tail", |host| host.edit(&file(6, "log"), |log| log.truncate(log.len() - 1)), 8),
    ("zero-tail", |host| host.edit(&file(6, "log"), |log| log.extend([0; 99])), 9),
    ("batch-crc", |host| host.edit(&file(0, "log"), |log| log[70] ^= 1), 8),
    ("batch-crc", |host| host.edit(&file(6, "log"), |log| *log.last_mut().unwrap() ^= 1), 8),
    ("batch-payload", |host| middle(host, 60, &[2]), 8),
    ("batch-count", |host| middle(host, 60, &[0]), 8),
    ("batch-order", |host| middle(host, 7, &[1]), 8),
    ("batch-epoch", |host| middle(host, 15, &[0]), 9),
    ("batch-epoch", |host| host.write(EPOCHS, "0\n1\n5 0\n"), 9),
    ("control-record", |host| middle(host, 22, &[0x20]), 8),
    (
        "segment-size",
        |host| File::create(host.path(&file(3, "log"))).unwrap().set_len(1 << 31).unwrap(),
        9,
    ),
    ("index-entry", |host| host.write(&file(0, "index"), hex("00000001 00000005")), 9),
    ("index-old-style", |host| host.write(&file(0, "index"), hex("00000002 0000004c")), 9),
    ("index-length", |host| host.write(&file(0, "index"), [1]), 9),
    ("index-length", |host| host.write(&file(0, "txnindex"), [1]), 9),
    ("index-padding", |host| host.write(&file(0, "index"), [0; 80]), 9),
    ("index-missing", |host| host.remove(&file(0, "index")), 9),
    ("index-missing", |host| host.remove(&file(0, "timeindex")), 9),
    ("index-orphan", |host| host.write(&file(50, "index"), []), 9),
    ("time-index-entry", |host| host.edit(&file(0, "timeindex"), |index| index[3] = 1), 9),
    ("time-index-end", |host| host.write(&file(0, "timeindex"), []), 9),
    ("txn-index-entry", aborted, 7),
    (
        "txn-index-entry",
        |host| {
            aborted(host);
            host.write(&file(3, "txnindex"), [0; 34]);
        },
        7,
    ),
    ("snapshot", |host| host.write(&file(3, "snapshot"), "junk"), 9),
    ("snapshot", |host| host.write(&file(9, "snapshot"), ""), 9),
    ("snapshot-ahead", |host| host.rename(&file(9, "snapshot"), &file(50, "snapshot")), 9),
    ("epoch-file", |host| host.write(EPOCHS, "junk"), 9),
    ("epoch-ahead", |host| host.write(EPOCHS, "0\n2\n1 0\n2 50\n"), 9),
    ("metadata", |host| host.write("d/meta.properties", ""), 9),
    ("metadata", |host| host.write("d/meta.properties", "# only a comment\n"), 9),
    ("metadata", |host| host.write("d/meta.properties", [0; 90]), 9),
    ("metadata", |host| host.write("d/t-0/partition.metadata", ""), 9),
    ("stored-config", |host| host.write(CONFIG, "checksum=00000000\nversion=2\n"), 9),
    (
        "metadata-log",
        |host| {
            let log = patched(metadata(&["t"], &[]), 7, &[50]);
            host.write(&format!("{METADATA_LOG}/{:020}.log", 50), log);
        },
        9,
    ),
    (
        "metadata-log",
        |host| {
            host.metadata("d", &[]);
            host.write(&format!("{METADATA_LOG}/{:020}-0000000001.checkpoint", 1), "");
        },
        9,
    ),
    ("checkpoint", |host| host.write(POINTS, "junk"), 9),
    ("checkpoint-ahead", |host| host.write(&file(6, "log"), batch(6)), 7),
    ("log-start", |host| host.write(STARTS, "0\n1\nt 0 50\n"), 9),
    ("checkpoint-stranger", |host| host.remove("d/t-0"), 9),
    ("name", |host| host.write("d/backup/file", ""), 9),
    ("left-over", |host| host.write(&file(0, "log.cleaned"), batch(2)), 9),
    ("left-over", |host| host.write(&file(0, "log.swap"), ""), 9),
    ("offsets-missing", |host| host.remove(&file(3, "log")), 6),
    (
        "offsets-unflushed",
        |host| {
            host.remove(MARKER);
            host.write(POINTS, "0\n1\nt 0 3\n");
            host.remove(&file(3, "log"));
        },
        6,
    ),
    ("unfinished-restore", |host| host.write("d/alluvium-restore-unfinished/pending", "t-0\n"), 9),
];

/// Follows `advice` for a finding about `path`.
fn apply(host: &Host, path: &str, advice: &str) {
    let commands = advice.split('`').filter_map(|part| part.strip_prefix("alluvium "));
    let commands: Vec<_> = commands.collect();
    if advice.contains("the same `alluvium restore`") {
        let old = Host::new();
        old.exits(0, "backup d b");
        host.exits(0, &format!("restore {} --node d", old.url()));
        return;
    }
    if advice.contains("delete the file") || advice.contains("Move it out") {
        host.rename(path, "removed");
    } else if advice.contains("Rewrite the file") {
        let topic_id = "version: 0\ntopic_id: AQEBAQEBAQEBAQEBAQEBAQ";
        host.write(path, if path.ends_with("meta.properties") { KRAFT } else { topic_id });
    } else if advice.contains("log-start-offset-checkpoint to 0") {
        host.write(path, "0\n1\nt 0 0\n");
    } else if advice.contains("delete its checksum line") {
        host.write(CONFIG, host.text(CONFIG).split_once('\n').unwrap().1);
    } else if advice.contains("from another controller") {
        host.remove(METADATA_LOG);
        host.metadata("d", &[]);
    } else if commands.is_empty() {
        assert!(advice.contains("restore the partition from another replica"), "{advice}");
        for (name, bytes) in Host::new().state("d/t-0") {
            host.write(&format!("d/t-0/{}", name.display()), bytes);
        }
    }
    for command in commands {
        let run = host.run(&command.replace("PARTITION", "d/t-0"));
        assert!(matches!(run.code, Some(0 | 1)), "{command}: {}", run.stderr);
    }
    if advice.contains("delete the -stray directory") {
        let stray = testkit::names(host.path("d")).into_iter().find(|it| it.ends_with("-stray"));
        host.remove(&format!("d/{}", stray.unwrap()));
    }
}

#[test]
fn each_remedy_removes_its_finding_and_keeps_the_valid_records() {
    for (index, (kind, cause, records)) in CASES.iter().enumerate() {
        let host = Host::new();
        cause(&host);
        let find = || host.json("verify --json d").into_iter().find(|line| line["kind"] == *kind);
        let finding = find().unwrap_or_else(|| panic!("case {index}: no {kind}"));
        apply(&host, finding["path"].as_str().unwrap(), finding["advice"].as_str().unwrap());
        assert_eq!(find(), None, "case {index}");
        let after = host.run("verify d");
        assert_eq!(after.code, Some(0), "case {index}, {kind}: {}", after.text());
        assert_eq!(host.offsets("d/t-0").len(), *records, "case {index}, {kind}");
        assert!(host.text(EPOCHS).starts_with("0\n1\n1 "), "case {index}, {kind}");
    }
}

#[test]
fn every_finding_with_a_remedy_has_a_case() {
    let help = Host::new().run("verify --help");
    let (_, table) = help.text().split_once("\nFindings").unwrap();
    let rows = table.split("\n\n  ").skip(1).filter(|row| !row.ends_with("No action is needed."));
    let known: Vec<_> = rows.filter_map(|row| row.split_whitespace().next()).collect();
    let mut tested: Vec<_> = CASES.iter().map(|(kind, ..)| *kind).collect();
    tested.dedup();
    // `backup.rs` and `bucket.rs` cause and remedy the findings of a bucket.
    tested.extend(["object-missing", "object-corrupt", "remote-gap"]);
    assert_eq!(tested, known);
}
