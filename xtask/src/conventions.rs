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
const VAGUE_NAMES: [&str; 5] = ["mod.rs", "util.rs", "utils.rs", "common.rs", "helpers.rs"];

/// The non-test files that may contain unsafe code. ARCHITECTURE.md gives the reasons.
const UNSAFE_FILES: [&str; 8] = [
    "platform/src/sys.rs",
    "platform/src/sys/probe.rs",
    "platform/src/sys/tls.rs",
    "segment/src/dir_lock.rs",
    "sparse-index/src/map.rs",
    // Only tests use these.
    "xtask/testkit/src/fork.rs",
    "xtask/testkit/src/heap.rs",
    "xtask/testkit/src/seccomp.rs",
];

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
        if path.extension().is_some_and(|extension| extension == "rs") {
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
    check_unsafe(path, text, findings);
    check_broker_tasks(path, text, findings);
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with(concat!("#[", "ignore")) {
            findings.push(format!("{shown}:{}: ignored test", index + 1));
        }
        let is_comment = line.trim_start().starts_with("//") && !line.contains("https://");
        if is_comment && line.chars().count() > MAX_COLUMNS {
            findings.push(format!("{shown}:{}: comment exceeds {MAX_COLUMNS} columns", index + 1));
        }
    }
}

const PLAIN_SPAWNS: [&str; 6] = [
    "tokio::spawn",
    "task::spawn(",
    "JoinSet",
    "Handle::spawn",
    "current().spawn(",
    "handle.spawn(",
];

/// Checks that the broker starts every task with the handoff of its disk waits. Clippy cannot
/// disallow a method in one crate only.
fn check_broker_tasks(path: &Path, text: &str, findings: &mut Vec<String>) {
    if !path.starts_with("broker/src") || path.ends_with("blocking/tasks.rs") {
        return;
    }
    for (index, line) in text.lines().enumerate() {
        if PLAIN_SPAWNS.iter().any(|word| line.contains(word)) {
            let shown = path.display();
            findings.push(format!("{shown}:{}: use `blocking::spawn` or `TaskSet`", index + 1));
        }
    }
}

/// Checks that unsafe code outside tests is confined to [`UNSAFE_FILES`].
fn check_unsafe(path: &Path, text: &str, findings: &mut Vec<String>) {
    let in_crate = path.components().any(|part| part.as_os_str() == "src");
    if !in_crate || UNSAFE_FILES.iter().any(|allowed| path == Path::new(allowed)) {
        return;
    }
    for (index, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        if [concat!("unsafe", " {"), concat!("unsafe", " fn"), concat!("unsafe", " impl")]
            .iter()
            .any(|word| code.contains(word))
        {
            findings.push(format!("{}:{}: unsafe code", path.display(), index + 1));
        }
    }
}
