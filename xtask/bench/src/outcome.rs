//! Benchmark results and their text and JSON output.

/// The minimum speed as a ratio to the baseline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target(pub(super) f64);

impl Target {
    /// No target: the result is informational.
    pub(super) const NONE: Self = Self(0.0);
}

/// The result of one benchmark.
#[derive(Debug)]
pub(super) struct Outcome {
    name: &'static str,
    unit: &'static str,
    ours: f64,
    baseline: f64,
    /// `None` without a baseline, or if both sides measured zero.
    speed: Option<Quartiles>,
    /// `None` unless the measurement was repeated.
    noise: Option<Quartiles>,
    target: Target,
    rounds: usize,
    counts: Vec<Count>,
}

/// A secondary measurement's stable JSON key and its display label.
type Metric = (&'static str, &'static str);

/// A secondary measurement.
#[derive(Debug)]
struct Count {
    what: Metric,
    figure: f64,
    limit: Limit,
}

/// The bound on a secondary measurement.
#[derive(Clone, Copy, Debug)]
enum Limit {
    None,
    Least(f64),
    Most(f64),
}

/// The quartiles of a sample.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quartiles {
    pub(super) low: f64,
    pub(super) median: f64,
    pub(super) high: f64,
}

impl Outcome {
    /// The header for the rows that [`Self::line`] formats.
    pub(super) const HEAD: &'static str = "bench                               ours   baseline  \
        unit      speed (quartiles)      noise (quartiles)      target";

    /// The header for the figures that [`Self::headline`] formats.
    pub(super) const HEADLINE_HEAD: &'static str = "     ours   baseline  unit   speed  target";

    /// Creates an empty result.
    pub(super) const fn new(
        name: &'static str,
        unit: &'static str,
        target: Target,
        rounds: usize,
    ) -> Self {
        Self {
            name,
            unit,
            ours: 0.0,
            baseline: 0.0,
            speed: None,
            noise: None,
            target,
            rounds,
            counts: Vec::new(),
        }
    }

    /// Creates the result of a single measurement in which lower is better. Its noise is unknown.
    pub(super) fn costs(name: &'static str, unit: &'static str, ours: f64, baseline: f64) -> Self {
        let ratio = baseline / ours;
        let speed = (!ratio.is_nan()).then(|| Quartiles::of(vec![ratio]));
        Self { speed, ..Self::new(name, unit, Target::NONE, 1).rates(ours, baseline) }
    }

    /// Returns the benchmark's name.
    pub(super) const fn name(&self) -> &'static str {
        self.name
    }

    /// Lowers the target to `part` of the limit's speed, if the limit was measured.
    #[cfg(target_os = "linux")]
    pub(super) fn or_part_of_limit(self, part: f64) -> Self {
        let limit = self.counts.iter().find(|it| it.what.0 == "limit");
        let ratio = limit.map_or(self.target.0, |it| self.target.0.min(part * it.figure));
        self.target(ratio)
    }

    /// Sets the minimum speed ratio.
    pub(super) const fn target(mut self, ratio: f64) -> Self {
        self.target = Target(ratio);
        self
    }

    /// Sets each side's throughput.
    pub(super) const fn rates(mut self, ours: f64, baseline: f64) -> Self {
        (self.ours, self.baseline) = (ours, baseline);
        self
    }

    /// Sets the speed ratio to the baseline, and the baseline's ratio to itself.
    pub(super) const fn speed(mut self, speed: Quartiles, noise: Quartiles) -> Self {
        (self.speed, self.noise) = (Some(speed), Some(noise));
        self
    }

    /// Adds an informational measurement.
    pub(super) fn count(self, what: Metric, figure: f64) -> Self {
        self.counted(what, figure, Limit::None)
    }

    /// Adds a measurement with a lower bound.
    pub(super) fn at_least(self, what: Metric, figure: f64, least: f64) -> Self {
        self.counted(what, figure, Limit::Least(least))
    }

    /// Adds a measurement with an upper bound.
    pub(super) fn at_most(self, what: Metric, figure: f64, most: f64) -> Self {
        self.counted(what, figure, Limit::Most(most))
    }

    fn counted(mut self, what: Metric, figure: f64, limit: Limit) -> Self {
        self.counts.push(Count { what, figure, limit });
        self
    }

    /// Returns whether the speed target and all bounds are met.
    pub(super) fn reached(&self) -> bool {
        self.is_fast_enough() && self.counts.iter().all(Count::is_within_limit)
    }

    fn is_fast_enough(&self) -> bool {
        self.speed.map_or(0.0, |it| it.median) >= self.target.0
    }

    /// Formats a table row, followed by one line per secondary measurement.
    pub(super) fn line(&self) -> String {
        let Self { name, unit, ours, baseline, .. } = self;
        let [speed, noise] = [self.speed, self.noise].map(|ratio| match ratio {
            None => "-".to_owned(),
            Some(single) if self.rounds == 1 => format!("{:.3}", single.median),
            Some(sample) => sample.shown(),
        });
        let target = self.shown_target();
        let mut line = format!(
            "{name:<30} {ours:>9.1}  {baseline:>9.1}  {unit:<9} {speed:<22} {noise:<22} {target}"
        );
        for count in &self.counts {
            line.push_str(&count.line());
        }
        line
    }

    /// Formats the figures of a summary row.
    pub(super) fn headline(&self) -> String {
        let Self { unit, ours, baseline, .. } = self;
        let speed = self.speed.map_or_else(|| "-".into(), |it| format!("{:.2}", it.median));
        format!("{ours:>9.1}  {baseline:>9.1}  {unit:<6} {speed:>5}  {}", self.shown_target())
    }

    fn shown_target(&self) -> String {
        match self.target.0 {
            0.0 => "-".to_owned(),
            least => format!("{least:.2} {}", verdict(self.is_fast_enough())),
        }
    }

    /// Formats a JSON line. In its stable keys, `twin` is the baseline and `bar` is the target.
    pub(super) fn json(&self) -> String {
        let counts = self.counts.iter().map(|count| (count.what.0.to_owned(), count.figure.into()));
        let counts: serde_json::Map<String, serde_json::Value> = counts.collect();
        serde_json::json!({
            "bench": self.name,
            "unit": self.unit,
            "ours": self.ours,
            "twin": self.baseline,
            "speed": self.speed.map(|it| it.median),
            "speed_quartiles": [self.speed.map(|it| it.low), self.speed.map(|it| it.high)],
            "twin_against_itself": self.noise.map(|it| it.median),
            "twin_quartiles": [self.noise.map(|it| it.low), self.noise.map(|it| it.high)],
            "bar": self.target.0,
            "counts": counts,
            "labels": self.counts.iter().map(|count| count.what).collect::<Vec<_>>(),
            "reached": self.reached(),
            "rounds": self.rounds,
        })
        .to_string()
    }
}

impl Count {
    fn is_within_limit(&self) -> bool {
        match self.limit {
            Limit::None => true,
            Limit::Least(least) => self.figure >= least,
            Limit::Most(most) => self.figure <= most,
        }
    }

    fn line(&self) -> String {
        let Self { what: (_, what), figure, .. } = self;
        let verdict = verdict(self.is_within_limit());
        match self.limit {
            Limit::None => format!("\n    {figure:>10.2} {what}"),
            Limit::Least(least) => {
                format!("\n    {figure:>10.2} {what}, at least {least:.2} {verdict}")
            }
            Limit::Most(most) => {
                format!("\n    {figure:>10.2} {what}, at most {most:.2} {verdict}")
            }
        }
    }
}

const fn verdict(reached: bool) -> &'static str {
    if reached { "reached" } else { "BELOW" }
}

impl Quartiles {
    /// Computes the quartiles of a non-empty sample.
    pub(super) fn of(mut figures: Vec<f64>) -> Self {
        figures.sort_by(f64::total_cmp);
        let last = figures.len() - 1;
        Self { low: figures[last / 4], median: figures[last / 2], high: figures[last - last / 4] }
    }

    fn shown(&self) -> String {
        format!("{:.3} ({:.3}..{:.3})", self.median, self.low, self.high)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_that_was_not_measured_is_a_dash_in_the_table_and_null_in_json() {
        let cells = |it: &Outcome| it.line().split_whitespace().collect::<Vec<_>>().join(" ");
        let single = Outcome::costs("a", "us", 4.0, 2.0);
        assert_eq!(cells(&single), "a 4.0 2.0 us 0.500 - -");
        assert!(single.json().contains(r#""twin_against_itself":null"#));
        assert!(single.json().contains(r#""twin_quartiles":[null,null]"#));
        let zeros = Outcome::costs("a", "us", 0.0, 0.0).target(1.0);
        assert_eq!(cells(&zeros), "a 0.0 0.0 us - - 1.00 BELOW");
    }
}
