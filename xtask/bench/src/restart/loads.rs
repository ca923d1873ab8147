//! Log loading after a crash. Baseline: Kafka's `LogManager` on the same files.

use std::path::Path;

use anyhow::{Result, ensure};

use super::{Figures, Harness, PARTITION_MIB, PARTITIONS, Side, Workload};
use crate::log_dir::disk;
use crate::outcome::Outcome;
use crate::units::{mib, seconds};

/// The repetitions of our cold load, which is too short for one measurement.
const ROUNDS: usize = 5;

pub(super) fn after_pause<const MIB: u32>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    let written = harness.crash_at(Side::Ours, MIB)?;
    let (outcome, ours) = compare(harness, name, &written)?;
    harness.loads.insert(MIB, ours);
    Ok(if MIB == PARTITION_MIB { outcome.target(50.0) } else { outcome })
}

/// Crashes after ten more seconds of appends at 100 MiB/s.
pub(super) fn while_writing(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    harness.crash_at(Side::Ours, PARTITION_MIB)?;
    harness.crashed = None;
    let work = Workload { partitions: PARTITIONS, mib: 1_000, mib_per_s: Some(100.0), pause_s: 0 };
    let written = harness.append(Side::Ours, work)?;
    Ok(compare(harness, name, &written)?.0.target(10.0))
}

/// Compares our cold load with that of a tenth of the data.
pub(super) fn tenfold(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let mut measure = |mib| {
        if let Some(figures) = harness.loads.get(&mib) {
            return Ok(figures.clone());
        }
        let written = harness.crash_at(Side::Ours, mib)?;
        median_cold_load(harness, &written)
    };
    let (small, large) = (measure(PARTITION_MIB / 10)?, measure(PARTITION_MIB)?);
    Ok(Outcome::costs(name, "ms", large.get("ms"), small.get("ms"))
        .target(1.0 / 1.5)
        .at_most(("read_mib", "MiB read"), large.get("read_mib"), 1.5 * small.get("read_mib"))
        .count(("twin_read_mib", "for a tenth"), small.get("read_mib")))
}

/// Loads logs that Kafka wrote. The target is Kafka's speed, or 0.8 of a bare read from the disk.
pub(super) fn full_scan<const CACHED: bool>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    let (written, data) = (harness.crash_at(Side::Kafka, PARTITION_MIB)?, harness.data());
    disk::evict(&data)?;
    let size = mib(disk::log_bytes(&data)?);
    let bare = size / seconds(|| disk::read(&data))?;
    let scan = |side| load(harness, side, &written, if CACHED { disk::read } else { disk::evict });
    let (kafka, ours) = (scan(Side::Kafka)?, scan(Side::Ours)?);
    let [rate, kafka_rate] = [&ours, &kafka].map(|it| size * 1e3 / it.get("ms"));
    Ok(outcome(name, "MiB/s", &ours, &kafka)
        .rates(rate, kafka_rate)
        .target((0.8 * bare / kafka_rate).min(1.0))
        .count(("bare_mib_per_s", "MiB/s for a bare read from the disk"), bare))
}

/// Loads the logs cached and then cold. Also returns our cold load.
fn compare(harness: &Harness, name: &'static str, written: &Figures) -> Result<(Outcome, Figures)> {
    // The first load finds the dirty pages that the crash left.
    let cached = load(harness, Side::Ours, written, |_| Ok(()))?;
    let ours = median_cold_load(harness, written)?;
    let kafka = load(harness, Side::Kafka, written, disk::evict)?;
    let kafka_cached = load(harness, Side::Kafka, written, disk::read)?;
    let outcome = outcome(name, "ms", &ours, &kafka)
        .count(("cached_ms", "ms cached"), cached.get("ms"))
        .count(("twin_cached_ms", "for Kafka"), kafka_cached.get("ms"))
        .count(("cached_speed", "times as long"), kafka_cached.get("ms") / cached.get("ms"))
        .count(("log_mib", "MiB of logs"), mib(disk::log_bytes(&harness.data())?));
    Ok((outcome, ours))
}

/// Compares the times of two startups, and adds the bytes that each read from the disk.
pub(super) fn outcome(
    name: &'static str,
    unit: &'static str,
    ours: &Figures,
    kafka: &Figures,
) -> Outcome {
    Outcome::costs(name, unit, ours.get("ms"), kafka.get("ms"))
        .count(("read_mib", "MiB read"), ours.get("read_mib"))
        .count(("twin_read_mib", "for Kafka"), kafka.get("read_mib"))
}

fn median_cold_load(harness: &Harness, written: &Figures) -> Result<Figures> {
    let loads = (0..ROUNDS).map(|_| load(harness, Side::Ours, written, disk::evict));
    let mut loads = loads.collect::<Result<Vec<_>>>()?;
    loads.sort_by(|a, b| a.get("ms").total_cmp(&b.get("ms")));
    Ok(loads.swap_remove(ROUNDS / 2))
}

/// Loads a copy of the crashed directory, and checks that recovery restores the writer's state.
fn load(
    harness: &Harness,
    side: Side,
    written: &Figures,
    prepare_cache: fn(&Path) -> Result<()>,
) -> Result<Figures> {
    let copy = tempfile::tempdir_in(harness.dir.path())?;
    disk::copy(&harness.data(), copy.path())?;
    prepare_cache(copy.path())?;
    let recover = || Figures::of(&mut harness.command(side, "load", copy.path()));
    let loaded = disk::keeping_padding(&harness.data(), recover)?;
    let (found, expected) = (&loaded.0["state"], &written.0["state"]);
    ensure!(found == expected, "{side:?} recovered the state {found}, but {expected} was written");
    Ok(loaded)
}
