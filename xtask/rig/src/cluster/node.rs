//! One controller or broker: its ports, directories and process.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use rustix::process::Signal;
use xtask::workspace;

use crate::broker::is_ready;
use crate::port::Port;
use crate::process::Process;
use crate::wait;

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
    /// The latest run.
    process: Option<Process>,
    /// Whether the run was started, and its exit has not been awaited.
    is_running: bool,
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
            process: None,
            is_running: false,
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
                "listeners=PLAINTEXT://{port},INTERNAL://{internal_port}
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
        fs::write(&path, text)?;
        Ok(path)
    }

    /// Runs `program`. The kernel kills it when the calling thread exits, for whatever reason.
    pub fn spawn(&mut self, program: &Command) -> Result<()> {
        ensure!(!self.is_running, "node {} is already running", self.id);
        let mut command = workspace::command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program.get_program()).args(program.get_args());
        self.process = Some(Process::logged(command.envs(self.env.iter().cloned()), &self.log)?);
        (self.is_running, self.is_paused) = (true, false);
        Ok(())
    }

    /// Waits until the node reports that it serves requests. Fails if it exits.
    pub fn wait_ready(&mut self) -> Result<()> {
        let is_java = self.kind != Kind::Alluvium;
        let ready = self.process()?.wait_for_output(|output| is_ready(output, is_java));
        self.check_alive().and(ready)
    }

    /// Returns whether the latest run has reported that it serves requests.
    pub fn is_ready(&self) -> bool {
        is_ready(&self.output(), self.kind != Kind::Alluvium)
    }

    /// Fails if the process has exited on its own.
    pub fn check_alive(&mut self) -> Result<()> {
        self.process()?.check_alive().inspect_err(|_| self.is_running = false)
    }

    /// Performs a controlled shutdown.
    pub fn stop(&mut self) -> Result<()> {
        self.process()?.signal(Signal::TERM)?;
        let status = self.wait_exit()?;
        // A JVM reports the signal in its exit code.
        let is_clean = status.success() || self.kind != Kind::Alluvium;
        ensure!(is_clean, "shutdown failed ({status}); see {}", self.log.display());
        Ok(())
    }

    /// Waits until the process exits.
    pub fn wait_exit(&mut self) -> Result<ExitStatus> {
        self.process()?.limit = wait::TIMEOUT;
        self.process()?.wait_exit().inspect(|_| self.is_running = false)
    }

    /// Sends SIGKILL, if the node is running, and waits for the exit.
    pub fn kill(&mut self) -> Result<()> {
        self.is_running = false;
        self.process.iter_mut().try_for_each(|process| process.kill().map(drop))
    }

    /// Stops all threads with SIGSTOP.
    pub fn pause(&mut self) -> Result<()> {
        self.is_paused = true;
        self.process()?.pause()
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) -> Result<()> {
        self.is_paused = false;
        self.process()?.signal(Signal::CONT)
    }

    /// Returns whether the node was started and has not been stopped, killed or paused.
    pub const fn is_up(&self) -> bool {
        self.is_running && !self.is_paused
    }

    /// Returns the process ID.
    pub fn pid(&self) -> Result<u32> {
        let process = self.process.as_ref().filter(|_| self.is_running);
        process.map(|it| it.id()).with_context(|| format!("node {} is down", self.id))
    }

    /// Returns the output of the latest run.
    pub fn output(&self) -> String {
        self.process.as_ref().map(Process::output).unwrap_or_default()
    }

    /// Returns the directory of a partition, if the node has a replica on disk.
    pub fn partition_dir(&self, topic: &str, partition: i32) -> Option<PathBuf> {
        let name = format!("{topic}-{partition}");
        self.log_dirs.iter().map(|dir| dir.join(&name)).find(|dir| dir.is_dir())
    }

    fn process(&mut self) -> Result<&mut Process> {
        let process = self.process.as_mut().filter(|_| self.is_running);
        process.with_context(|| format!("node {} is down", self.id))
    }
}
