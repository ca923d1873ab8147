//! Cuts the power under the workload of [`store_calls`](crate::store_calls).

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, panic};

use alluvium_store::Durability;
use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::CUTS_PER_STORE;
use super::disk::{Disk, Probe};
use super::event::Event;
use super::round::{command, cut_after};
use crate::store_calls::{Call, Mark, Model, Workload, observe, open};

/// The store's directory on the disk. A child that is given this directory runs this workload.
pub(super) const STORE: &str = "calls";

/// The most events before a power cut. A call takes two.
const MAX_EVENTS: usize = 100;

/// Cuts the power until the budget is spent. Returns the numbers of power cuts and of calls.
pub(super) fn cut_repeatedly(
    disk: &Disk,
    durability: Durability,
    budget: Duration,
    rng: &mut Rng,
) -> Result<(u64, u64)> {
    let (start, mut cuts, mut calls) = (Instant::now(), 0, 0);
    while cuts == 0 || start.elapsed() < budget {
        let (mut model, mut truncating) = (Model::new(durability), None);
        for _ in 0..CUTS_PER_STORE {
            let result = run_until_cut(disk, &mut model, &mut truncating, rng);
            calls += result.with_context(|| format!("after {cuts} power cuts of `{STORE}`"))?;
            cuts += 1;
        }
        disk.mounted(|mount_point| finish(&mount_point.join(STORE), &model))?;
    }
    Ok((cuts, calls))
}

/// Runs one round, and returns the number of calls. One in five aims the power cut at startup.
///
/// `truncating` is the log whose truncation has not returned.
fn run_until_cut(
    disk: &Disk,
    model: &mut Model,
    truncating: &mut Option<String>,
    rng: &mut Rng,
) -> Result<u64> {
    let event_count = if rng.one_in(5) { 1 } else { 2 + rng.usize(..MAX_EVENTS) };
    let delay = Duration::from_millis(rng.u64(..10));
    let events = disk.mounted(|mount_point| {
        let (store, create) = (mount_point.join(STORE), !model.has_logs());
        cut_after(disk, command(&store, model.durability, create, rng.u64(..))?, event_count, delay)
    })?;
    let mut calls = 0;
    for event in events {
        match event {
            Event::Marked(mark) => {
                calls += u64::from(matches!(mark, Mark::Returned(_)));
                *truncating = match &mark {
                    Mark::Calling(Call::Truncate(log, _)) => Some(log.clone()),
                    _ => None,
                };
                model.take(mark)?;
            }
            // XFS can store the zeroed end of a truncated block before the new file size.
            Event::Quarantined(log) => ensure!(
                model.durability == Durability::Buffered || truncating.as_ref() == Some(&log),
                "recovery quarantined bytes of `{log}`"
            ),
            Event::Failed(message) => bail!(message),
            _ => {}
        }
    }
    Ok(calls)
}

/// Checks the last recovery, closes and verifies the store, and deletes it.
fn finish(path: &Path, model: &Model) -> Result<()> {
    let store = open(path, model.durability, !model.has_logs())?;
    model.check(&observe(&store)?)?;
    store.close()?;
    let summary = alluvium::verify(&[path.to_path_buf()], NonZeroUsize::MIN);
    let is_valid = summary.damage == 0 && summary.failures == 0 && summary.partitions > 0;
    ensure!(is_valid, "`alluvium verify` rejects the recovered store: {summary:?}");
    Ok(fs::remove_dir_all(path)?)
}

/// Runs the workload on the store in `path` until the power fails, and prints its events.
pub(super) fn run_child(
    path: &Path,
    durability: Durability,
    create: bool,
    seed: u64,
) -> Result<()> {
    panic::set_hook(Box::new(|panic| Event::Failed(panic.to_string()).print()));
    let probe = Probe::open(path.parent().context("the store has no mount point")?)?;
    let mut report = |mark| {
        ensure!(probe.has_power(), "the power is off");
        Event::Marked(mark).print();
        Ok(())
    };
    Event::Opening.print();
    let result: Result<()> = open(path, durability, create).and_then(|store| {
        for (partition, _) in store.recovery_report().quarantined() {
            Event::Quarantined(partition.topic().into()).print();
        }
        let mut rng = Rng::with_seed(seed);
        let mut workload = Workload::new(store, &mut rng, &mut report)?;
        loop {
            workload.step()?;
        }
    });
    if let Err(error) = result
        && probe.has_power()
    {
        Event::Failed(format!("{error:#}")).print();
    }
    Ok(())
}
