//! `power-cut`: shuts down real ext4 and XFS file systems under each entry point and under a busy
//! `Store`, and checks each recovery against a model.
//!
//! The `crash` task explores every disk state that the crash model allows. This task checks the
//! store, its background threads and the kernel together.

mod calls;
mod child;
mod counts;
mod defaults;
mod disk;
mod event;
mod model;
mod records;
mod round;
mod transfers;
mod writer;

use std::env;
use std::fs;
use std::time::{Duration, Instant};

use alluvium_store::Durability;
use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use xtask::tools::{FILE_SYSTEMS, missing_for_power_cuts};
use xtask::{flags, workspace};

use self::counts::Counts;
use self::disk::Disk;
use self::round::Subject;
use crate::entry_points::EntryPoint;

/// The default time budget in seconds.
const BUDGET: u64 = 45;

/// The seconds past the budget after which the run counts as hung.
const GRACE: u64 = 900;

/// The number of power cuts before switching to an empty store, which keeps the checks short.
const CUTS_PER_STORE: u64 = 10;

/// The number of power cuts after which a run gives up on work that has not happened yet.
const MAX_CUTS_WITHOUT_COVERAGE: u64 = 30;

/// Runs both durability modes on both file systems, in a private mount namespace.
pub(crate) fn run(flags: &flags::PowerCut) -> Result<()> {
    let (seed, budget) = (flags.seed.unwrap_or(1), flags.budget.unwrap_or(BUDGET));
    if let Some(mount_point) = &flags.write_in {
        if let Some(entry) = &flags.entry {
            return defaults::run_child(&serde_json::from_str(entry)?, mount_point, seed);
        }
        let durability = if flags.buffered { Durability::Buffered } else { Durability::Synced };
        if mount_point.ends_with(transfers::STORE) {
            return transfers::run_child(mount_point, durability, seed);
        }
        let run = if mount_point.ends_with(calls::STORE) { calls::run_child } else { child::run };
        return run(mount_point, durability, flags.create, seed);
    }
    if !flags.in_namespace {
        return run_in_namespace(seed, budget);
    }
    let modes = [Durability::Synced, Durability::Buffered];
    let share = Duration::from_secs(budget) / u32::try_from(FILE_SYSTEMS.len() * modes.len())?;
    let mut rng = Rng::with_seed(seed);
    for file_system in FILE_SYSTEMS {
        let disk = Disk::format(&workspace::scratch().join("power-cut"), file_system)?;
        EntryPoint::for_each(|entry| {
            let count = defaults::cut_repeatedly(&disk, entry, &mut rng)?;
            println!("{file_system}: a default {} keeps all {count} records", entry.name());
            Ok(())
        })
        .with_context(|| format!("{file_system}, seed {seed}"))?;
        for durability in modes {
            let name = format!("{file_system}, {durability:?}");
            let disk = Disk::format(&workspace::scratch().join("power-cut"), file_system)?;
            let (counts, (cuts, calls)) = cut_repeatedly(&disk, durability, share / 2, &mut rng)
                .and_then(|counts| {
                    Ok((counts, calls::cut_repeatedly(&disk, durability, share / 2, &mut rng)?))
                })
                .with_context(|| format!("{name}, seed {seed}"))
                .with_context(|| format!("file system image kept in {}", disk.image().display()))?;
            println!("{name}: {counts}");
            println!("{name}: {cuts} power cuts in {calls} calls with truncations and consumers");
            let count = transfers::cut_repeatedly(&disk, durability, &mut rng)
                .with_context(|| format!("{name}, transfers, seed {seed}"))?;
            println!("{name}: {} power cuts in {count} concurrent transfers", transfers::CUTS);
            fs::remove_file(disk.image())?;
        }
    }
    println!("power-cut: every recovery matches the model; seed {seed}");
    Ok(())
}

/// Starts this program again. However the child exits, the kernel then unmounts its file system
/// and detaches its loop device.
fn run_in_namespace(seed: u64, budget: u64) -> Result<()> {
    if let Some(reason) = missing_for_power_cuts() {
        bail!("power-cut {reason}");
    }
    let mut command = workspace::command("timeout");
    command.args(["--foreground", "--verbose", &budget.saturating_add(GRACE).to_string()]);
    command.args(["unshare", "--mount", "--propagation", "private"]);
    command.arg(env::current_exe().context("cannot find this program")?);
    command.args(["power-cut", "--in-namespace", "--seed", &seed.to_string()]);
    workspace::run(command.args(["--budget", &budget.to_string()]))
}

/// Cuts the power until the budget is spent and every kind of work has occurred.
fn cut_repeatedly(
    disk: &Disk,
    durability: Durability,
    budget: Duration,
    rng: &mut Rng,
) -> Result<Counts> {
    let (start, mut counts) = (Instant::now(), Counts::default());
    let is_finished = |counts: &Counts| {
        let is_covered = counts.not_covered(durability).is_empty();
        start.elapsed() >= budget && (is_covered || counts.cuts >= MAX_CUTS_WITHOUT_COVERAGE)
    };
    while !is_finished(&counts) {
        let (mut subject, last_cut) = (Subject::new(durability), counts.cuts + CUTS_PER_STORE);
        while counts.cuts < last_cut && !is_finished(&counts) {
            let result = subject.run_until_cut(disk, rng, &mut counts);
            result.with_context(|| format!("after {} power cuts", counts.cuts))?;
        }
        let result = subject.finish(disk, &mut counts);
        result.with_context(|| format!("after {} power cuts", counts.cuts))?;
    }
    let absent = counts.not_covered(durability);
    ensure!(
        absent.is_empty(),
        "the run proves nothing, because it had no {}",
        absent.join(", no ")
    );
    Ok(counts)
}
