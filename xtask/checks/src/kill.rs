//! `kill`: sends SIGKILL to a multi-threaded writer and checks that no acknowledged record is lost.

mod checker;
mod child;

use std::env;
use std::io::BufRead;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use fs_err as fs;
use xtask::{flags, workspace};
use xtask_rig::process::Process;
use xtask_rig::rng::Odds;

use self::checker::{Acknowledged, Opened};

/// The number of rounds before switching to an empty disk, which keeps rounds short.
const ROUNDS_PER_DISK: u64 = 12;

/// Runs the rounds, or acts as the child that appends until it is killed.
pub(crate) fn run(flags: &flags::Kill) -> Result<()> {
    let seed = flags.seed.unwrap_or(1);
    if let Some(dir) = &flags.append_to {
        return child::append_until_killed(dir, seed);
    }
    let budget = Duration::from_secs(flags.budget.unwrap_or(u64::MAX / 4));
    let rounds = flags.rounds.unwrap_or(if flags.budget.is_some() { u64::MAX } else { 20 });
    let start = Instant::now();
    let mut rng = Rng::with_seed(seed);
    let mut total = Total::default();
    let dir = workspace::scratch().join(format!("kill-{seed}"));
    while total.kills < rounds && start.elapsed() < budget {
        workspace::empty_dir(&dir)?;
        let mut acknowledged = Acknowledged::default();
        for _ in 0..ROUNDS_PER_DISK.min(rounds - total.kills) {
            round(&dir, &mut rng, &mut acknowledged, &mut total)
                .with_context(|| format!("kill {} with seed {seed}", total.kills + 1))
                .with_context(|| format!("files kept in {}", dir.display()))?;
            if start.elapsed() >= budget {
                break;
            }
        }
    }
    ensure!(total.records > 0, "no process lived long enough to append");
    println!(
        "kill: {} kills, {} during startup; {} appends with {} records acknowledged, {} as \
         flushed; {} recoveries lost none, in {:.1} s; seed {seed}",
        total.kills,
        total.in_start,
        total.appends,
        total.records,
        total.flushed,
        total.starts,
        start.elapsed().as_secs_f64(),
    );
    Ok(fs::remove_dir_all(&dir)?)
}

/// The totals over all rounds.
#[derive(Debug, Default)]
struct Total {
    kills: u64,
    in_start: u64,
    starts: u64,
    appends: usize,
    records: u64,
    flushed: usize,
}

fn round(
    dir: &Path,
    rng: &mut Rng,
    acknowledged: &mut Acknowledged,
    total: &mut Total,
) -> Result<()> {
    let delay = Duration::from_millis(1 + rng.u64(..350));
    let was_ready = killed_after(dir, rng.u64(..), delay)?;
    total.kills += 1;
    total.in_start += u64::from(!was_ready);
    let new = acknowledged.take(&dir.join(child::ACKS))?;
    total.appends += new.appends;
    total.records += new.records;
    total.flushed += new.flushed;
    // Some rounds skip the check, so that the next child has to recover the disk itself.
    if rng.one_in(4) {
        return Ok(());
    }
    let opened = Opened::start(&dir.join(child::DISK))?;
    acknowledged.check(&opened)?;
    total.starts += 1;
    opened.stop()
}

/// Spawns a writer and kills it after the delay. Returns whether it had finished startup.
fn killed_after(dir: &Path, seed: u64, delay: Duration) -> Result<bool> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["kill", "--seed", &seed.to_string(), "--append-to"]).arg(dir);
    let (mut writer, stdout) = Process::piped(&mut command)?;
    thread::sleep(delay);
    writer.check_alive().context("the writer exited before the kill")?;
    writer.kill()?;
    Ok(stdout.lines().next().transpose()?.is_some_and(|line| line == child::READY))
}
