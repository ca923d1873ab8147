//! The README's table, which repeats a few rows of the benchmark page.
//!
//! The author writes each row's first cell: a link whose title names the benchmark. The row that
//! starts with `Worst` is generated whole, because another run can have another worst comparison.

use anyhow::{Context, Result, ensure};

use crate::link;
use crate::page::{self, Place};
use crate::row::Row;
use crate::run::Run;

const HEAD: &str = "| Work | Alluvium | Kafka | Speed |";
const MAX_ROWS: usize = 8;

/// Fills in the table and the other figures. `details` is the text of the benchmark page.
pub(crate) fn fill(readme: &str, details: &str, run: &Run) -> Result<String> {
    let worst = run.worst_comparison()?;
    let mut text = String::new();
    let mut shown = Vec::new();
    let mut is_in_table = false;
    for line in readme.lines() {
        is_in_table = line == HEAD || is_in_table && line.starts_with('|');
        if is_in_table && link::find(line).next().is_some() {
            let (name, new) = fill_row(line, worst, details, run)?;
            shown.push(name);
            text += &new;
        } else {
            text += &link::fill(line, run)?;
        }
        text.push('\n');
    }
    ensure!(shown.contains(&worst), "add `{worst}`, the worst comparison, to the README's table");
    ensure!(shown.len() <= MAX_ROWS, "the table has {} rows; keep {MAX_ROWS}", shown.len());
    Ok(text)
}

/// Returns a row's benchmark and its new text.
fn fill_row<'a>(
    line: &'a str,
    worst: &'a str,
    details: &str,
    run: &Run,
) -> Result<(&'a str, String)> {
    let old = link::find(line).next().context("a row has no link to its details")?;
    let is_worst = old.text(line).starts_with("Worst");
    let name = if is_worst { worst } else { old.title };
    let Place { anchor, work, baseline } =
        page::place(details, name).with_context(|| format!("`{name}` is in no table"))?;
    let row = Row::new(run.row(name)?)?;
    let label = match (is_worst, row.is_loss()) {
        (true, true) => format!("Worst loss: {work}"),
        (true, false) => format!("Worst result: {work}"),
        (false, _) => old.text(line).to_owned(),
    };
    let peer = if baseline == "Kafka" { String::new() } else { format!("{baseline}: ") };
    let first = format!(r#"[{label}]({}#{anchor} "{name}")"#, crate::BENCHMARKS);
    let figures = [row.ours(), peer + &row.baseline(), row.verdict("×")];
    Ok((name, format!("| {first} | {} |", figures.join(" | "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::tests::run;

    const DETAILS: &str = "## Kafka's log\n| Benchmark | Work | Result | Kafka |\n\
        | `kafka-a` | Append | | |\n\n### A peer\n| Benchmark | Work | Result | SQLite |\n\
        | `queue-a` | Queue | | |\n";

    fn table(labels: &[&str], [kafka, queue]: [u32; 2]) -> Result<String> {
        let rest = r#""twin": 100, "unit": "/s", "twin_quartiles": [1, 1.1]"#;
        let run = run(&format!(
            r#"{{"bench": "kafka-a", "ours": {kafka}, {rest}}}
            {{"bench": "queue-a", "ours": {queue}, {rest}}}"#
        ));
        let row = |label| format!(r#"| [{label}](benchmarks.md#old "kafka-a") | 9 | 9 | 9 |"#);
        let rows: Vec<_> = labels.iter().map(row).collect();
        fill(&format!("{HEAD}\n{}", rows.join("\n")), DETAILS, &run)
    }

    #[test]
    fn the_worst_row_follows_the_results() {
        let row = |label, target, figures| {
            format!("{HEAD}\n| [{label}]({}#{target}) | {figures} |\n", crate::BENCHMARKS)
        };
        let loss =
            row("Worst loss: Queue", r#"a-peer "queue-a""#, "50.0 /s | SQLite: 100 /s | 0.50×");
        assert_eq!(table(&["Worst"], [200, 50]).unwrap(), loss);
        let tie =
            row("Worst result: Append", r#"kafkas-log "kafka-a""#, "95.0 /s | 100 /s | 0.95×, tie");
        assert_eq!(table(&["Worst"], [95, 200]).unwrap(), tie);
    }

    #[test]
    fn the_table_needs_the_worst_comparison_and_at_most_eight_rows() {
        assert!(table(&["Append"], [200, 50]).is_err());
        assert!(table(&["Append"; 8], [50, 200]).is_ok());
        assert!(table(&["Append"; 9], [50, 200]).is_err());
    }
}
