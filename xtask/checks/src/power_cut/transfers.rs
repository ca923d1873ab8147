//! Cuts the power under [concurrent transfers](crate::store_calls::transfers).

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;
use std::{fs, panic};

use alluvium_store::{Durability, Store};
use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;

use super::CUTS_PER_STORE;
use super::disk::{Disk, Probe};
use super::event::Event;
use super::round::{command, cut_after};
use crate::store_calls::transfers::{self, Committed};

/// The store's directory on the disk. A child that is given this directory runs this workload.
pub(super) const STORE: &str = "transfers";

/// The number of power cuts per file system and durability mode.
pub(super) const CUTS: u64 = 50;

/// Returns the number of transfers. A later run cannot repair a split one, so one check of each
/// store finds it, and the children do all but the last recovery.
pub(super) fn cut_repeatedly(disk: &Disk, durability: Durability, rng: &mut Rng) -> Result<usize> {
    let mut count = 0;
    for _ in 0..CUTS / CUTS_PER_STORE {
        let (mut committed, mut seen) = (Committed::default(), std::collections::BTreeSet::new());
        for _ in 0..CUTS_PER_STORE {
            let (events, delay) = (1 + rng.usize(..30), Duration::from_micros(rng.u64(..3_000)));
            let run = |mount_point: &Path| {
                let child = command(&mount_point.join(STORE), durability, false, rng.u64(..))?;
                cut_after(disk, child, events, delay)
            };
            for event in disk.mounted(run)? {
                match event {
                    Event::Transferred(thread, offset) => {
                        ensure!(
                            seen.insert((thread, offset)),
                            "transfer {thread}/{offset} was lost"
                        );
                        committed.take(thread, offset);
                    }
                    Event::Failed(message) => bail!(message),
                    _ => {}
                }
            }
        }
        disk.mounted(|mount_point| finish(&mount_point.join(STORE), &committed))?;
        count += seen.len();
    }
    Ok(count)
}

fn finish(path: &Path, committed: &Committed) -> Result<()> {
    committed.check(&Store::open(path)?)?;
    let summary = alluvium::verify(&[path.to_path_buf()], NonZeroUsize::MIN);
    ensure!(summary.damage == 0 && summary.failures == 0, "`alluvium verify` fails: {summary:?}");
    Ok(fs::remove_dir_all(path)?)
}

/// Runs the workload on the store in `path` until the power fails, and prints its events.
pub(super) fn run_child(path: &Path, durability: Durability, seed: u64) -> Result<()> {
    panic::set_hook(Box::new(|panic| Event::Failed(panic.to_string()).print()));
    let probe = Probe::open(path.parent().context("the store has no mount point")?)?;
    let report = |thread, offset| {
        ensure!(probe.has_power(), "the power is off");
        Event::Transferred(thread, offset).print();
        Ok(())
    };
    Event::Opening.print();
    if let Err(error) = transfers::run(path, (durability, seed), 5_000, &report)
        && probe.has_power()
    {
        Event::Failed(format!("{error:#}")).print();
    }
    Ok(())
}
