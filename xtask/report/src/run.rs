//! The saved results of one run, or of its parts.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::comparison::is_comparison;
use crate::row::Row;

/// The noise control above which a row counts as noisy. The benchmark page states this value.
const NOISY_PERCENT: f64 = 10.0;

pub(crate) struct Run {
    /// Each machine's description, and the benchmarks that ran on it.
    machines: Vec<(String, Vec<String>)>,
    rows: Vec<Value>,
}

impl Run {
    /// Parses JSON Lines. A line that describes a machine applies to the results after it, so the
    /// files of several runs can be concatenated.
    pub(crate) fn parse(saved: &str) -> Result<Self> {
        let mut run = Self { machines: Vec::new(), rows: Vec::new() };
        let mut current = None;
        for line in serde_json::Deserializer::from_str(saved).into_iter() {
            let line: Value = line.context("the results are not JSON Lines")?;
            let Some(name) = line["bench"].as_str() else {
                ensure!(
                    line["smoke"] == false,
                    "expected the results of `bench` without `--smoke`"
                );
                current = Some(run.add_machine(text(&line["machine"])));
                continue;
            };
            let machine = current.context("the results do not start with their machine")?;
            let is_new = run.rows.iter().all(|it| it["bench"] != name);
            ensure!(is_new, "`{name}` has two results; delete one");
            run.machines[machine].1.push(name.to_owned());
            run.rows.push(line);
        }
        ensure!(current.is_some(), "the results file is empty");
        Ok(run)
    }

    /// Returns the index of a machine, which is added if it is new.
    fn add_machine(&mut self, description: &str) -> usize {
        self.machines.iter().position(|it| it.0 == description).unwrap_or_else(|| {
            self.machines.push((description.to_owned(), Vec::new()));
            self.machines.len() - 1
        })
    }

    /// Describes the first machine, and names the benchmarks that ran on another.
    pub(crate) fn machines(&self) -> String {
        let sentences = self.machines.iter().enumerate().map(|(index, (machine, names))| {
            if index == 0 {
                format!("{machine}.")
            } else {
                format!("`{}` ran on {machine}.", names.join("`, `"))
            }
        });
        sentences.collect::<Vec<_>>().join(" ")
    }

    /// Returns a benchmark's result. Fails if it is missing, or if the benchmark failed.
    pub(crate) fn row(&self, name: &str) -> Result<&Value> {
        let row = self.rows.iter().find(|it| it["bench"] == name);
        let row =
            row.with_context(|| format!("`{name}` has no result; run `bench --published`"))?;
        ensure!(row["error"].is_null(), "`{name}` failed: {}", text(&row["error"]));
        Ok(row)
    }

    /// Checks that no result is left out of the pages.
    pub(crate) fn check_published(&self, published: &BTreeSet<String>) -> Result<()> {
        let names = self.rows.iter().map(|it| text(&it["bench"]));
        let unlisted: Vec<_> = names.filter(|it| !published.contains(*it)).collect();
        ensure!(unlisted.is_empty(), "no page shows these results: {}", unlisted.join(", "));
        Ok(())
    }

    /// Returns the name of the comparison with the lowest speed.
    pub(crate) fn worst_comparison(&self) -> Result<&str> {
        let rows = self.derived(is_comparison)?;
        let speeds = rows.iter().filter_map(|(name, row)| Some((*name, row.speed?)));
        let worst = speeds.min_by(|a, b| a.1.total_cmp(&b.1));
        Ok(worst.context("the results have no comparison with another product")?.0)
    }

    /// Counts the `comparisons` that have a speed, and their `ties` and `losses`; or all rows that
    /// are `controlled` for noise, and the `noisy` ones.
    pub(crate) fn count<'a>(&'a self, key: &str) -> Result<usize> {
        let count = |select: fn(&str) -> bool, counts: fn(&Row<'a>) -> bool| {
            Ok(self.derived(select)?.iter().filter(|it| counts(&it.1)).count())
        };
        match key {
            "comparisons" => count(is_comparison, |it| it.speed.is_some()),
            "ties" => count(is_comparison, Row::is_tie),
            "losses" => count(is_comparison, Row::is_loss),
            "controlled" => count(|_| true, |it| it.control.is_some()),
            "noisy" => count(|_| true, |it| it.control.is_some_and(|it| it > NOISY_PERCENT)),
            _ => bail!("`{key}` is not a count of rows"),
        }
    }

    /// Returns the names and figures of the selected benchmarks.
    fn derived(&self, select: fn(&str) -> bool) -> Result<Vec<(&str, Row<'_>)>> {
        let names = self.rows.iter().map(|it| text(&it["bench"])).filter(|it| select(it));
        names.map(|name| Ok((name, Row::new(self.row(name)?)?))).collect()
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn run(rows: &str) -> Run {
        Run::parse(&format!(r#"{{"machine": "A", "smoke": false}} {rows}"#)).unwrap()
    }

    #[test]
    fn no_result_is_omitted() {
        let run = run(r#"{"bench": "a"} {"bench": "b"}"#);
        assert!(run.check_published(&["a".into(), "b".into()].into()).is_ok());
        assert!(run.check_published(&["a".into()].into()).is_err());
    }

    /// Returns a run with these speeds, each with a noise control of 20%.
    fn speeds(rows: &[(&str, f64)]) -> Run {
        let rest = r#""twin": 1, "unit": "k/s", "twin_quartiles": [1, 1.2]"#;
        let row = |(name, ours): &(&str, f64)| {
            format!(r#"{{"bench": "{name}", "ours": {ours}, {rest}}}"#)
        };
        run(&rows.iter().map(row).collect::<String>())
    }

    const SPEEDS: [(&str, f64); 5] = [
        ("fetch-a", 0.9),
        ("peer-a", 0.7),
        ("flush-messages-1", 0.1),
        ("kafka-a", 2.0),
        ("produce-stalled-disk", 0.2),
    ];

    #[test]
    fn the_worst_comparison_is_with_a_peer_and_has_no_chosen_time() {
        assert_eq!(speeds(&SPEEDS).worst_comparison().unwrap(), "peer-a");
    }

    #[test]
    fn rows_are_counted_by_verdict_and_by_noise() {
        let run = speeds(&SPEEDS);
        let keys = ["comparisons", "ties", "losses", "controlled", "noisy"];
        assert_eq!(keys.map(|it| run.count(it).unwrap()), [3, 1, 1, 5, 5]);
        assert!(run.count("wins").is_err());
    }

    #[test]
    fn concatenated_runs_keep_their_machines_and_repeat_no_result() {
        let part = |machine, smoke, name| {
            format!(r#"{{"machine": "{machine}", "smoke": {smoke}}} {{"bench": "{name}"}}"#)
        };
        let parts = part("A", false, "a") + &part("B", false, "b") + &part("A", false, "c");
        assert_eq!(Run::parse(&parts).unwrap().machines(), "A. `b` ran on B.");
        assert!(Run::parse(&(parts.clone() + &part("A", false, "a"))).is_err());
        assert!(Run::parse(&(parts + &part("A", true, "d"))).is_err());
        assert!(Run::parse(r#"{"bench": "a"}"#).is_err());
    }
}
