//! `spec`: checks the code's citations of the format pages.
//!
//! A citation is the path of a page, with an optional `#section`, anywhere in a Rust file.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use fs_err as fs;
use xtask::workspace;

const PAGES: &str = "docs/format/";

/// Checks every citation, and prints those that are broken.
pub(crate) fn run() -> Result<()> {
    let pages = pages()?;
    let mut found = Citations::default();
    for path in workspace::files()? {
        if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(workspace::root().join(&path))?;
            found.read(&path.display().to_string(), &text, &pages);
        }
    }
    for fault in &found.faults {
        println!("{fault}");
    }
    if !found.faults.is_empty() {
        bail!("{} broken citations; the pages are in {PAGES}", found.faults.len());
    }
    println!("spec: {} citations checked", found.count);
    Ok(())
}

/// The anchors of each page's sections, by file name.
type Pages = BTreeMap<String, BTreeSet<String>>;

fn pages() -> Result<Pages> {
    let mut pages = BTreeMap::new();
    for path in workspace::entries(&workspace::root().join(PAGES))? {
        let text = fs::read_to_string(&path)?;
        let headings = text.lines().filter(|line| line.starts_with('#'));
        let mut anchors: BTreeSet<String> = headings.map(anchor).collect();
        anchors.extend(explicit_anchors(&text).map(str::to_owned));
        pages.insert(workspace::name(&path), anchors);
    }
    Ok(pages)
}

/// Returns the anchor that a Markdown renderer generates for a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Returns the IDs of `<a id="…">` elements.
fn explicit_anchors(text: &str) -> impl Iterator<Item = &str> {
    text.split("<a id=\"").skip(1).filter_map(|rest| rest.split_once('"')).map(|(id, _)| id)
}

/// The citations found so far.
#[derive(Default)]
struct Citations {
    count: usize,
    faults: Vec<String>,
}

impl Citations {
    fn read(&mut self, file: &str, text: &str, pages: &Pages) {
        for (index, line) in text.lines().enumerate() {
            let place = format!("{file}:{}", index + 1);
            for rest in line.split(PAGES).skip(1) {
                self.link(&place, rest, pages);
            }
        }
    }

    /// Checks a link to a page and an optional section.
    fn link(&mut self, place: &str, rest: &str, pages: &Pages) {
        let is_part = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | '#');
        let end = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
        let target = rest[..end].trim_end_matches('.');
        if !target.contains(".md") {
            return;
        }
        self.count += 1;
        let (page, section) = target.split_once('#').unwrap_or((target, ""));
        match pages.get(page) {
            None => self.faults.push(format!("{place}: no page {PAGES}{page}")),
            Some(known) if !section.is_empty() && !known.contains(section) => {
                self.faults.push(format!("{place}: no section {section} in {PAGES}{page}"));
            }
            Some(_) => {}
        }
    }
}
