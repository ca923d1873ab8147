//! The saved results of one run.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::comparison::is_comparison;

pub(crate) struct Run {
    pub(crate) machine: String,
    rows: Vec<Value>,
}

impl Run {
    /// Parses JSON Lines, of which the first describes the machine.
    pub(crate) fn parse(saved: &str) -> Result<Self> {
        let lines: Result<Vec<Value>, _> =
            serde_json::Deserializer::from_str(saved).into_iter().collect();
        let lines = lines.context("the results are not JSON Lines")?;
        let (head, rows) = lines.split_first().context("the results file is empty")?;
        ensure!(head["smoke"] == false, "expected the results of `bench` without `--smoke`");
        Ok(Self { machine: text(&head["machine"]).to_owned(), rows: rows.to_vec() })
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
    pub(crate) fn worst_comparison(&self) -> Option<&str> {
        let speeds = self.rows.iter().filter_map(|it| Some((it["speed"].as_f64()?, &it["bench"])));
        let comparisons = speeds.filter(|it| is_comparison(text(it.1)));
        comparisons.min_by(|a, b| a.0.total_cmp(&b.0)).map(|it| text(it.1))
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

    #[test]
    fn the_worst_comparison_is_with_a_peer() {
        let run = run(r#"{"bench": "fetch-a", "speed": 0.9} {"bench": "peer-a", "speed": 0.7}
            {"bench": "flush-messages-1", "speed": 0.1} {"bench": "kafka-a", "speed": 2}"#);
        assert_eq!(run.worst_comparison(), Some("peer-a"));
    }
}
