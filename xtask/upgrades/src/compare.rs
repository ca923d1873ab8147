//! Finds the records that the baseline keeps and the subject deletes.

use std::fmt::Write;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::execute::Logs;
use crate::program::Program;

/// The paths of two builds of this executable.
pub struct Builds<'a> {
    pub subject: &'a str,
    pub baseline: &'a str,
}

impl Builds<'_> {
    /// Returns a description of each program's first loss.
    pub fn losses(&self, programs: impl IntoIterator<Item = Program>) -> Result<Vec<String>> {
        let loss = |it: Program| self.loss(&it).with_context(|| format!("{it:?}")).transpose();
        programs.into_iter().filter_map(loss).collect()
    }

    fn loss(&self, program: &Program) -> Result<Option<String>> {
        let expected = self.execute(program, program.runs.len())?;
        for &upgrade_at in &program.upgrades_at {
            let Some(loss) = first_loss(&self.execute(program, upgrade_at)?, &expected) else {
                continue;
            };
            let Program { name, age_ms, runs, .. } = program;
            let mut text = format!("{name}: {loss}");
            write!(text, "\n    age {age_ms} ms; the first {upgrade_at} runs use the baseline")?;
            for run in runs {
                write!(text, "\n    {}", serde_json::to_string(run)?)?;
            }
            return Ok(Some(text));
        }
        Ok(None)
    }

    /// Executes the runs before `upgrade_at` with the baseline, and the others with the subject.
    fn execute(&self, program: &Program, upgrade_at: usize) -> Result<Vec<Logs>> {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let mut results = Vec::new();
        let parts =
            [(self.baseline, [0, upgrade_at]), (self.subject, [upgrade_at, program.runs.len()])];
        for (build, runs) in parts.into_iter().filter(|(_, [from, to])| from < to) {
            let mut command = Command::new(build);
            command.arg("run").arg(dir.path()).arg(serde_json::to_string(program)?);
            let output = command.args(runs.map(|it| it.to_string())).output()?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{build}: {stderr}");
            results.extend(serde_json::from_slice::<Vec<Logs>>(&output.stdout)?);
        }
        Ok(results)
    }
}

fn first_loss(found: &[Logs], expected: &[Logs]) -> Option<String> {
    for (index, (found, expected)) in found.iter().zip(expected).enumerate() {
        for (partition, kept) in expected {
            let left = &found[partition];
            if !kept.offsets.is_subset(&left.offsets) {
                return Some(format!(
                    "run {index} leaves {left:?} in {partition}, but the baseline keeps {kept:?}"
                ));
            }
        }
    }
    None
}
