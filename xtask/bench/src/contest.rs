//! Interleaved comparison of sides that time themselves, such as a JVM or another process.

use anyhow::Result;

use super::outcome::{Outcome, Quartiles, Target};
use super::pair::{Bench, divided};

/// The participant that runs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Ours,
    Baseline,
    /// Only the unavoidable work: the codec, the CRC and the system call.
    Limit,
}

impl Turn {
    /// Returns the side's name on the command line of `xtask/peers`.
    pub(super) const fn side(self, peer: &str) -> &str {
        match self {
            Self::Ours => "alluvium",
            Self::Baseline => peer,
            Self::Limit => "limit",
        }
    }
}

/// The settings of one comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    name: &'static str,
    unit: &'static str,
    /// The work per turn. Without it, the turns' costs are reported instead of rates.
    work: Option<f64>,
    target: Target,
    rounds: usize,
    warmups: usize,
    has_limit: bool,
    is_smoke: bool,
}

impl Contest {
    /// Compares rates: each turn does `work` and returns its seconds.
    pub(super) fn rate(bench: &Bench, name: &'static str, work: f64, unit: &'static str) -> Self {
        Self { work: Some(work), ..Self::cost(bench, name, unit) }
    }

    /// Compares costs: each turn returns a figure in `unit`, and lower is better.
    pub(super) fn cost(bench: &Bench, name: &'static str, unit: &'static str) -> Self {
        let (target, is_smoke) = (Target::NONE, bench.is_smoke());
        Self { name, unit, work: None, target, rounds: 9, warmups: 1, has_limit: false, is_smoke }
    }

    /// Sets the minimum speed ratio.
    pub(super) const fn target(self, ratio: f64) -> Self {
        Self { target: Target(ratio), ..self }
    }

    /// Sets the numbers of discarded and of measured rounds.
    pub(super) const fn rounds(self, warmups: usize, rounds: usize) -> Self {
        Self { rounds, warmups, ..self }
    }

    /// Adds a [`Turn::Limit`] to each round.
    pub(super) const fn with_limit(self) -> Self {
        Self { has_limit: true, ..self }
    }

    /// Runs the rounds, rotating the order of the turns. The baseline runs twice to show the noise.
    pub(super) fn run(self, mut take: impl FnMut(Turn) -> Result<f64>) -> Result<Outcome> {
        const TURNS: [Turn; 4] = [Turn::Baseline, Turn::Ours, Turn::Baseline, Turn::Limit];
        let (warmups, rounds) = if self.is_smoke { (0, 1) } else { (self.warmups, self.rounds) };
        for _ in 0..warmups {
            take(Turn::Baseline)?;
            take(Turn::Ours)?;
        }
        let (mut costs, turns) = ([const { Vec::new() }; 4], 3 + usize::from(self.has_limit));
        for round in 0..rounds {
            for turn in (round..round + turns).map(|turn| turn % turns) {
                costs[turn].push(take(TURNS[turn])?);
            }
        }
        let [baseline, ours, again, limit] = costs;
        let speed = |costs: &[f64]| Quartiles::of(divided(&baseline, costs));
        let figure = |costs: &[f64]| {
            let cost = Quartiles::of(costs.to_vec()).median;
            self.work.map_or(cost, |work| work / cost)
        };
        let outcome = Outcome::new(self.name, self.unit, self.target, rounds)
            .rates(figure(&ours), figure(&baseline))
            .speed(speed(&ours), speed(&again));
        if !self.has_limit {
            return Ok(outcome);
        }
        Ok(outcome.count(("limit", "speed of the limit"), speed(&limit).median))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_speeds_relative_to_the_baseline() {
        let contest = Contest::rate(&Bench::new(0), "x", 16.0, "/s").target(5.0).with_limit();
        let outcome = contest.run(|turn| {
            Ok(match turn {
                Turn::Ours => 2.0,
                Turn::Baseline => 8.0,
                Turn::Limit => 1.0,
            })
        });
        let json: serde_json::Value = serde_json::from_str(&outcome.unwrap().json()).unwrap();
        assert_eq!([&json["ours"], &json["twin"], &json["speed"]], [&8.0, &2.0, &4.0]);
        assert_eq!(json["counts"]["limit"], 8.0);
        assert_eq!(json["reached"], false);
    }
}
