//! `conventions`: checks the repository conventions that no lint covers.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use xtask::workspace;

/// The line limit for a Rust file.
const MAX_LINES: usize = 500;

/// The column limit for comments, which rustfmt does not wrap.
const MAX_COLUMNS: usize = 100;

/// File names that do not describe their contents.
const VAGUE_NAMES: [&str; 4] = ["util.rs", "utils.rs", "common.rs", "helpers.rs"];

/// Machine-specific path prefixes, split so that this file passes its own check.
const MACHINE_PATHS: [&str; 4] =
    [concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("/wo", "rk/"), concat!("/Us", "ers/")];

/// Checks every file that git does not ignore, and prints each violation.
pub(crate) fn run() -> Result<()> {
    let files = workspace::files()?;
    let index = fs::read_to_string(workspace::root().join("docs/README.md")).unwrap_or_default();
    let mut findings = Vec::new();
    for path in &files {
        check_index(path, &index, &mut findings);
        let Ok(text) = fs::read_to_string(workspace::root().join(path)) else { continue };
        check_paths(path, &text, &mut findings);
        // The frozen programs are verbatim copies from the docs.
        if workspace::has_extension(path, &["rs"]) && !path.starts_with("xtask/frozen/programs") {
            check_rust(path, &text, &mut findings);
        }
    }
    for finding in &findings {
        println!("{finding}");
    }
    if !findings.is_empty() {
        bail!("{} violations; see CONTRIBUTING.md for the rules", findings.len());
    }
    println!("conventions: {} files checked", files.len());
    Ok(())
}

/// Checks that each format page is listed in the documentation index.
fn check_index(path: &Path, index: &str, findings: &mut Vec<String>) {
    let page = path.strip_prefix("docs").ok().filter(|page| page.starts_with("format"));
    if page.is_some_and(|page| !index.contains(&format!("({})", page.display()))) {
        findings.push(format!("{}: not listed in docs/README.md", path.display()));
    }
}

fn check_paths(path: &Path, text: &str, findings: &mut Vec<String>) {
    for (index, line) in text.lines().enumerate() {
        if MACHINE_PATHS.iter().any(|machine| line.contains(machine)) {
            findings.push(format!("{}:{}: machine-specific path", path.display(), index + 1));
        }
    }
}

fn check_rust(path: &Path, text: &str, findings: &mut Vec<String>) {
    let shown = path.display();
    let lines = text.lines().count();
    if lines > MAX_LINES {
        findings.push(format!("{shown}: {lines} lines exceed the limit of {MAX_LINES}"));
    }
    let name = workspace::name(path);
    if VAGUE_NAMES.contains(&&*name) {
        findings.push(format!("{shown}: name the file after its contents"));
    }
    if !text.starts_with("//!") && !text.starts_with("#![doc = include_str!") {
        findings.push(format!("{shown}: opens without `//!`"));
    }
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with(concat!("#[", "ignore")) {
            findings.push(format!("{shown}:{}: ignored test", index + 1));
        }
        if line.trim_start().starts_with("#[deprecated") {
            findings.push(format!("{shown}:{}: delete the item instead", index + 1));
        }
        let is_comment = line.trim_start().starts_with("//") && !line.contains("https://");
        if is_comment && line.chars().count() > MAX_COLUMNS {
            findings.push(format!("{shown}:{}: comment exceeds {MAX_COLUMNS} columns", index + 1));
        }
    }
}
