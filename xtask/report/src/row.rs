//! One benchmark's result, and the speed, noise and verdict that the pages derive from it.
//!
//! The saved `speed` is the median of the per-round ratios, while `ours` and `twin` are each side's
//! median. They come from different rounds, so they disagree when the machine's speed drifts. The
//! tables therefore divide the values that they show, and count the disagreement as noise.

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use crate::figure;
use crate::run::{number, text};

/// The benchmarks in which a stall or a backlog of our choice sets the other side's time. A longer
/// one would give any ratio, so they have none.
const CHOSEN_TIMES: [&str; 2] = ["produce-stalled-disk", "kafka-time-lookup-backfill"];

const RATE_UNITS: [&str; 4] = ["/s", "k/s", "M/s", "MiB/s"];
const COST_UNITS: [&str; 4] = ["s", "ms", "us", "MiB"];

/// The published figures of a benchmark. Each derives from the others as they are shown, after
/// rounding, so that a reader can check it.
pub(crate) struct Row<'a> {
    ours: f64,
    baseline: f64,
    unit: &'a str,
    /// `None` if a time of our choice would set it.
    pub(crate) speed: Option<f64>,
    /// The percentage by which the baseline differs from itself. `None` for a single measurement.
    pub(crate) control: Option<f64>,
    /// The percentage by which the speed differs from the median of the per-round ratios.
    drift: Option<f64>,
}

impl<'a> Row<'a> {
    /// Derives the figures. Fails if a side has no value, or if the unit is unknown.
    pub(crate) fn new(saved: &'a Value) -> Result<Self> {
        let name = text(&saved["bench"]);
        let is_chosen = CHOSEN_TIMES.contains(&name);
        let mut unit = text(&saved["unit"]);
        let mut sides = [number(&saved["ours"]), number(&saved["twin"])];
        if is_chosen && unit == "/s" {
            unit = "us";
            sides = sides.map(|rate| 1e6 / rate);
        }
        let [ours, baseline] = sides.map(rounded);
        ensure!(ours > 0.0 && baseline > 0.0, "`{name}` needs two values of at least 0.01 {unit}");
        // A latency's unit ends with its percentile.
        let ratio = match unit.split(' ').next().unwrap_or_default() {
            it if RATE_UNITS.contains(&it) => ours / baseline,
            it if COST_UNITS.contains(&it) => baseline / ours,
            _ => bail!("`{name}` has the unknown unit `{unit}`; add it to the rates or the costs"),
        };
        let speed = (!is_chosen).then(|| rounded(ratio));
        let quartiles = saved["twin_quartiles"].as_array().into_iter().flatten();
        let control = quartiles.filter_map(Value::as_f64).map(gap_percent).reduce(f64::max);
        let per_round = saved["speed"].as_f64().filter(|_| control.is_some());
        let drift = speed.zip(per_round).map(|(speed, per_round)| gap_percent(speed / per_round));
        Ok(Self { ours, baseline, unit, speed, control, drift })
    }

    /// Returns whether neither side leads by more than the noise.
    pub(crate) fn is_tie(&self) -> bool {
        let lead = self.speed.map(gap_percent);
        let covers_lead = |noise: Option<f64>| lead.zip(noise).is_some_and(|it| it.0 <= it.1);
        covers_lead(self.control) || covers_lead(self.drift)
    }

    /// Returns whether the baseline leads, and by more than any measured noise.
    pub(crate) fn is_loss(&self) -> bool {
        self.speed.is_some_and(|it| it < 1.0) && !self.is_tie()
    }

    /// Formats our value with its unit.
    pub(crate) fn ours(&self) -> String {
        format!("{} {}", figure(self.ours), self.unit)
    }

    /// Formats the baseline's value with its unit.
    pub(crate) fn baseline(&self) -> String {
        format!("{} {}", self.bare_baseline(), self.unit)
    }

    /// Formats the baseline's value without a unit.
    pub(crate) fn bare_baseline(&self) -> String {
        figure(self.baseline)
    }

    /// Formats the speed, followed by `suffix` and the verdict.
    pub(crate) fn verdict(&self, suffix: &str) -> String {
        let tie = if self.is_tie() { ", tie" } else { "" };
        self.speed.map(|it| format!("{}{suffix}{tie}", figure(it))).unwrap_or_default()
    }

    /// Formats the noise control, and the drift if it is larger.
    pub(crate) fn noise(&self) -> String {
        let Some(control) = self.control else { return String::new() };
        match self.drift.filter(|it| *it > control) {
            Some(drift) => format!("{control}%, drift {drift}%"),
            None => format!("{control}%"),
        }
    }
}

/// Returns a value as the pages show it.
fn rounded(value: f64) -> f64 {
    figure(value).parse().unwrap_or(f64::NAN)
}

/// Returns the whole percentage by which the larger term of a ratio exceeds the smaller.
fn gap_percent(ratio: f64) -> f64 {
    ((ratio.max(ratio.recip()) - 1.0) * 100.0).round()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cells(saved: &Value) -> String {
        let row = Row::new(saved).unwrap();
        [row.ours(), row.baseline(), row.verdict(""), row.noise()].join(" | ")
    }

    #[test]
    fn the_unit_decides_which_side_is_faster() {
        let saved = |unit| json!({"ours": 2, "twin": 8, "unit": unit});
        assert_eq!(cells(&saved("k/s")), "2.00 k/s | 8.00 k/s | 0.25 | ");
        assert_eq!(cells(&saved("ms p99")), "2.00 ms p99 | 8.00 ms p99 | 4.00 | ");
        assert!(Row::new(&saved("hours")).is_err());
        assert!(Row::new(&json!({"ours": 0.001, "twin": 8, "unit": "s"})).is_err());
    }

    #[test]
    fn a_lead_of_either_side_within_the_noise_is_a_tie() {
        for (ours, verdict) in [(126, "1.26"), (125, "1.25, tie"), (80, "0.80, tie"), (79, "0.79")]
        {
            let saved =
                json!({"ours": ours, "twin": 100, "unit": "/s", "twin_quartiles": [0.8, 1.1]});
            let row = Row::new(&saved).unwrap();
            assert_eq!([row.verdict(""), row.noise()], [verdict, "25%"]);
            assert_eq!(row.is_loss(), ours == 79);
        }
    }

    #[test]
    fn medians_that_disagree_with_the_rounds_about_the_winner_are_a_tie() {
        let saved = json!({"ours": 1947, "twin": 1453, "unit": "/s", "speed": 0.965,
            "twin_quartiles": [0.947, 1.04]});
        assert_eq!(cells(&saved), "1947 /s | 1453 /s | 1.34, tie | 6%, drift 39%");
    }

    #[test]
    fn a_chosen_time_has_two_times_and_no_ratio() {
        let stall = json!({"bench": CHOSEN_TIMES[0], "ours": 2, "twin": 5000, "unit": "ms"});
        assert_eq!(cells(&stall), "2.00 ms | 5000 ms |  | ");
        let backfill = json!({"bench": CHOSEN_TIMES[1], "ours": 20000, "twin": 16, "unit": "/s"});
        assert_eq!(cells(&backfill), "50.0 us | 62500 us |  | ");
    }
}
