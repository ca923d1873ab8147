//! One controller or broker: its ports, directories and process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use xtask::workspace;

use crate::port::Port;
use crate::wait::{eventually, within};

/// The program and role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Controller,
    Java,
    Alluvium,
}

/// A node, running or not. Changes to its fields apply at the next startup.
#[derive(Debug)]
pub struct Node {
    pub id: i32,
    pub kind: Kind,
    /// Property lines that override the cluster's.
    pub properties: String,
    /// Additional class path entries of a JVM.
    pub class_path: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    pub log_dirs: Vec<PathBuf>,
    /// The client listener, or a controller's only listener.
    pub port: Port,
    /// The inter-broker listener.
    pub internal_port: Port,
    /// The port that is advertised for the client listener. It may be a proxy's.
    pub advertised_port: u16,
    /// The port that is advertised for the inter-broker listener.
    pub advertised_internal_port: u16,
    pub metrics_port: Port,
    /// The file that collects the output of all runs.
    pub log: PathBuf,
    /// The position in `log` at which the latest run starts.
    log_start: usize,
    child: Option<Child>,
    is_paused: bool,
}

impl Node {
    pub fn new(id: i32, kind: Kind, dir: &Path) -> Result<Self> {
        let (port, internal_port) = (Port::reserve()?, Port::reserve()?);
        Ok(Self {
            id,
            kind,
            properties: String::new(),
            class_path: Vec::new(),
            env: Vec::new(),
            log_dirs: vec![dir.join(format!("data-{id}"))],
            advertised_port: port.number(),
            advertised_internal_port: internal_port.number(),
            port,
            internal_port,
            metrics_port: Port::reserve()?,
            log: dir.join(format!("node-{id}.log")),
            log_start: 0,
            child: None,
            is_paused: false,
        })
    }

    /// Writes the node's `server.properties`, including the `shared` lines, and returns its path.
    pub(super) fn configure(&self, shared: &str) -> Result<PathBuf> {
        let Self { id, port, internal_port, properties, .. } = self;
        let role = if self.kind == Kind::Controller {
            format!("process.roles=controller\nlisteners=CONTROLLER://{port}")
        } else {
            format!(
                "process.roles=broker
listeners=PLAINTEXT://{port},INTERNAL://{internal_port}
advertised.listeners=PLAINTEXT://127.0.0.1:{},INTERNAL://127.0.0.1:{}
inter.broker.listener.name=INTERNAL",
                self.advertised_port, self.advertised_internal_port
            )
        };
        let dirs: Vec<_> = self.log_dirs.iter().map(|dir| dir.to_string_lossy()).collect();
        let text = format!(
            "node.id={id}
{role}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={}
{shared}
{properties}
",
            dirs.join(",")
        );
        let path = self.log.with_extension("properties");
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    /// Runs `program`. The kernel kills it when the calling thread exits, for whatever reason.
    pub fn spawn(&mut self, program: &Command) -> Result<()> {
        ensure!(self.child.is_none(), "node {} is already running", self.id);
        let log = File::options().create(true).append(true).open(&self.log)?;
        self.log_start = log.metadata()?.len().try_into()?;
        let mut command = workspace::command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program.get_program()).args(program.get_args());
        command.envs(self.env.iter().cloned()).stderr(log.try_clone()?).stdout(log);
        self.child = Some(command.spawn().context("cannot run setpriv; install util-linux")?);
        Ok(())
    }

    /// Waits until the node reports that it serves requests. Fails if it exits.
    pub fn wait_ready(&mut self) -> Result<()> {
        let what = format!("the startup in {}", self.log.display());
        within(Duration::from_mins(5), &what, || {
            let alive = self.check_alive();
            ensure!(alive.is_err() || self.is_ready(), "not ready");
            Ok(alive)
        })?
    }

    /// Returns whether the latest run has reported that it serves requests.
    pub fn is_ready(&self) -> bool {
        if self.kind == Kind::Alluvium {
            self.output().split([' ', '\n', ':', ',']).any(|word| word == "ready")
        } else {
            self.output().contains("Kafka Server started")
        }
    }

    /// Fails if the process has exited on its own.
    pub fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.exit_status()? else { return Ok(()) };
        let output = self.output();
        let last = output.lines().last().unwrap_or_default();
        bail!("node {} exited ({status}): {last}; see {}", self.id, self.log.display())
    }

    /// Performs a controlled shutdown.
    pub fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.wait_exit()?;
        // A JVM reports the signal in its exit code.
        let is_clean = status.success() || self.kind != Kind::Alluvium;
        ensure!(is_clean, "shutdown failed ({status}); see {}", self.log.display());
        Ok(())
    }

    /// Waits until the process exits.
    pub fn wait_exit(&mut self) -> Result<ExitStatus> {
        let what = format!("the shutdown in {}", self.log.display());
        eventually(&what, || self.exit_status()?.context("still running"))
    }

    /// Sends SIGKILL, if the node is running, and waits for the exit.
    pub fn kill(&mut self) -> Result<()> {
        self.is_paused = false;
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Sends SIGSTOP.
    pub fn pause(&mut self) -> Result<()> {
        self.is_paused = true;
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) -> Result<()> {
        self.is_paused = false;
        self.signal(Signal::CONT)
    }

    /// Returns whether the node was started and has not been stopped, killed or paused.
    pub const fn is_up(&self) -> bool {
        self.child.is_some() && !self.is_paused
    }

    /// Returns the process ID.
    pub fn pid(&self) -> Result<u32> {
        self.child.as_ref().map(Child::id).with_context(|| format!("node {} is down", self.id))
    }

    /// Returns the output of the latest run.
    pub fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.log_start..).unwrap_or_default()).into_owned()
    }

    /// Returns the directory of a partition, if the node has a replica on disk.
    pub fn partition_dir(&self, topic: &str, partition: i32) -> Option<PathBuf> {
        let name = format!("{topic}-{partition}");
        self.log_dirs.iter().map(|dir| dir.join(&name)).find(|dir| dir.is_dir())
    }

    fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        let child = self.child.as_mut().with_context(|| format!("node {} is down", self.id))?;
        Ok(child.try_wait()?.inspect(|_| self.child = None))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.pid()?.try_into()?).context("process ID is 0")?;
        kill_process(pid, signal).with_context(|| format!("cannot signal node {}", self.id))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.kill();
    }
}
