//! `replay`: replays operations recorded on Kafka's `UnifiedLog` and compares the results.
//!
//! Each line of a fixture's `trace.jsonl` has an operation, its result and the resulting state.
//! `final/` is the directory at the end. `stop-N` is the directory after a clean shutdown, and
//! `found-N` is the directory that Kafka started from after a kill.

mod errors;
mod files;
mod lookups;
mod operation;
mod player;
mod trace;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use xtask_rig::tally::Tally;

use self::player::Player;
use self::trace::Trace;
use crate::golden;

/// Replays the given fixtures, or the committed ones if `dirs` is empty.
pub(crate) fn run(dirs: &[PathBuf]) -> Result<()> {
    let mut tally = Tally::default();
    let own = if dirs.is_empty() { golden::traces()? } else { Vec::new() };
    for dir in dirs.iter().chain(&own) {
        replay(dir, &mut tally).with_context(|| format!("cannot replay {}", dir.display()))?;
    }
    tally.finish()
}

fn replay(dir: &Path, tally: &mut Tally) -> Result<()> {
    let text = fs::read_to_string(dir.join("trace.jsonl"))?;
    let trace = Trace::parse(&text)?;
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let work = tempfile::tempdir().context("cannot create a directory to work in")?;
    let ours = work.path().join(&trace.head.directory);
    let mut player = Player::open(&trace.head, dir, &ours)?;
    for line in &trace.lines {
        let at = format!("{name} line {} ({})", line.number, line.operation.name());
        match player.play(line, tally) {
            Ok(None) => tally.check(&at, Ok(())),
            Ok(Some(reason)) => tally.skip(&at, reason),
            Err(error) => tally.check(&at, Err(error)),
        }
    }
    let allowed = player.allowed();
    drop(player);
    let theirs = dir.join("final").join(&trace.head.directory);
    files::compare(&name, &ours, &theirs, allowed, tally)
}
