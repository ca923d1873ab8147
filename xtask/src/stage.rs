//! Runs named CI stages and reports each one's duration and command.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use fs_err as fs;

/// The results of the stages so far.
#[derive(Debug, Default)]
pub(crate) struct Stages {
    lines: Vec<String>,
    names: BTreeSet<String>,
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Stages {
    /// Runs one stage. A failure is recorded and does not stop later stages.
    pub(crate) fn run(&mut self, name: &str, repeat: &str, stage: impl FnOnce() -> Result<()>) {
        println!("== {name}: {repeat}");
        self.names.insert(name.to_owned());
        let start = Instant::now();
        let result = stage();
        let seconds = start.elapsed().as_secs_f64();
        match result {
            Ok(()) => {
                self.passed += 1;
                self.lines.push(format!("ok      {name:<12} {seconds:>6.1} s  {repeat}"));
            }
            Err(error) => {
                self.failed += 1;
                println!("{name} failed: {error:#}\nrepeat with: {repeat}");
                self.lines.push(format!("FAILED  {name:<12} {seconds:>6.1} s  {repeat}"));
            }
        }
    }

    /// Records a skipped stage and the reason.
    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        println!("== {name}: skipped, {reason}");
        self.names.insert(name.to_owned());
        self.skipped += 1;
        self.lines.push(format!("skipped {name:<12} {:>6}    {reason}", "-"));
    }

    /// Runs a stage which checks that `file` has a table row for every earlier stage.
    pub(crate) fn check_rows_in(&mut self, file: &Path) {
        let names = std::mem::take(&mut self.names);
        self.run("stages", "cargo xtask ci", || {
            let text = fs::read_to_string(file)?;
            let documented: BTreeSet<&str> = text.lines().flat_map(first_cell).collect();
            let undocumented: Vec<_> =
                names.iter().filter(|name| !documented.contains(name.as_str())).collect();
            ensure!(
                undocumented.is_empty(),
                "{} has no row for the stages {undocumented:?}",
                file.display()
            );
            Ok(())
        });
    }

    /// Prints the summary and then the `errors`, so that the end of a log names each cause.
    /// Fails if any stage failed.
    pub(crate) fn finish(self, errors: &str) -> Result<()> {
        println!();
        for line in &self.lines {
            println!("{line}");
        }
        print!("{errors}");
        println!("\n{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped);
        if self.failed > 0 {
            bail!("{} of {} stages failed", self.failed, self.lines.len());
        }
        Ok(())
    }
}

/// Returns the names in a row's first cell: `| one, two (remark) | ...`.
fn first_cell(row: &str) -> impl Iterator<Item = &str> {
    let cell = row.strip_prefix("| ").and_then(|row| row.split('|').next()).unwrap_or_default();
    cell.split('(').next().unwrap_or_default().split(',').map(str::trim)
}
