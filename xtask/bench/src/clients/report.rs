//! The table of results and targets.

use anyhow::{Result, bail};

use super::Side;
use crate::outcome::Quartiles;

/// One round's measurements.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    pub(super) start_ms: f64,
    pub(super) small_mib_s: f64,
    pub(super) corpus_mib_s: f64,
    pub(super) consumed_mib_s: f64,
    pub(super) cpu_s_per_gib: f64,
    pub(super) small_cpu_s_per_gib: f64,
    pub(super) corpus_cpu_s_per_gib: f64,
    pub(super) consumed_cpu_s_per_gib: f64,
    pub(super) resident_mib: f64,
    pub(super) half_load_p99_ms: f64,
    pub(super) idle_kib: f64,
}

/// A metric's name, accessor and target.
type Row = (&'static str, fn(&Figures) -> f64, Target);

/// A bound on the ratio of Alluvium's value to Kafka's.
#[derive(Clone, Copy, Debug)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
    /// An absolute bound on Alluvium's value.
    OursAtMost(f64),
    /// Informational only.
    None,
}

const ROWS: [Row; 11] = [
    ("producer, 100-byte records, MiB/s", |f| f.small_mib_s, Target::AtLeast(1.3)),
    ("producer, corpus, MiB/s", |f| f.corpus_mib_s, Target::AtLeast(1.3)),
    ("consumer (librdkafka), MiB/s", |f| f.consumed_mib_s, Target::AtLeast(1.3)),
    ("CPU seconds of the broker per GiB", |f| f.cpu_s_per_gib, Target::AtMost(1.0 / 3.0)),
    ("  100-byte records produced", |f| f.small_cpu_s_per_gib, Target::None),
    ("  corpus produced", |f| f.corpus_cpu_s_per_gib, Target::None),
    ("  corpus consumed", |f| f.consumed_cpu_s_per_gib, Target::None),
    ("resident memory, MiB", |f| f.resident_mib, Target::AtMost(1.0 / 8.0)),
    ("startup to first response, ms", |f| f.start_ms, Target::AtMost(0.1)),
    ("p99 of produce at half load, ms", |f| f.half_load_p99_ms, Target::AtMost(1.0)),
    ("an idle connection, KiB", |f| f.idle_kib, Target::OursAtMost(64.0)),
];

/// Prints the medians of the rounds. The targets apply only to a comparison with Kafka.
///
/// # Errors
///
/// Fails if a target is missed.
pub(super) fn print(ours: &[Figures], theirs: &[Figures], other: Side<'_>) -> Result<()> {
    println!("{:<36} {:>10} {:>10} {:>8}  target", "median", "ours", other.name(), "ratio");
    let mut missed = 0;
    for (name, figure, target) in ROWS {
        let [our, their] =
            [ours, theirs].map(|it| Quartiles::of(it.iter().map(figure).collect()).median);
        let ratio = our / their;
        let target = if matches!(other, Side::Kafka) { target } else { Target::None };
        let (is_reached, target) = target.evaluate(our, ratio);
        let mark = if is_reached { "" } else { "  MISSED" };
        missed += usize::from(!is_reached);
        println!("{name:<36} {our:>10.2} {their:>10.2} {ratio:>8.3}  {target}{mark}");
    }
    if missed > 0 {
        bail!("{missed} targets missed");
    }
    Ok(())
}

impl Target {
    /// Returns whether the target is met, and its display text.
    fn evaluate(self, our: f64, ratio: f64) -> (bool, String) {
        match self {
            Self::AtLeast(least) => (ratio >= least, format!(">= {least:.3}")),
            Self::AtMost(most) => (ratio <= most, format!("<= {most:.3}")),
            Self::OursAtMost(most) => (our <= most, format!("ours <= {most:.0}")),
            Self::None => (true, String::new()),
        }
    }
}
