//! A durable job queue compared with `rusqlite`, and `Log::last` on logs of two sizes.

use std::path::Path;

use anyhow::{Context, Result};
use xtask::workspace;

use super::contest::{Contest, Turn};
use super::durable::Rig;
use super::outcome::Quartiles;
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

const BENCHES: &[(&str, RunWith<Rig>)] = &[
    ("queue-single-sqlite", |rig, name| compare(rig, name, "queue-single", 1.0)),
    ("queue-producers-sqlite", |rig, name| compare(rig, name, "queue-producers", 4.0)),
    ("queue-last-scale", last),
];

/// The figures that a turn prints after its time, for Alluvium and for the baseline.
const DETAILS: [[(&str, &str); 2]; 2] = [
    [("flushes", "syncs per job"), ("peer_flushes", "for SQLite")],
    [("batch", "jobs per acknowledgement"), ("peer_batch", "for SQLite")],
];

pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Rig::build(bench), BENCHES)
}

fn compare(rig: &Rig, name: &'static str, work: &str, target: f64) -> Result<Outcome> {
    let mut details = [Vec::new(), Vec::new()];
    let contest = Contest::rate(&rig.bench, name, 1e-3, "k/s").rounds(0, 5).target(target);
    let mut outcome = contest.run(|turn| {
        let (seconds, rest) = take_turn(&rig.binary, work, turn.side("sqlite"))?;
        details[turn as usize].push(rest);
        Ok(seconds)
    })?;
    for (index, labels) in DETAILS.iter().enumerate() {
        for (label, turns) in labels.iter().zip(&details) {
            let figures = turns.iter().map(|figures| figures[index]).collect();
            outcome = outcome.count(*label, Quartiles::of(figures).median);
        }
    }
    Ok(outcome)
}

/// The ideal speed is 1, and the target allows for noise. A linear cost would give 0.1.
fn last(rig: &mut Rig, name: &'static str) -> Result<Outcome> {
    Contest::cost(&rig.bench, name, "us").rounds(0, 5).target(0.9).run(|turn| {
        let side = if turn == Turn::Ours { "large" } else { "small" };
        Ok(take_turn(&rig.binary, "last", side)?.0 * 1e6)
    })
}

/// Runs one turn in a new process, and returns its seconds and its other figures.
fn take_turn(binary: &Path, work: &str, side: &str) -> Result<(f64, Vec<f64>)> {
    let mut command = workspace::command(binary);
    command.args([work, side, "none"]).arg(workspace::scratch());
    let text = String::from_utf8(workspace::output(&mut command)?)?;
    let mut figures = text.split_whitespace().map(str::parse);
    let seconds = figures.next().context("the turn printed nothing")??;
    Ok((seconds, figures.collect::<Result<_, _>>()?))
}
