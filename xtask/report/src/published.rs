//! Tests of the published pages. The arithmetic here reads only their text, as a reader would.

use std::path::{Path, PathBuf};

use crate::run::{Run, number};
use crate::{BENCHMARKS, README, generate, read};

const RESULTS: &str = "docs/reference/benchmarks/results.jsonl";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn saved() -> Run {
    Run::parse(&read(&root().join(RESULTS)).unwrap()).unwrap()
}

/// A table row as pairs of a heading and a cell.
#[derive(Debug)]
struct Cells(Vec<(String, String)>);

impl Cells {
    fn get(&self, heading: &str) -> Option<&str> {
        self.0.iter().find(|it| it.0 == heading).map(|it| it.1.as_str())
    }
}

/// Returns the rows of a page's tables that have a speed.
fn rows(page: &str) -> Vec<Cells> {
    let split = |line: &str| -> Vec<_> { line.split('|').map(|it| it.trim().to_owned()).collect() };
    let text = read(&root().join(page)).unwrap();
    let mut rows = Vec::new();
    for table in text.split("\n\n").filter(|it| it.starts_with('|')) {
        let headings = split(table.lines().next().unwrap());
        let cells = |line| Cells(headings.iter().cloned().zip(split(line)).skip(1).collect());
        rows.extend(table.lines().skip(2).map(cells).filter(|it| it.get("Speed").is_some()));
    }
    assert!(!rows.is_empty(), "{page} has no table of speeds");
    rows
}

fn numbers(cell: &str) -> impl Iterator<Item = f64> {
    cell.split([' ', ',', '×', '%']).filter_map(|it| it.parse().ok())
}

#[test]
fn the_pages_and_charts_show_the_saved_results() {
    for (path, text) in generate(&root(), &saved()).unwrap() {
        let is_current = read(&path).unwrap() == text;
        assert!(is_current, "{}: run `cargo xtask bench --report {RESULTS}`", path.display());
    }
}

#[test]
fn no_speed_contradicts_its_columns() {
    for (page, column) in [(README, 1), (BENCHMARKS, 2)] {
        for row in rows(page) {
            let Some(speed) = numbers(row.get("Speed").unwrap()).next() else { continue };
            let [ours, other] = [column, column + 1].map(|at| row.0[at].1.as_str());
            let ratio = numbers(ours).next().unwrap() / numbers(other).next().unwrap();
            let expected = if ours.ends_with("/s") { ratio } else { ratio.recip() };
            // Half of the last digit, at two decimals or three significant digits.
            let rounding = 0.005_001 * expected.max(1.0);
            assert!((speed - expected).abs() <= rounding, "{page}: {expected} in {row:?}");
        }
    }
}

#[test]
fn each_noise_control_is_shown_and_decides_the_tie() {
    let run = saved();
    for row in rows(BENCHMARKS) {
        let saved = run.row(row.get("Benchmark").unwrap().trim_matches('`')).unwrap();
        let noise = numbers(row.get("Noise").unwrap_or_default()).reduce(f64::max);
        assert_eq!(noise.is_some(), saved["twin_against_itself"].is_number(), "{row:?}");
        let speed = row.get("Speed").unwrap();
        let lead = numbers(speed).next().map(|it| ((it.max(it.recip()) - 1.0) * 100.0).round());
        let is_within = lead.zip(noise).is_some_and(|(lead, noise)| lead <= noise);
        assert_eq!(speed.ends_with("tie"), is_within, "{row:?}");
    }
}

#[test]
fn the_restart_rows_say_how_full_the_segments_are() {
    const CAPACITY_MIB: f64 = 12.0 * 1024.0;
    let run = saved();
    let mut checked = 0;
    for row in [README, BENCHMARKS].into_iter().flat_map(rows) {
        for name in ["restart-load-writing", "restart-load-400MiB"] {
            if row.0[0].1.contains(name) {
                let mib = number(&run.row(name).unwrap()["counts"]["log_mib"]);
                let full = format!("{:.0}% full", 100.0 * mib / CAPACITY_MIB);
                assert!(row.get("Work").unwrap().contains(&full), "{full} in {row:?}");
                checked += 1;
            }
        }
    }
    assert!(checked >= 2, "the benchmark page lacks a restart row");
}
