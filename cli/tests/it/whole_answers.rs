//! Exit code 0 means the whole answer, and the output shows nothing for what it is not.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use alluvium_log_manager::{BrokerConfig, LogManager, NewLog};
use alluvium_metadata::{Message, schemas};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

use crate::backup_runs::remove_segments;
use crate::disk::{BROKER, metadata_of};
use crate::fixture::{Host, STARTS, abort, batch_of, commit, file, transactional};
use crate::process::command;

/// Returns a node whose offsets 0..3 are only in tiered storage.
fn tiered() -> Host {
    let host = Host::with_topic(&[("remote.storage.enable", "true")]);
    remove_segments(&host, &[0]);
    host.write(STARTS, "0\n1\nt 0 0\n");
    host
}

#[test]
fn a_search_fails_if_a_remote_record_could_match() {
    let host = tiered();
    let partial = [
        "dump",
        "dump --key key",
        "dump --json --lossless",
        "dump --from-offset 2",
        "dump --since 1003",
        "lookup --offset 2",
        "lookup --offset earliest",
        "lookup --timestamp 1003",
    ];
    for line in partial {
        host.exits(2, &format!("{line} d/t-0")).assert_stderr("0..3 are only in tiered storage");
        host.exits(0, &format!("{line} d/t-0 --local-only"));
    }
    let whole = [
        "dump --from-offset 3",
        "dump --from-offset latest",
        "dump --since 1004",
        "lookup --offset 3",
        "lookup --offset latest",
        "lookup --timestamp 1004",
    ];
    for line in whole {
        assert_eq!(host.exits(0, &format!("{line} d/t-0")).stderr, "", "{line}");
    }
    host.write(STARTS, "0\n1\nt 0 3\n");
    host.exits(0, "dump --key key d/t-0");
}

#[test]
fn an_export_of_local_records_names_the_remote_tier_or_fails() {
    const EPOCHS: &str = "d/t-0/leader-epoch-checkpoint";
    let line = "dump --json --lossless --local-only --from-offset 6 d/t-0";
    let host = tiered();
    host.write(EPOCHS, "0\n1\n0 0\n");
    // The first local batch, which is not exported, has an unknown magic byte.
    host.edit(&file(3, "log"), |log| log[16] = 9);
    let header = &host.json(line)[0];
    assert_eq!(format!("{} {}", header["log_start"], header["epochs"]), "0 [[0,0]]");
    host.write(EPOCHS, "0\n2\n0 0\n");
    let run = host.exits(1, line);
    run.assert_stderr("leader-epoch-checkpoint");
    run.assert_stdout("\"complete\":false");
}

#[test]
fn a_search_reports_a_lost_segment_that_could_match() {
    let host = Host::new();
    remove_segments(&host, &[3]);
    for line in ["dump", "dump --key key", "lookup --offset 4", "lookup --timestamp 1004"] {
        host.exits(1, &format!("{line} d/t-0")).assert_stderr("3..6");
    }
    for line in ["dump --to-offset 2", "lookup --offset 6", "lookup --timestamp 1007"] {
        host.exits(0, &format!("{line} d/t-0"));
    }
}

#[test]
fn a_search_reports_a_lost_last_segment_that_could_match() {
    let host = Host::new();
    remove_segments(&host, &[6]);
    for line in ["dump", "dump --key key", "lookup --offset 7", "lookup --timestamp 1007"] {
        host.exits(1, &format!("{line} d/t-0")).assert_stderr("6..9");
    }
    for line in ["dump --to-offset 5", "lookup --offset 4"] {
        host.exits(0, &format!("{line} d/t-0"));
    }
}

#[test]
fn an_output_failure_hides_neither_a_verdict_nor_itself() {
    let host = Host::new();
    remove_segments(&host, &[6]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let status = command(host.0.path(), &["verify", "d"]).stdout(writer).status().unwrap();
    assert_eq!(status.code(), Some(1));

    let mut export = command(host.0.path(), &["dump", "--json", "--lossless", "d/t-0"]);
    let output = export.stdout(File::create("/dev/full").unwrap()).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("No space left"));
}

#[test]
fn a_backup_without_the_remote_records_is_incomplete() {
    let host = tiered();
    host.exits(1, "backup d b").assert_stderr("0..3 are only in tiered storage");
    host.exits(0, "backup d b --local-only");
    for line in ["dump b", "dump b --key key"] {
        host.exits(2, line).assert_stderr("0..3 are only in tiered storage");
        host.exits(0, &format!("{line} --local-only"));
    }
    host.exits(0, "dump b --from-offset 3");
}

#[test]
fn a_backup_of_one_of_two_disks_is_incomplete() {
    let host = Host::new();
    let config = BrokerConfig::builder().log_dirs(vec![host.path("x"), host.path("y")]);
    let manager = LogManager::start(config.build().unwrap()).unwrap();
    manager.create_topic("u", 4, [("retention.ms", "-1")], &NewLog::new()).unwrap();
    drop(manager);
    for line in ["backup x b", "backup x c --topic u"] {
        host.exits(1, line).assert_stderr("1 more of the node's log directories");
    }
    host.exits(1, "restore b r").assert_stderr("1 more of the node's log directories");
    host.write("broker", "log.dirs=x,y\n");
    host.exits(0, "backup x e --config broker").assert_stdout("4 partitions");
}

/// Returns a node whose offset 9 is aborted, 11 committed and 13 open. It has no transaction index.
fn with_transactions() -> Host {
    let host = Host::new();
    host.edit(&file(6, "log"), |log| log.extend(transactional(9)));
    let rest = [abort(10), transactional(11), commit(12), transactional(13)];
    host.write(&file(10, "log"), rest.concat());
    host.write("d/replication-offset-checkpoint", "0\n1\nt 0 14\n");
    host
}

#[test]
fn every_format_marks_the_records_that_are_not_committed() {
    let host = with_transactions();
    for flags in ["", "--lossless", "--from-offset 9 --values utf8"] {
        let lines = host.json(&format!("dump --json {flags} d/t-0"));
        let marked = |field| -> Vec<_> {
            let lines = lines.iter().filter(|it| it[field] == true);
            lines.map(|it| it["offset"].as_i64().unwrap()).collect()
        };
        assert_eq!([marked("aborted"), marked("maybe_aborted")], [[9], [13]], "{flags}");
    }
    for line in ["dump d/t-0", "dump --key key d/t-0"] {
        let run = host.exits(0, line);
        let records = run.text().lines().filter(|it| it.contains("\"value\""));
        let marks: Vec<_> = records.skip(9).map(|it| it.rsplit('"').next().unwrap()).collect();
        assert_eq!(marks, ["  ABORTED", "", "  MAYBE ABORTED"], "{line}");
    }
    host.exits(0, &format!("dump {}", file(6, "log"))).assert_stdout("\"  ABORTED");
    host.exits(0, "lookup --offset 9 d/t-0").assert_stdout("\"  ABORTED");
    assert_eq!(host.json("lookup --json --offset 9 d/t-0")[0]["aborted"], true);
    let kafka = format!("dump-log --print-data-log --files {}", file(6, "log"));
    assert!(on_terminal(&host, &kafka).contains("value  ABORTED"));
    assert!(!host.exits(0, &kafka).text().contains("ABORTED"));
}

#[test]
fn a_committed_dump_needs_no_transaction_index() {
    let lines = with_transactions().json("dump --json --isolation read_committed d/t-0");
    let offsets: Vec<_> = lines.iter().filter_map(|it| it["offset"].as_i64()).collect();
    assert_eq!(offsets[8..], [8, 11]);
}

#[test]
fn a_committed_dump_prints_no_record_that_a_corrupt_bucket_index_leaves_in_doubt() {
    let host = with_transactions();
    host.write(&file(14, "log"), commit(14));
    host.write("d/replication-offset-checkpoint", "0\n1\nt 0 15\n");
    host.exits(0, "backup d b");
    let line = "dump --json --isolation read_committed b";
    assert_eq!(host.json(line).iter().filter(|it| it["offset"].is_i64()).count(), 11);

    let is_chosen = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with(&format!("{:020}", 10)) && name.ends_with(".indexes")
    };
    let index = host.state("b").into_iter().map(|it| it.0).find(is_chosen).unwrap();
    host.edit(host.path("b").join(index).to_str().unwrap(), |it| *it.last_mut().unwrap() ^= 1);
    let run = host.exits(1, line);
    run.assert_stderr("aborted records cannot be identified");
    assert!(!run.text().contains("\"offset\""), "{}", run.text());
}

#[test]
fn an_import_commits_no_aborted_record() {
    let host = with_transactions();
    host.write("all", host.exits(0, "dump --json --values utf8 d/t-0").stdout);
    host.exits(2, "import --values utf8 all r/t-0").assert_stderr("may be aborted");
    host.write("part", host.exits(0, "dump --json --values utf8 --to-offset 12 d/t-0").stdout);
    host.exits(0, "import --values utf8 part r/t-0").assert_stderr("left out 1 aborted record");
    assert_eq!(host.offsets("r/t-0")[8..], [8, 11]);
}

#[test]
fn credentials_are_printed_only_on_request() {
    let host = Host::new();
    let configs = [
        (BROKER, "1", "listener.name.a.ssl.keystore.password", "secret"),
        (BROKER, "1", "plugin.token", "secret"),
        (BROKER, "1", "log.retention.ms", "7777"),
    ];
    let scram = Message::new(&schemas::USER_SCRAM_CREDENTIAL_RECORD);
    let scram = scram.with("StoredKey", &b"secret"[..]).encode().unwrap();
    let log = [metadata_of(&[], &configs), batch_of(3, b"", &scram)].concat();
    for dir in ["__cluster_metadata-0", "copy-0"] {
        let segment = format!("m/{dir}/{:020}.log", 0);
        host.write(&segment, &log);
        let lines = [
            "dump --width 200",
            "dump --raw --width 200",
            "dump --json --values utf8 --decode",
            "dump --format kafka --cluster-metadata-decoder",
            "dump --format kafka --print-data-log",
            "lookup --offset 1 --offset 2 --offset 3",
        ];
        for line in lines {
            // The second form is base64.
            let count = |flag| {
                let run = host.exits(0, &format!("{line} {flag} {segment}"));
                run.assert_stdout("7777");
                run.text().matches("secret").count() + run.text().matches("c2VjcmV0").count()
            };
            assert_eq!(count(""), 0, "{line}");
            assert!(count("--show-secrets") >= 2, "{line}");
        }
        host.exits(0, &format!("dump --json --lossless {segment}")).assert_stdout("secret");
        host.write("export", host.exits(0, &format!("dump --json --values utf8 {segment}")).stdout);
        host.exits(2, "import --values utf8 export r/t-0").assert_stderr("hidden a credential");
    }
}

/// Returns what a command writes to a terminal.
fn on_terminal(host: &Host, line: &str) -> String {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags).unwrap();
    unlockpt(&master).unwrap();
    let terminal = || -> OwnedFd { ioctl_tiocgptpeer(&master, flags).unwrap() };
    let args: Vec<_> = line.split_whitespace().collect();
    let mut child =
        command(host.0.path(), &args).stdout(terminal()).stderr(terminal()).spawn().unwrap();
    let mut shown = Vec::new();
    // The read fails once the command has closed the terminal.
    File::from(master).read_to_end(&mut shown).unwrap_err();
    assert!(child.wait().unwrap().success(), "{line}");
    String::from_utf8(shown).unwrap()
}

#[test]
fn no_format_sends_a_records_escapes_to_a_terminal() {
    let (host, value) = (Host::new(), "a\x1b[1mb\u{9b}1m\x07c");
    let segment = format!("u-0/{:020}.log", 0);
    host.write(&segment, batch_of(0, b"k", value.as_bytes()));
    let kafka = "dump-log --print-data-log --files";
    let formats = [
        "dump",
        "lookup --offset 0",
        "dump --json --values utf8",
        "dump --format kafka --print-data-log",
    ];
    for line in formats.into_iter().chain([kafka]) {
        let shown = on_terminal(&host, &format!("{line} {segment}"));
        assert!(shown.contains("[1mb") && !shown.contains("\x1b[1mb"), "{line}: {shown:?}");
        assert!(!shown.contains(['\u{9b}', '\x07']), "{line}: {shown:?}");
    }
    host.exits(0, &format!("{kafka} {segment}")).assert_stdout(value);
}
