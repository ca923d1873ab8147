//! The table that ends a run: the headline rows of each core crate.

use super::groups::GROUPS;
use super::outcome::Outcome;

/// Formats the headlines that were measured or have failed. Returns `None` if none was selected.
pub(super) fn table(outcomes: &[Outcome], failed: &[&str]) -> Option<String> {
    let row = |title, &(name, work): &(&str, &str)| {
        let figures = outcomes.iter().find(|it| it.name() == name).map(Outcome::headline);
        let figures = figures.or_else(|| failed.contains(&name).then(|| "   failed".into()))?;
        Some(line(title, work, &figures))
    };
    let headlines =
        GROUPS.iter().flat_map(|group| group.headlines.iter().map(|it| (group.title, it)));
    let rows: String = headlines.filter_map(|(title, it)| row(title, it)).collect();
    (!rows.is_empty()).then(|| line("crate", "work vs baseline", Outcome::HEADLINE_HEAD) + &rows)
}

fn line(title: &str, work: &str, figures: &str) -> String {
    format!("{title:<14} {work:<38} {figures}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_headlines_appear_and_a_failure_or_a_missed_target_shows() {
        let outcomes = [
            Outcome::costs("compact-1GiB-zstd", "s", 9.0, 9.0),
            Outcome::costs("compact-1GiB", "s", 4.0, 1.0).target(0.35),
            Outcome::costs("index-lookup-1.3M", "us", 2.0, 3.0).target(1.0),
            Outcome::costs("recover-1GiB-resumed", "s", 1.0, 8.0),
        ];
        let expected = "\
crate          work vs baseline                            ours   baseline  unit   speed  target
sparse-index   offset lookup vs Vec search                  2.0        3.0  us      1.50  1.00 reached
recovery       full scan vs cached read and CRC          failed
recovery       resumed restart vs full scan                 1.0        8.0  s       8.00  -
cleaner        compaction vs synced copy                    4.0        1.0  s       0.25  0.35 BELOW
";
        assert_eq!(table(&outcomes, &["recover-1GiB-1-thread", "cold-scan"]).unwrap(), expected);
        assert_eq!(table(&outcomes[..1], &["cold-scan"]), None);
    }
}
