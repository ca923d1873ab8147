//! Figures in running text and in ordinary tables.
//!
//! A figure is a link to a section of `benchmarks.md` that has a title. The title selects the
//! figure, which becomes the link's text: `[0.22×](benchmarks.md#tuning "flush-messages-1000")`.
//!
//! | Title | Figure |
//! |---|---|
//! | `a` | The median per-round speed of `a`; not for a comparison, whose table has its speed |
//! | `a / b` | Our result in `a`, divided by ours in `b` |
//! | `a: ours`, `a: twin` | Our result or the baseline's, with its unit |
//! | `a: key` | The secondary measurement `key` of `a` |
//! | `count: key` | A number of rows; see [`Run::count`] |

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::comparison::is_comparison;
use crate::figure;
use crate::row::Row;
use crate::run::Run;

pub(crate) struct Link<'a> {
    /// The position of the link's text in its line.
    text: Range<usize>,
    pub(crate) title: &'a str,
}

/// Returns the figures of a line, in order.
pub(crate) fn find(line: &str) -> impl DoubleEndedIterator<Item = Link<'_>> {
    line.match_indices(']').filter_map(|(end, _)| {
        let inside = line[end..].strip_prefix("](")?.split_once(')')?.0;
        let (target, title) = inside.strip_suffix('"')?.split_once(" \"")?;
        let text = line[..end].rfind('[')? + 1..end;
        target.contains("benchmarks.md#").then_some(Link { text, title })
    })
}

/// Returns the line with its figures filled in.
pub(crate) fn fill(line: &str, run: &Run) -> Result<String> {
    let mut new = line.to_owned();
    for link in find(line).rev() {
        new.replace_range(link.text.clone(), &link.figure(run)?);
    }
    Ok(new)
}

impl<'a> Link<'a> {
    /// Returns the link's text, given the line in which it was found.
    pub(crate) fn text(&self, line: &'a str) -> &'a str {
        &line[self.text.clone()]
    }

    /// Returns the benchmarks that the figure needs.
    pub(crate) fn names(self) -> impl Iterator<Item = &'a str> {
        let names = self.title.split_once(": ").map_or(self.title, |it| it.0);
        names.split(" / ").filter(|it| *it != "count")
    }

    fn figure(&self, run: &Run) -> Result<String> {
        let get =
            |it: &Value| it.as_f64().with_context(|| format!("`{}` has no figure", self.title));
        if let Some((name, key)) = self.title.split_once(": ") {
            return Ok(match (name, key) {
                ("count", _) => run.count(key)?.to_string(),
                (_, "ours") => Row::new(run.row(name)?)?.ours(),
                (_, "twin") => Row::new(run.row(name)?)?.baseline(),
                _ => figure(get(&run.row(name)?["counts"][key])?),
            });
        }
        let name = self.title;
        let ratio = if let Some((over, under)) = name.split_once(" / ") {
            get(&run.row(over)?["ours"])? / get(&run.row(under)?["ours"])?
        } else {
            ensure!(!is_comparison(name), "link to `{name}: ours` and `{name}: twin` instead");
            get(&run.row(name)?["speed"])?
        };
        Ok(format!("{}×", figure(ratio)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::tests::run;

    #[test]
    fn a_title_selects_a_speed_a_ratio_or_a_count() {
        let run = run(r#"{"bench": "a", "speed": 2, "ours": 3, "counts": {"kib": 120}}
            {"bench": "b", "ours": 12}"#);
        let line = |texts: [&str; 3]| {
            let links = texts.iter().zip(["a", "a / b", "a: kib"]);
            let links =
                links.map(|(text, title)| format!(r#"[{text}](benchmarks.md#x "{title}")"#));
            links.collect::<Vec<_>>().join(r#" [other](page.md#x "b") "#)
        };
        let old = line(["9×", "", "old"]);
        assert_eq!(fill(&old, &run).unwrap(), line(["2.00×", "0.25×", "120"]));
        assert_eq!(find(&old).flat_map(Link::names).collect::<Vec<_>>(), ["a", "a", "b", "a"]);
        for title in ["b", "c", "a: none"] {
            assert!(fill(&format!(r#"[1](benchmarks.md#x "{title}")"#), &run).is_err(), "{title}");
        }
    }

    #[test]
    fn text_shows_both_sides_of_a_comparison_but_not_its_ratio() {
        let run = run(r#"{"bench": "kafka-a", "speed": 9, "ours": 2, "twin": 8, "unit": "s"}"#);
        let filled = |title| fill(&format!(r#"[](benchmarks.md#x "{title}")"#), &run);
        assert!(filled("kafka-a: ours").unwrap().starts_with("[2.00 s]"));
        assert!(filled("kafka-a: twin").unwrap().starts_with("[8.00 s]"));
        assert!(filled("kafka-a").is_err());
    }
}
