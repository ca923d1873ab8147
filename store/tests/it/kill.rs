//! Kills a writing process with SIGKILL, and checks the store against its acknowledgements.

use std::collections::{HashMap, HashSet};
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::thread;

use alluvium_store::{Config, Durability, Log, Record, Store};

use crate::support::{child, child_argument, small_segments};

const PARTS: [&str; 3] = ["first", "second", "third"];

#[test]
fn sigkill_loses_no_acknowledged_record_and_exposes_no_partial_transaction() {
    const NAME: &str =
        "kill::sigkill_loses_no_acknowledged_record_and_exposes_no_partial_transaction";
    if let Some(round) = child_argument() {
        return write_until_killed(round.parse().unwrap());
    }
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = HashSet::new();
    for round in 0..12 {
        let mut command = child(NAME, dir.path(), &round.to_string());
        let mut writer = command.stdout(Stdio::piped()).spawn().unwrap();
        let kill_at = acknowledged.len() + 1 + round * 13;
        for line in BufReader::new(writer.stdout.take().unwrap()).lines() {
            acknowledged.extend(line.unwrap().strip_prefix("ack ").map(str::to_owned));
            if acknowledged.len() == kill_at {
                writer.kill().unwrap();
            }
        }
        assert_eq!(writer.wait().unwrap().signal(), Some(9));
        // In the other rounds, the next writer recovers the store and crashes again.
        if round % 3 != 0 {
            check(&Store::open(&dir).unwrap().log("log").unwrap(), &acknowledged);
        }
    }
}

fn check(log: &Log, acknowledged: &HashSet<String>) {
    let mut groups = HashMap::<String, Vec<String>>::new();
    for record in log.records(..).map(Result::unwrap) {
        let parts = groups.entry(record.key_str().unwrap().into()).or_default();
        parts.push(record.value_str().unwrap().into());
    }
    for (key, parts) in &groups {
        assert_eq!(parts, &PARTS, "{key} is partial");
    }
    for key in acknowledged {
        assert!(groups.contains_key(key), "{key} is lost");
    }
}

fn write_until_killed(round: usize) {
    // These rounds recover the store as a systemd service does.
    if matches!(round, 1 | 4) {
        testkit::seccomp::forbid_cache_queries();
    }
    let durability = [Durability::Synced, Durability::Buffered][round % 2];
    let store = Store::options().durability(durability).open(".").unwrap();
    let log = &store.log_with("log", small_segments(Config::new())).unwrap();
    // Guarantees that the kill interrupts a transaction.
    let mut open = log.transaction();
    open.append([Record::new("never committed", PARTS[0])]).unwrap();
    thread::scope(|scope| {
        for writer in 0..3 {
            scope.spawn(move || write_groups(log, &format!("{round}-{writer}")));
        }
    });
}

/// Writes batches and transactions. If the parent exits, `println!` panics and ends the loop.
#[expect(clippy::print_stdout, reason = "acknowledgements go to the parent process")]
fn write_groups(log: &Log, prefix: &str) {
    for number in 0..u64::MAX {
        let key = format!("{prefix}-{number}");
        let records = PARTS.map(|part| Record::new(&key, part));
        if number % 2 == 0 {
            log.transaction().append([Record::new(&key, "aborted")]).unwrap();
            log.append(records).unwrap();
        } else {
            let mut transaction = log.transaction();
            for record in records {
                transaction.append([record]).unwrap();
            }
            transaction.commit().unwrap();
        }
        println!("ack {key}");
    }
}
