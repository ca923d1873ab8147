//! `live`: runs the read-only commands and dry runs against a Kafka broker under load.

mod load;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use xtask::workspace;
use xtask_rig::kafka::{Client, Kafka};
use xtask_rig::tally::Tally;

use crate::conformance::Alluvium;

/// The number of rounds in the `kafka` campaign.
pub(crate) const SHORT_RUNS: u64 = 10;

/// The minimum duration of a round, so that a short run spans several cleaner passes.
const ROUND: Duration = Duration::from_millis(500);

/// How long a run may continue while it waits for each kind of broker activity.
const ACTIVITY_TIMEOUT: Duration = Duration::from_mins(5);

/// Command lines, each with a text that its output must contain. `BUSY` rotates over the topics.
const COMMANDS: [(&str, &str); 20] = [
    ("verify .", "valid: "),
    ("verify --max-read-rate 2M BUSY", "valid: "),
    ("stat .", "compacted-0"),
    ("epochs .", "compacted-0"),
    ("checkpoints .", "compacted-0"),
    ("producers .", "compacted-0"),
    ("residency .", "in memory"),
    ("doctor --root none --ignore free-space --ignore tiny-segments .", "0 findings"),
    ("dump --batches BUSY", ".log"),
    ("dump --format jsonl --isolation read_committed BUSY", "begin"),
    ("lookup BUSY --timestamp 2020-01-01T00:00:00Z", "record"),
    ("groups .", "no groups"),
    ("topics .", "compacted"),
    ("transactions .", ""),
    ("diff BUSY BUSY", "the replicas"),
    ("recover --dry-run --all .", "compacted-0"),
    ("reindex --dry-run .", "no changes needed"),
    ("retain --dry-run --set retention.bytes=1 .", "would delete"),
    ("compact --dry-run --map-bytes 65536 compacted-0", "compacted-0"),
    ("truncate --dry-run --to 1 BUSY", "would truncate"),
];

/// Output that reports a fault without affecting the exit code.
const FALSE_FINDINGS: [&str; 5] = ["corrupt", "torn", "would rebuild", "quarantine", "warning"];

/// The broker's log messages that prove each kind of activity.
const ACTIVITY: [(&str, &str); 3] = [
    ("rolls", "Rolled new log segment"),
    ("deletions by retention", "due to log retention size"),
    ("compaction swaps", "Swapping in cleaned segment"),
];

/// Runs every command at least `runs` times, then plants corruption.
pub(crate) fn run(runs: u64) -> Result<()> {
    let (alluvium, kafka) = (Alluvium::build()?, Kafka::ready()?);
    let dir = workspace::scratch().join("live");
    workspace::empty_dir(&dir)?;
    let (data, log) = (dir.join("data"), dir.join("broker.log"));
    let broker = kafka.start_broker(&data, &log, load::BROKER_CONFIG)?;
    let mut client = Client::start(&kafka, &broker.bootstrap())?;
    load::prepare(&mut client)?;
    let (mut tally, stop) = (Tally::default(), AtomicBool::new(false));
    let before = fs::read_to_string(&log)?;
    let activity = || -> Result<[usize; 3]> {
        let now = fs::read_to_string(&log)?;
        Ok(ACTIVITY.map(|(_, text)| now.matches(text).count() - before.matches(text).count()))
    };
    let (deadline, mut round) = (Instant::now() + ACTIVITY_TIMEOUT, 0);
    let is_waiting = || Instant::now() < deadline && activity().is_ok_and(|it| it.contains(&0));
    let transactions = thread::scope(|scope| {
        let load = scope.spawn(|| load::run(&mut client, &stop));
        for topic in load::BUSY.iter().cycle() {
            if load.is_finished() || (round >= runs && !is_waiting()) {
                break;
            }
            round += 1;
            let started = Instant::now();
            for (line, expected) in COMMANDS {
                let line = line.replace("BUSY", &format!("{topic}-0"));
                tally.check(
                    &format!("round {round}: {line}"),
                    check(&alluvium, &data, &line, expected),
                );
            }
            thread::sleep(ROUND.saturating_sub(started.elapsed()));
        }
        tally.check("corruption in a sealed segment", finds_corruption(&alluvium, &data));
        stop.store(true, Ordering::Relaxed);
        load.join().map_err(|_panic| anyhow!("the load thread panicked"))?
    })?;
    broker.kill()?;
    println!("{round} runs of {} commands during {transactions} transactions", COMMANDS.len());
    for ((name, _), count) in ACTIVITY.into_iter().zip(activity()?) {
        println!("{count} {name}");
        tally.check(name, (count > 0).then_some(()).context("none occurred"));
    }
    tally.finish()
}

fn check(alluvium: &Alluvium, data: &Path, line: &str, expected: &str) -> Result<()> {
    let output = alluvium.output(data, &line.split(' ').collect::<Vec<_>>())?;
    let text = String::from_utf8([output.stderr, output.stdout].concat())?;
    // The checkout's path may contain any word.
    let text = text.replace(&*fs::canonicalize(data)?.to_string_lossy(), ".");
    let finding = text.lines().find(|line| FALSE_FINDINGS.iter().any(|word| line.contains(word)));
    ensure!(finding.is_none(), "{}", finding.unwrap_or_default());
    ensure!(output.status.success() && text.contains(expected), "{}: {text:.600}", output.status);
    Ok(())
}

/// Flips a bit in a sealed segment and expects exactly that finding.
fn finds_corruption(alluvium: &Alluvium, data: &Path) -> Result<()> {
    const SEGMENT: &str = "kept-0/00000000000000000000.log";
    ensure!(workspace::segments(&data.join("kept-0"))?.len() > 1, "{SEGMENT} is not sealed");
    let file = File::options().read(true).write(true).open(data.join(SEGMENT))?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, 100)?;
    file.write_all_at(&[byte[0] ^ 1], 100)?;
    let verified = alluvium.output(data, &["verify", "."])?;
    let text = String::from_utf8(verified.stdout)?;
    let is_found =
        text.contains(&format!("batch-crc ./{SEGMENT}")) && text.contains("\n1 damaged:");
    ensure!(verified.status.code() == Some(1) && is_found, "{text}");
    let planned = alluvium.output(data, &["recover", "--dry-run", "--all", "kept-0"])?;
    ensure!(planned.status.code() == Some(1), "recover --dry-run: {}", planned.status);
    Ok(())
}
