//! Rewrites the generated parts of a page.
//!
//! In a table whose first column is `Benchmark`, the author writes each row's name and description,
//! and the other column headings select the figures. An image charts the table that follows it.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::chart::Chart;
use crate::{figure, number, text};

/// The new text and the charts that it links to.
#[derive(Default)]
pub(crate) struct Page<'a> {
    pub(crate) text: String,
    pub(crate) charts: Vec<Chart<'a>>,
}

/// Whether a page must list every result of a run.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Coverage {
    All,
    Selected,
}

/// The runs that are saved in separate files: the prefix of their names, and their machine line.
const RUNS: [(&str, &str); 5] = [
    ("fetch-", "Fetch machine:"),
    ("restart-", "Restart machine:"),
    ("cluster-secured-", "Secured cluster machine:"),
    ("cluster-", "Cluster machine:"),
    ("", "Machine:"),
];

/// Fills in the figures of one run. Fails if a row has no result, or a required row is missing.
pub(crate) fn fill<'a>(
    old: &str,
    machine: &str,
    rows: &'a [Value],
    coverage: Coverage,
) -> Result<Page<'a>> {
    let (mut page, mut unlisted) = (Page::default(), rows.iter().collect::<Vec<_>>());
    let (mut columns, mut chart) = (Vec::new(), None::<Chart<'_>>);
    let heading_of = |name: &str| RUNS.iter().find(|run| name.starts_with(run.0)).map(|run| run.1);
    let mut headings: Vec<_> =
        rows.iter().filter_map(|it| heading_of(text(&it["bench"]))).collect();
    if headings.is_empty() {
        headings.extend(heading_of(""));
    }
    for line in old.lines() {
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        let mut new = line.to_owned();
        match cells[..] {
            ["Benchmark", _, ref rest @ ..] => columns = rest.to_vec(),
            [""] if !columns.is_empty() => {
                columns.clear();
                page.charts.extend(chart.take());
            }
            [name, _, ..]
                if !columns.is_empty()
                    && name
                        .strip_prefix('`')
                        .and_then(heading_of)
                        .is_some_and(|it| !headings.contains(&it)) =>
            {
                // The row and its chart belong to the other run.
                chart = None;
            }
            [name, label, ..] if !columns.is_empty() && name.starts_with('`') => {
                let at = unlisted.iter().position(|row| row["bench"] == name.trim_matches('`'));
                let row = unlisted.remove(at.with_context(|| format!("no result for {name}"))?);
                let figures: Vec<_> = columns.iter().map(|column| cell(column, row)).collect();
                new = format!("| {name} | {label} | {} |", figures.join(" | "));
                if let Some(chart) = &mut chart {
                    chart.add(label, row);
                }
            }
            _ => match headings.iter().find(|heading| line.starts_with(**heading)) {
                Some(heading) => new = format!("{heading} {machine}."),
                None => chart = Chart::parse(line).or(chart),
            },
        }
        page.text += &(new + "\n");
    }
    page.charts.extend(chart);
    let names: Vec<_> = unlisted.iter().map(|row| text(&row["bench"])).collect();
    ensure!(
        coverage == Coverage::Selected || names.is_empty(),
        "add table rows for: {}",
        names.join(", ")
    );
    Ok(page)
}

fn cell(column: &str, row: &Value) -> String {
    let shown = |value: &Value| figure(number(value));
    let speed = number(&row["speed"]);
    let (limit, quartiles) = (&row["counts"]["limit"], &row["speed_quartiles"]);
    match column {
        _ if row["error"].is_string() => "failed".to_owned(),
        "Result" => format!("{} {}", shown(&row["ours"]), text(&row["unit"])),
        "Speed" if row["rounds"] == 1 => figure(speed),
        "Speed" => format!("{} ({}–{})", figure(speed), shown(&quartiles[0]), shown(&quartiles[1])),
        "Noise" => shown(&row["twin_against_itself"]),
        "Limit" => shown(limit),
        "Details" => {
            let labels = row["labels"].as_array().into_iter().flatten();
            let count =
                |it: &Value| format!("{} {}", shown(&row["counts"][text(&it[0])]), text(&it[1]));
            labels.filter(|it| it[0] != "limit").map(count).collect::<Vec<_>>().join(", ")
        }
        // Any other heading names the baseline.
        _ => shown(&row["twin"]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Coverage::{All, Selected};
    use super::fill;

    const PAGE: &str = "| Benchmark | Work | Speed | Limit |\n|---|\n| `a` | Append | 9 | |\n";

    #[test]
    fn the_column_headings_select_the_figures() {
        let rows = [json!({"bench": "a", "speed": 0.5, "counts": {"limit": 2.0}, "rounds": 1})];
        let text = fill(PAGE, "", &rows, All).unwrap().text;
        assert!(text.ends_with("| `a` | Append | 0.50 | 2.00 |\n"), "{text}");
    }

    #[test]
    fn each_run_fills_only_its_own_rows() {
        let old = format!("{PAGE}| `cluster-a` | Produce | 7 | |\n");
        for (name, kept) in [("a", "Produce | 7 |"), ("cluster-a", "Append | 9 |")] {
            let rows = [json!({"bench": name, "speed": 3.0, "rounds": 1})];
            let text = fill(&old, "", &rows, All).unwrap().text;
            assert!(text.contains(kept) && text.contains("| 3.00 |"), "{text}");
        }
    }

    #[test]
    fn a_selection_may_omit_results_but_has_no_stale_row() {
        let rows = [json!({"bench": "a"}), json!({"bench": "b"})];
        assert!(fill(PAGE, "", &rows, Selected).is_ok());
        assert!(fill(PAGE, "", &rows[1..], Selected).is_err());
    }

    #[test]
    fn no_result_is_omitted_or_left_stale() {
        assert!(fill(PAGE, "", &[], All).is_err());
        assert!(fill(PAGE, "", &[json!({"bench": "a"}), json!({"bench": "b"})], All).is_err());
    }
}
