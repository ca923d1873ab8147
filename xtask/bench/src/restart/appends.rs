//! Sustained appends while resume points advance. Baseline: the last release without them.

use anyhow::Result;

use super::{Figures, Harness, Side, Workload};
use crate::outcome::Outcome;

const MIB: u32 = 10 << 10;

pub(super) fn unpaced<const COUNT: u32>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    compare(harness, name, COUNT, None)
}

/// Paces every side at half of the release's unpaced rate.
pub(super) fn half_speed<const COUNT: u32>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    if !harness.release_rates.contains_key(&COUNT) {
        take(harness, Side::Release, COUNT, None)?;
    }
    let rate = harness.release_rates[&COUNT] / 2.0;
    compare(harness, name, COUNT, Some(rate))
}

fn compare(
    harness: &mut Harness,
    name: &'static str,
    count: u32,
    mib_per_s: Option<f64>,
) -> Result<Outcome> {
    let mut turn = |side| take(harness, side, count, mib_per_s);
    let sides = [turn(Side::Kafka)?, turn(Side::Release)?, turn(Side::Ours)?];
    let figures = |key| sides.each_ref().map(|it| it.get(key));
    let [kafka, release, ours] = figures("mib_per_s");
    let mut outcome = Outcome::costs(name, "MiB/s", ours.recip(), release.recip())
        .rates(ours, release)
        .target(0.95)
        .count(("kafka_mib_per_s", "MiB/s for Kafka"), kafka);
    for (metric, release_key, kafka_key) in [
        (("p999_us", "us p99.9"), "twin_p999_us", "kafka_p999_us"),
        (("max_ms", "ms maximum"), "twin_max_ms", "kafka_max_ms"),
    ] {
        let [kafka, release, ours] = figures(metric.0);
        outcome = outcome
            .at_most(metric, ours, release)
            .count((release_key, "for the release"), release)
            .count((kafka_key, "for Kafka"), kafka);
    }
    let [_, release, ours] = figures("read_mib");
    Ok(outcome
        .count(("read_mib", "MiB read"), ours)
        .count(("twin_read_mib", "for the release"), release))
}

fn take(harness: &mut Harness, side: Side, count: u32, mib_per_s: Option<f64>) -> Result<Figures> {
    harness.clear()?;
    let partitions = harness.bench.size(count).max(2);
    let figures = harness.append(side, Workload { partitions, mib: MIB, mib_per_s, pause_s: 0 })?;
    if side == Side::Release && mib_per_s.is_none() {
        harness.release_rates.insert(count, figures.get("mib_per_s"));
    }
    Ok(figures)
}
