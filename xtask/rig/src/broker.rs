//! The broker as a child process.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use xtask::workspace;

/// Startup and shutdown timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A running broker; killed when dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    binary: PathBuf,
    data: PathBuf,
    log: PathBuf,
    port: u16,
}

impl Server {
    /// Starts a broker on a port that was free, and waits until it accepts connections.
    ///
    /// # Errors
    ///
    /// Fails if the broker exits or startup times out.
    pub fn start(binary: &Path, data: &Path, log: &Path) -> Result<Self> {
        let free = TcpListener::bind("127.0.0.1:0").context("no free port")?;
        let port = free.local_addr().context("no port")?.port();
        drop(free);
        Self::start_on(binary, data, log, port)
    }

    fn start_on(binary: &Path, data: &Path, log: &Path, port: u16) -> Result<Self> {
        let file = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let mut command = workspace::command(binary);
        command.arg("--data").arg(data).args(["--listen", &format!("127.0.0.1:{port}")]);
        // Delete files promptly, because the soak test deletes many topics.
        command.args(["--set", "log.segment.delete.delay.ms=1000"]);
        command.args(["--set", "log.retention.check.interval.ms=1000"]);
        command.stdout(Stdio::null()).stderr(Stdio::from(file));
        let child = command.spawn().context("cannot start the broker")?;
        let (binary, data, log) = (binary.to_owned(), data.to_owned(), log.to_owned());
        let mut server = Self { child, binary, data, log, port };
        let start = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if let Some(status) = server.child.try_wait().context("cannot wait for the broker")? {
                let output = fs::read_to_string(&server.log).unwrap_or_default();
                bail!("the broker exited ({status}): {output}");
            }
            ensure!(
                start.elapsed() < TIMEOUT,
                "broker startup timed out; see {}",
                server.log.display()
            );
            thread::sleep(Duration::from_millis(2));
        }
        Ok(server)
    }

    /// Returns the bootstrap address.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL and restarts the broker on the same port.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not restart.
    pub fn kill_and_start(mut self) -> Result<Self> {
        self.child.kill().context("cannot kill the broker")?;
        self.child.wait().context("cannot wait for the broker")?;
        Self::start_on(&self.binary, &self.data, &self.log, self.port)
    }

    /// Sends SIGTERM and checks for the clean-shutdown marker.
    ///
    /// # Errors
    ///
    /// Fails if shutdown times out or leaves no marker.
    pub fn stop_cleanly(mut self, data: &Path) -> Result<()> {
        let id = i32::try_from(self.child.id()).context("a process id is an i32")?;
        let pid = Pid::from_raw(id).context("a process id is not 0")?;
        kill_process(pid, Signal::TERM).context("cannot stop the broker")?;
        let start = Instant::now();
        while self.child.try_wait().context("cannot wait for the broker")?.is_none() {
            ensure!(start.elapsed() < TIMEOUT, "broker shutdown timed out");
            thread::sleep(Duration::from_millis(10));
        }
        ensure!(data.join(".kafka_cleanshutdown").is_file(), "no clean-shutdown marker");
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}
