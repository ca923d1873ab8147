//! The process that searches for an order of a history's calls that the sequential model allows.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::history::Step;

/// The process exits when its input closes.
pub(crate) struct Linearizer(Child);

impl Linearizer {
    pub(crate) fn start(program: &str) -> Result<Self> {
        let child = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        child.map(Self).with_context(|| format!("cannot start {program}"))
    }

    /// Returns whether the history is linearizable. Fails if the search times out.
    pub(crate) fn accepts(&mut self, steps: &[Step]) -> Result<bool> {
        let pipes = self.0.stdin.as_mut().zip(self.0.stdout.as_mut());
        let ((input, output), mut verdict) = (pipes.context("a pipe is closed")?, String::new());
        writeln!(input, "{}", serde_json::to_string(steps)?)?;
        BufReader::new(output).read_line(&mut verdict)?;
        match verdict.trim_end() {
            "Ok" => Ok(true),
            "Illegal" => Ok(false),
            other => bail!("the search for a linearization ended with `{other}`"),
        }
    }
}
