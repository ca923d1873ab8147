//! Rewrites the generated parts of a page: its tables, its [`link`]ed figures and its machine line.
//!
//! In a table whose first column is `Benchmark`, the author writes each row's name and description,
//! and the other column headings select the figures. An image in `benchmarks/` charts the table
//! that follows it.

use anyhow::Result;
use serde_json::Value;

use crate::chart::Chart;
use crate::row::Row;
use crate::run::Run;
use crate::{figure, link};

/// The columns of secondary measurements, and their keys: ours, then the other sides'.
const COUNTS: [(&str, &[&str]); 9] = [
    ("Limit", &["limit"]),
    ("Read (MiB)", &["read_mib", "twin_read_mib"]),
    ("Written (MiB)", &["written_mib", "kafka_written_mib"]),
    ("Cached (ms)", &["cached_ms", "twin_cached_ms"]),
    ("Bare read (MiB/s)", &["bare_mib_per_s"]),
    ("CPU (s/GiB)", &["cpu", "kafka_cpu", "bare_cpu"]),
    ("p99 (ms)", &["p99", "kafka_p99"]),
    ("Seeks", &["seeks", "kafka_seeks"]),
    ("Flushes", &["flushes", "kafka_flushes"]),
];

/// The new text and the charts that it links to.
#[derive(Default)]
pub(crate) struct Page<'a> {
    pub(crate) text: String,
    pub(crate) charts: Vec<Chart<'a>>,
}

/// The place and description of a benchmark's row.
pub(crate) struct Place<'a> {
    /// The link fragment of its section.
    pub(crate) anchor: String,
    pub(crate) work: &'a str,
    /// The heading of the other side's column.
    pub(crate) baseline: &'a str,
}

/// A line of a page.
struct Line<'a> {
    text: &'a str,
    /// Empty outside a table.
    cells: Vec<&'a str>,
    /// In a row of a `Benchmark` table, the benchmark's name and the headings of the figures.
    benchmark: Option<(&'a str, Vec<&'a str>)>,
}

fn lines(page: &str) -> impl Iterator<Item = Line<'_>> {
    let mut columns = None;
    page.lines().map(move |text| {
        let row = text.strip_prefix('|').and_then(|it| it.strip_suffix('|'));
        let cells: Vec<_> = row.into_iter().flat_map(|it| it.split('|')).map(str::trim).collect();
        match &cells[..] {
            ["Benchmark", _, rest @ ..] => columns = Some(rest.to_vec()),
            [] => columns = None,
            _ => {}
        }
        let name = cells.first().and_then(|it| it.strip_prefix('`')?.strip_suffix('`'));
        Line { text, cells, benchmark: name.zip(columns.clone()) }
    })
}

/// Returns the benchmarks that a page shows.
pub(crate) fn names(page: &str) -> impl Iterator<Item = &str> {
    lines(page).flat_map(|line| {
        let linked = link::find(line.text).flat_map(link::Link::names);
        line.benchmark.map(|it| it.0).into_iter().chain(linked)
    })
}

/// Finds a benchmark's row.
pub(crate) fn place<'a>(page: &'a str, name: &str) -> Option<Place<'a>> {
    let mut section = "";
    for line in lines(page) {
        if line.text.starts_with('#') {
            section = line.text.trim_start_matches(['#', ' ']);
        } else if let Some((_, columns)) = line.benchmark.filter(|it| it.0 == name) {
            let mut anchor = section.to_lowercase().replace(' ', "-");
            anchor.retain(|it| it.is_alphanumeric() || it == '-');
            return Some(Place { anchor, work: line.cells.get(1)?, baseline: columns.get(1)? });
        }
    }
    None
}

/// Fills in the figures. Fails if one has no result.
pub(crate) fn fill<'a>(old: &str, run: &'a Run) -> Result<Page<'a>> {
    let (mut page, mut chart) = (Page::default(), None::<Chart<'_>>);
    for line in lines(old) {
        let new = match (&line.benchmark, &line.cells[..]) {
            (Some((name, columns)), [_, label, ..]) => {
                let row = run.row(name)?;
                let figures = columns.iter().map(|column| cell(column, row));
                let figures = figures.collect::<Result<Vec<_>>>()?;
                format!("| `{name}` | {label} | {} |", figures.join(" | "))
            }
            _ if line.text.starts_with("Machine:") => format!("Machine: {}", run.machines()),
            _ => link::fill(line.text, run)?,
        };
        if let Some((chart, (name, _))) = chart.as_mut().zip(line.benchmark.as_ref()) {
            chart.add(run.row(name)?);
        } else if line.cells.is_empty() {
            page.charts.extend(chart.take_if(|it| !it.is_empty()));
            chart = Chart::parse(line.text).or(chart);
        }
        page.text += &(new + "\n");
    }
    page.charts.extend(chart);
    Ok(page)
}

fn cell(column: &str, saved: &Value) -> Result<String> {
    if let Some((_, keys)) = COUNTS.iter().find(|it| it.0 == column) {
        let counts = keys.iter().filter_map(|key| saved["counts"][key].as_f64());
        let is_tally = matches!(column, "Seeks" | "Flushes");
        let shown = counts.map(|it| if is_tally { format!("{it:.0}") } else { figure(it) });
        return Ok(shown.collect::<Vec<_>>().join("/"));
    }
    let row = Row::new(saved)?;
    Ok(match column {
        "Result" => row.ours(),
        "Speed" => row.verdict(""),
        "Noise" => row.noise(),
        // Any other heading names the baseline.
        _ => row.bare_baseline(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::tests::run;

    const PAGE: &str = "| Benchmark | Work | Speed | Limit |\n|---|\n| `a` | Append | 9 | |\n";
    const RESULT: &str =
        r#"{"bench": "a", "ours": 4, "twin": 2, "unit": "s", "counts": {"limit": 2.0}}"#;

    #[test]
    fn the_column_headings_select_the_figures() {
        let text = fill(PAGE, &run(RESULT)).unwrap().text;
        assert!(text.ends_with("| `a` | Append | 0.50 | 2.00 |\n"), "{text}");
    }

    #[test]
    fn a_missing_or_failed_result_leaves_no_stale_row() {
        assert!(fill(PAGE, &run("")).is_err());
        assert!(fill(PAGE, &run(r#"{"bench": "a", "error": "no disk"}"#)).is_err());
    }

    #[test]
    fn other_tables_name_no_benchmark() {
        let page = format!("{PAGE}\n| Key | Default |\n|---|\n| `b` | 1 |\n");
        assert_eq!(names(&page).collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn a_chart_has_the_rows_of_the_next_table_only() {
        let sized = PAGE.replace("`a`", "`b`");
        let old = format!("![Drawn](pictures/a.svg)\n![CPU](benchmarks/a.svg)\n\n{sized}\n{PAGE}");
        let row = r#"{"bench": "b", "ours": 2, "twin": 3, "unit": "us",
            "counts": {"slice_kib": 4, "copy_us": 5}}"#;
        let run = run(&format!("{RESULT} {row}"));
        let [chart] = &fill(&old, &run).unwrap().charts[..] else { panic!("expected one chart") };
        assert_eq!(chart.draw().unwrap().matches("<circle").count(), 3);
    }
}
