//! Runs `alluvium-broker` as a child process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use xtask::workspace;

use crate::kafka::free_port;

/// The time limit for startup and for shutdown.
const TIMEOUT: Duration = Duration::from_mins(2);

/// A running broker, killed on drop.
#[derive(Debug)]
pub struct ExampleBroker {
    child: Child,
    pub address: String,
}

impl ExampleBroker {
    /// Builds the broker and returns the path of the executable.
    pub fn build() -> Result<PathBuf> {
        workspace::build_executable("alluvium-broker")
    }

    /// Starts the broker on a free port and waits until it is ready. Its output goes to `log`.
    pub fn start(binary: &Path, data: &Path, log: &Path) -> Result<Self> {
        Self::start_with(binary, data, log, &[])
    }

    /// Like [`start`](Self::start), with broker settings as `KEY=VALUE`.
    pub fn start_with(binary: &Path, data: &Path, log: &Path, settings: &[&str]) -> Result<Self> {
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = workspace::command(binary);
        command.arg("--data").arg(data).args(["--listen", &address]);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        let file = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let errors = file.try_clone().context("cannot share the broker's log")?;
        let child = command.stdout(Stdio::from(file)).stderr(Stdio::from(errors)).spawn();
        let mut broker = Self { child: child.context("cannot start alluvium-broker")?, address };
        let start = Instant::now();
        while !fs::read_to_string(log).unwrap_or_default().contains("ready") {
            let ended = broker.child.try_wait().context("cannot wait for alluvium-broker")?;
            if let Some(status) = ended {
                bail!("alluvium-broker ended ({status}): {}", log.display());
            }
            ensure!(start.elapsed() < TIMEOUT, "alluvium-broker did not start: {}", log.display());
            thread::sleep(Duration::from_millis(20));
        }
        Ok(broker)
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(mut self) -> Result<()> {
        let id = i32::try_from(self.child.id()).context("process ID out of range")?;
        let pid = Pid::from_raw(id).context("process ID is 0")?;
        kill_process(pid, Signal::TERM).context("cannot stop alluvium-broker")?;
        let start = Instant::now();
        while self.child.try_wait().context("cannot wait for alluvium-broker")?.is_none() {
            ensure!(start.elapsed() < TIMEOUT, "alluvium-broker did not stop");
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) -> Result<()> {
        self.child.kill().context("cannot kill alluvium-broker")?;
        self.child.wait().context("cannot wait for alluvium-broker")?;
        Ok(())
    }
}

impl Drop for ExampleBroker {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}
