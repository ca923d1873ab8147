//! Sustained appends while resume points advance. Baseline: Kafka's log, which has none.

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

/// Paces every side at half of Kafka's unpaced rate.
pub(super) fn half_speed<const COUNT: u32>(
    harness: &mut Harness,
    name: &'static str,
) -> Result<Outcome> {
    if !harness.kafka_rates.contains_key(&COUNT) {
        take(harness, Side::Kafka, COUNT, None)?;
    }
    let rate = harness.kafka_rates[&COUNT] / 2.0;
    compare(harness, name, COUNT, Some(rate))
}

fn compare(
    harness: &mut Harness,
    name: &'static str,
    count: u32,
    mib_per_s: Option<f64>,
) -> Result<Outcome> {
    let kafka = take(harness, Side::Kafka, count, mib_per_s)?;
    let ours = take(harness, Side::Ours, count, mib_per_s)?;
    let [our_rate, kafka_rate] = [&ours, &kafka].map(|it| it.get("mib_per_s"));
    let mut outcome = Outcome::costs(name, "MiB/s", our_rate.recip(), kafka_rate.recip())
        .rates(our_rate, kafka_rate)
        .count(("read_mib", "MiB read"), ours.get("read_mib"));
    for (metric, kafka_key) in
        [(("p999_us", "us p99.9"), "kafka_p999_us"), (("max_ms", "ms maximum"), "kafka_max_ms")]
    {
        outcome = outcome
            .count(metric, ours.get(metric.0))
            .count((kafka_key, "for Kafka"), kafka.get(metric.0));
    }
    Ok(outcome)
}

fn take(harness: &mut Harness, side: Side, count: u32, mib_per_s: Option<f64>) -> Result<Figures> {
    harness.clear()?;
    let partitions = harness.bench.size(count).max(2);
    let figures = harness.append(side, Workload { partitions, mib: MIB, mib_per_s, pause_s: 0 })?;
    if side == Side::Kafka && mib_per_s.is_none() {
        harness.kafka_rates.insert(count, figures.get("mib_per_s"));
    }
    Ok(figures)
}
