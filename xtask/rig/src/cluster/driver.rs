//! Kafka's Java clients in one long-lived JVM: `xtask/java/src/harness/ClusterDriver.java`.

use std::path::Path;

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::security::{Identity, Login};
use crate::kafka::{Client, Kafka};
use crate::port::Port;

/// Runs admin calls, single requests and verified load against one cluster.
#[derive(Debug)]
pub struct Driver(Client);

/// A TLS connection that the driver keeps open until the next `reset` command.
#[derive(Clone, Copy, Debug)]
pub struct Session(i64);

impl Driver {
    pub(super) fn start(kafka: &Kafka, bootstrap: &str) -> Result<Self> {
        Client::start_class(kafka, "harness.ClusterDriver", bootstrap).map(Self)
    }

    /// Runs a command of `ClusterDriver.java`, split at spaces, and returns its result.
    pub fn run(&mut self, command: &str) -> Result<String> {
        self.run_words(&command.split_whitespace().collect::<Vec<_>>())
    }

    /// Like [`run`](Self::run), for words that may contain spaces.
    pub fn run_words(&mut self, words: &[&str]) -> Result<String> {
        Ok(self.0.run(words)?.concat())
    }

    /// Connects with TLS, and authenticates if the identity has a login.
    pub fn open(&mut self, port: u16, identity: &Identity) -> Result<Session> {
        let words = ["open", &port.to_string(), &serde_json::to_string(identity)?];
        let session = Session(self.run_words(&words)?.parse()?);
        if let Some(login) = &identity.login {
            self.authenticate(session, login)?;
        }
        Ok(session)
    }

    /// Authenticates or reauthenticates, and returns the session lifetime in milliseconds.
    ///
    /// A refusal fails with the name of Kafka's exception for the error code.
    pub fn authenticate(&mut self, session: Session, login: &Login) -> Result<u64> {
        let words = ["authenticate", &session.0.to_string(), &serde_json::to_string(login)?];
        Ok(self.run_words(&words)?.parse()?)
    }

    /// Sends a request and returns the response, or null if the node closes the connection.
    ///
    /// The driver drops the fields that the version lacks, and leaves missing fields empty.
    pub fn ask(&mut self, to: Session, api: &str, version: i16, body: &Value) -> Result<Value> {
        let words = ["ask", &to.0.to_string(), api, &version.to_string(), &body.to_string()];
        Ok(serde_json::from_str(&self.run_words(&words)?)?)
    }

    /// Returns the certificate that the server has presented, in DER.
    pub fn certificate(&mut self, session: Session) -> Result<Vec<u8>> {
        Ok(BASE64_STANDARD.decode(self.run(&format!("certificate {}", session.0))?)?)
    }

    /// Runs a command that returns a number.
    pub fn number(&mut self, command: &str) -> Result<i64> {
        self.run(command)?.parse().with_context(|| format!("`{command}` returned no number"))
    }

    /// Starts or resumes idempotent `acks=all` load, and a consumer that follows it.
    ///
    /// `rate` is in records per second and partition. The load must be the topic's only producer.
    pub fn start_load(&mut self, topic: &str, rate: u32) -> Result<()> {
        self.run(&format!("load {topic} {rate}")).map(drop)
    }

    /// Waits until a new record is acknowledged and consumed on every partition. Fails as soon as
    /// the load has seen a violation.
    pub fn await_progress(&mut self, topic: &str) -> Result<()> {
        self.run(&format!("progress {topic}")).map(drop)
    }

    /// Suspends the load, reads the whole topic and returns its record count.
    ///
    /// Fails with the word `violation` if a record was lost, duplicated or reordered, or if the
    /// consumer saw a record that was later truncated.
    pub fn verify_load(&mut self, topic: &str) -> Result<i64> {
        self.number(&format!("verify {topic}"))
    }

    /// Returns the image that Kafka's classes build from the segments of a metadata log.
    pub fn metadata_image(&mut self, dir: &Path) -> Result<Value> {
        Ok(serde_json::from_str(&self.0.run(&["image", &dir.to_string_lossy()])?.concat())?)
    }

    pub(super) fn call(
        &mut self,
        to: &Port,
        api: &str,
        version: i16,
        body: &Value,
    ) -> Result<Value> {
        let (port, version) = (to.number().to_string(), version.to_string());
        let response = self.0.run(&["call", api, &port, &version, &body.to_string()])?;
        Ok(serde_json::from_str(&response.concat())?)
    }
}
