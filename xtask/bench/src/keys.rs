//! Reads and conditional appends by key, compared with `rusqlite` and `fjall`.

use std::time::Duration;

use alluvium_store::Store;
use anyhow::{Result, ensure};
use xtask::workspace;
use xtask_rig::process::Responder;

use super::allocations::live_bytes;
use super::contest::{Contest, Turn};
use super::durable::Rig;
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

const BENCHES: &[(&str, RunWith<Server>)] = &[
    ("keys-latest-sqlite", |server, name| {
        let mut outcome = lookup(server, name)?;
        for what in [("closed", "active segments read after a close"), ("killed", "after a kill")] {
            // It also reads one block of each index, and the record's batch.
            outcome = outcome.at_most(what, server.ask(what.0, "alluvium", KEYS)?, 1.01);
        }
        Ok(outcome)
    }),
    ("keys-absent-sqlite", lookup),
    ("keys-get-sqlite", lookup),
    ("keys-latest-fjall", lookup),
    ("keys-absent-fjall", lookup),
    ("keys-absent-scale", lookup),
    ("keys-get-scale", lookup),
    ("keys-latest-scale", |server, name| {
        let (outcome, heap) = (lookup(server, name)?, server.heap_per_key(10 * KEYS)?);
        Ok(outcome.at_most(("heap", "bytes of heap per key"), heap, 4.0))
    }),
    // Long enough to include several passes of the background indexing.
    ("keys-buffered-indexed", |server, name| append(server, name, 4 * KEYS, Some(0.8))),
    ("keys-buffered-polled", |server, name| append(server, name, KEYS, None)),
    ("keys-synced-indexed", |server, name| append(server, name, KEYS / 2, Some(0.95))),
    ("keys-aggregates-1-sqlite", |server, name| aggregates(server, name, "1", 1.0)),
    ("keys-aggregates-16-sqlite", |server, name| aggregates(server, name, "16", 4.0)),
];

const KEYS: u32 = 1_000_000;
const AGGREGATES: u32 = 100_000;

pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    let start = || {
        let (Rig { bench, binary }, dir) =
            (Rig::build(bench)?, tempfile::tempdir_in(workspace::scratch())?);
        let process = Responder::start(
            workspace::command(binary).args(["keys", "all", "none"]).arg(dir.path()),
        )?;
        Ok(Server { bench, process, dir })
    };
    results.measure_with(start, BENCHES)
}

struct Server {
    bench: Bench,
    process: Responder,
    dir: tempfile::TempDir,
}

impl Server {
    fn scaled(&self, count: u32) -> u32 {
        if self.bench.is_smoke() { count / 100 } else { count }
    }

    /// Takes over a table, seals its last segment, and returns the heap that lookups add per key.
    fn heap_per_key(&mut self, count: u32) -> Result<f64> {
        self.ask("close", "alluvium", count)?;
        let count = self.scaled(count);
        let log = Store::open(self.dir.path().join(format!("alluvium-{count}")))?.log("table")?;
        ensure!(log.end_offset() == u64::from(count), "the table is incomplete");
        log.raw().roll()?;
        let before = live_bytes();
        (0..count / 100).try_for_each(|it| log.latest(it.to_be_bytes()).map(drop))?;
        // The store builds its filter over all segments in the background.
        std::thread::sleep(Duration::from_micros((count / 2).into()));
        Ok(f64::from(u32::try_from(live_bytes() - before)?) / f64::from(count))
    }

    fn ask(&mut self, work: &str, side: &str, count: u32) -> Result<f64> {
        let count = self.scaled(count);
        Ok(self.process.ask(&format!("{work} {side} {count}"))?.trim().parse()?)
    }
}

/// Splits `keys-WORK-SIDE`.
fn parts(name: &str) -> (&str, &str) {
    name["keys-".len()..].split_once('-').unwrap_or_default()
}

fn lookup(server: &mut Server, name: &'static str) -> Result<Outcome> {
    let ((work, peer), contest) =
        (parts(name), Contest::cost(&server.bench, name, "us").rounds(1, 5));
    if peer == "scale" {
        let count = |turn| if turn == Turn::Ours { 10 * KEYS } else { KEYS };
        // The store builds its filter over all segments in the background.
        let contest = if work == "absent" { contest.rounds(20, 9) } else { contest };
        return contest.target(0.5).run(|turn| server.ask(work, "alluvium", count(turn)));
    }
    let contest = if peer == "sqlite" { contest.target(1.0) } else { contest };
    contest.run(|turn| server.ask(work, turn.side(peer), KEYS))
}

fn append(
    server: &mut Server,
    name: &'static str,
    count: u32,
    target: Option<f64>,
) -> Result<Outcome> {
    let contest = Contest::rate(&server.bench, name, f64::from(count) / 1e3, "k/s").rounds(0, 5);
    let ((work, ours), contest) = (parts(name), target.map_or(contest, |it| contest.target(it)));
    contest.run(|turn| server.ask(work, if turn == Turn::Ours { ours } else { "unindexed" }, count))
}

fn aggregates(
    server: &mut Server,
    name: &'static str,
    writers: &str,
    target: f64,
) -> Result<Outcome> {
    let contest = Contest::rate(&server.bench, name, 1e-3, "k/s").rounds(1, 5).target(target);
    let outcome = contest.run(|turn| server.ask(writers, turn.side("sqlite"), AGGREGATES))?;
    Ok(outcome.at_most(("files", "files"), server.ask("files", "alluvium", AGGREGATES)?, 200.0))
}
