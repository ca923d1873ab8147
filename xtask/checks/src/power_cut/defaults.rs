//! Cuts the power under each [entry point](crate::entry_points).

use std::path::Path;
use std::time::Duration;

use alluvium_store::Durability;
use anyhow::{Result, bail, ensure};
use fastrand::Rng;

use super::disk::{Disk, Probe};
use super::event::Event;
use super::round::{command, cut_after};
use crate::entry_points::{self, EntryPoint, Records, value};

const CUTS: u64 = 3;

pub(super) fn cut_repeatedly(disk: &Disk, entry: &EntryPoint, rng: &mut Rng) -> Result<usize> {
    let mut acknowledged = Records::new();
    for round in 0..CUTS {
        let (appends, delay) = (1 + rng.usize(..300), Duration::from_micros(rng.u64(..3_000)));
        let events = disk.mounted(|mount_point| {
            let mut child = command(mount_point, Durability::Synced, false, round)?;
            child.args(["--entry", &serde_json::to_string(entry)?]);
            cut_after(disk, child, appends, delay)
        })?;
        for event in events {
            match event {
                Event::Appended(number, offset) => {
                    let earlier = acknowledged.insert(offset, value(round, number));
                    ensure!(earlier.is_none(), "offset {offset} was acknowledged twice");
                }
                Event::Failed(message) => bail!(message),
                _ => {}
            }
        }
    }
    let found = disk.mounted(|mount_point| entry.open(mount_point)?.records())?;
    entry_points::check(&acknowledged, &found).map(|()| acknowledged.len())
}

/// Appends until the power fails, and prints each acknowledgement.
pub(super) fn run_child(entry: &EntryPoint, mount_point: &Path, round: u64) -> Result<()> {
    let probe = Probe::open(mount_point)?;
    let written = entry.open(mount_point).and_then(|mut opened| {
        (0..).try_for_each(|number| {
            let offset = opened.append(&value(round, number))?;
            ensure!(probe.has_power(), "the power is off");
            Event::Appended(number, offset).print();
            Ok(())
        })
    });
    if let Some(error) = written.err().filter(|_| probe.has_power()) {
        Event::Failed(format!("{error:#}")).print();
    }
    Ok(())
}
