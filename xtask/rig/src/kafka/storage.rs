//! Drives Kafka's storage classes in a long-running JVM.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use anyhow::{Context, Result, ensure};

use super::Kafka;

/// A JVM that times log operations. The commands are documented in `Storage.java`.
#[derive(Debug)]
pub struct Storage {
    child: Child,
    commands: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
}

impl Storage {
    /// Starts the JVM.
    pub fn start(kafka: &Kafka) -> Result<Self> {
        Self::start_as(kafka, "harness.Storage")
    }

    /// Starts a JVM with another harness class that uses the same line protocol.
    pub fn start_as(kafka: &Kafka, main: &str) -> Result<Self> {
        let mut java = kafka.java(main);
        java.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = java.spawn().context("cannot start Kafka's log")?;
        let commands = child.stdin.take();
        let answers = BufReader::new(child.stdout.take().context("stdout is piped")?);
        Ok(Self { child, commands, answers })
    }

    /// Runs a command and returns its numeric result. Exceptions are printed on stderr.
    pub fn run(&mut self, command: &str) -> Result<f64> {
        let figure = self.ask(command)?;
        figure.parse().with_context(|| format!("`{command}` answered {figure:?}"))
    }

    /// Runs a command and returns its response line.
    pub fn ask(&mut self, command: &str) -> Result<String> {
        let commands = self.commands.as_mut().context("stdin is piped")?;
        writeln!(commands, "{command}").context("lost the pipe to the JVM")?;
        let mut line = String::new();
        self.answers.read_line(&mut line).context("lost the pipe to the JVM")?;
        ensure!(!line.is_empty(), "the JVM exited during `{command}`");
        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        // The JVM exits when its stdin is closed.
        drop(self.commands.take());
        let _status = self.child.wait();
    }
}
