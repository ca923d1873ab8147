//! Figures in running text and in ordinary tables.
//!
//! A figure is a link to a section of `benchmarks.md` that has a title. The title selects the
//! figure, which becomes the link's text: `[1.52×](benchmarks.md#method "kafka-append-16KiB")`.
//!
//! | Title | Figure |
//! |---|---|
//! | `a` | The speed of `a`, relative to its baseline |
//! | `a / b` | Our result in `a`, divided by ours in `b` |
//! | `a: key` | The secondary measurement `key` of `a` |

use std::ops::Range;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::figure;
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
    /// Returns the benchmarks that the figure needs.
    pub(crate) fn names(self) -> impl Iterator<Item = &'a str> {
        self.title.split_once(": ").map_or(self.title, |it| it.0).split(" / ")
    }

    fn figure(&self, run: &Run) -> Result<String> {
        let get =
            |it: &Value| it.as_f64().with_context(|| format!("`{}` has no figure", self.title));
        if let Some((name, key)) = self.title.split_once(": ") {
            return Ok(figure(get(&run.row(name)?["counts"][key])?));
        }
        let ratio = match self.title.split_once(" / ") {
            Some((over, under)) => get(&run.row(over)?["ours"])? / get(&run.row(under)?["ours"])?,
            None => get(&run.row(self.title)?["speed"])?,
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
}
