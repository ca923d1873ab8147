//! Runs the workload of [`store_calls`](crate::store_calls) in a traced process.

use std::path::Path;

use alluvium_store::Durability;
use anyhow::{Context, Result};
use fastrand::Rng;
use serde::de::DeserializeOwned;

use super::STORE;
use crate::crash::marks::Marks;
use crate::store_calls::{Call, Mark, Workload, open};

/// The number of steps before and after the reopen.
const STEPS: [u32; 2] = [45, 25];

/// Returns the store's durability if `seed` selects this workload.
pub(in crate::crash) const fn durability(seed: u64) -> Option<Durability> {
    match seed % 4 {
        0 => Some(Durability::Buffered),
        2 => Some(Durability::Synced),
        _ => None,
    }
}

pub(super) fn run(root: &Path, durability: Durability, seed: u64) -> Result<()> {
    let (mut marks, mut rng) = (Marks::new(root)?, Rng::with_seed(seed));
    let mut report = |mark: Mark| {
        // The first word sets the weight of the crash points that follow.
        let word = match mark {
            Mark::Calling(Call::Trim(..) | Call::Truncate(..) | Call::Restart(..)) => "truncate",
            Mark::Returned(_) => "acked",
            _ => "mark",
        };
        marks.emit(&format!("{word} {}", serde_json::to_string(&mark)?))
    };
    for (index, steps) in STEPS.into_iter().enumerate() {
        let store = open(&root.join(STORE), durability, index == 0)?;
        let mut workload = Workload::new(store, &mut rng, &mut report)?;
        if seed % 3 == 1 {
            workload.change_idle_logs()?;
        }
        (0..steps).try_for_each(|_| workload.step())?;
        workload.close()?;
    }
    Ok(())
}

pub(super) fn parse<T: DeserializeOwned>(mark: &str) -> Result<T> {
    let (_, json) = mark.split_once(' ').with_context(|| format!("malformed mark `{mark}`"))?;
    Ok(serde_json::from_str(json)?)
}
