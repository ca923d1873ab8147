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
    speed: Quartiles,
    noise: Quartiles,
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
    pub(super) const HEAD: &'static str = "bench                            ours   baseline  unit       \
        speed (quartiles)      noise (quartiles)      target";

    /// Creates an empty result.
    pub(super) const fn new(
        name: &'static str,
        unit: &'static str,
        target: Target,
        rounds: usize,
    ) -> Self {
        let none = Quartiles { low: 0.0, median: 0.0, high: 0.0 };
        Self {
            name,
            unit,
            ours: 0.0,
            baseline: 0.0,
            speed: none,
            noise: none,
            target,
            rounds,
            counts: Vec::new(),
        }
    }

    /// Creates the result of a single measurement in which lower is better. Its noise is unknown.
    pub(super) fn costs(name: &'static str, unit: &'static str, ours: f64, baseline: f64) -> Self {
        let (speed, noise) = (Quartiles::of(vec![baseline / ours]), Quartiles::of(vec![f64::NAN]));
        Self::new(name, unit, Target::NONE, 1).rates(ours, baseline).speed(speed, noise)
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
        (self.speed, self.noise) = (speed, noise);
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
        self.speed.median >= self.target.0 && self.counts.iter().all(Count::is_within_limit)
    }

    /// Formats a table row, followed by one line per secondary measurement.
    pub(super) fn line(&self) -> String {
        let Self { name, unit, ours, baseline, speed, noise, target, .. } = self;
        let verdict = match target.0 {
            0.0 => "-".to_owned(),
            least => format!("{least:.2} {}", verdict(speed.median >= least)),
        };
        let (speed, noise) = (speed.shown(), noise.shown());
        let mut line = format!(
            "{name:<27} {ours:>9.1}  {baseline:>9.1}  {unit:<9} {speed}   {noise}   {verdict}"
        );
        for count in &self.counts {
            line.push_str(&count.line());
        }
        line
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
            "speed": self.speed.median,
            "speed_quartiles": [self.speed.low, self.speed.high],
            "twin_against_itself": self.noise.median,
            "twin_quartiles": [self.noise.low, self.noise.high],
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
