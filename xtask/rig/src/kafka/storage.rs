//! Drives Kafka's storage classes in a long-running JVM.

use anyhow::{Context, Result};

use super::Kafka;
use crate::process::Responder;

/// A JVM that times log operations. The commands are documented in `Storage.java`.
#[derive(Debug)]
pub struct Storage(Responder);

impl Storage {
    /// Starts the JVM.
    pub fn start(kafka: &Kafka) -> Result<Self> {
        Self::start_as(kafka, "harness.Storage")
    }

    /// Starts a JVM with another harness class that uses the same line protocol.
    pub fn start_as(kafka: &Kafka, main: &str) -> Result<Self> {
        Responder::start(&mut kafka.java(main)).map(Self)
    }

    /// Runs a command and returns its numeric result. Exceptions are printed on stderr.
    pub fn run(&mut self, command: &str) -> Result<f64> {
        let figure = self.ask(command)?;
        figure.parse().with_context(|| format!("`{command}` answered {figure:?}"))
    }

    /// Runs a command and returns its response line.
    pub fn ask(&mut self, command: &str) -> Result<String> {
        self.0.ask(command).with_context(|| format!("`{command}` failed in the JVM"))
    }
}
