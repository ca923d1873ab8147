//! Fills the tables and draws the charts of the benchmark pages from saved results.

mod chart;
mod page;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::page::Coverage;

const PAGES: [(&str, Coverage); 2] =
    [("benchmark-tables.md", Coverage::All), ("benchmarks.md", Coverage::Selected)];

fn main() -> Result<()> {
    let args: Vec<PathBuf> = std::env::args_os().map(PathBuf::from).collect();
    let [_, results, docs] = &args[..] else { bail!("usage: alluvium-report RESULTS DOCS_DIR") };
    let read = |path: &PathBuf| {
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
    };
    let saved = read(results)?;
    let lines: Result<Vec<Value>, _> =
        serde_json::Deserializer::from_str(&saved).into_iter().collect();
    let lines = lines.with_context(|| format!("{} is not JSON Lines", results.display()))?;
    let (run, rows) = lines.split_first().context("the results file is empty")?;
    ensure!(run["smoke"] == false, "expected the results of `bench --all` without `--smoke`");
    // Fill both pages before writing either, so that a missing row changes nothing.
    let mut pages = Vec::new();
    for (name, coverage) in PAGES {
        let path = docs.join(name);
        let page = page::fill(&read(&path)?, text(&run["machine"]), rows, coverage)
            .with_context(|| format!("cannot fill {}", path.display()))?;
        pages.push((path, page));
    }
    fs::create_dir_all(docs.join("benchmarks"))?;
    for (path, page) in pages {
        for chart in &page.charts {
            chart.draw(docs)?;
        }
        fs::write(path, page.text)?;
    }
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Formats a figure with about three significant digits.
fn figure(value: f64) -> String {
    match value {
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        0.0.. => format!("{value:.2}"),
        _ => String::new(),
    }
}
