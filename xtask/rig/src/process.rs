//! A child process that is killed when dropped.

use std::io::{BufRead, BufReader, Write};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::wait::until;

/// The default limit for startup and for shutdown. It allows for a JVM on a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The file that collects the output, and the position at which this run starts.
    log: (PathBuf, usize),
    /// The time limit for startup and for shutdown.
    pub limit: Duration,
}

impl Process {
    /// Starts `command` with the standard streams that the caller has set.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        let child = command.spawn();
        let child =
            child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child, log: Default::default(), limit: TIMEOUT })
    }

    /// Starts `command`, and appends its stdout and stderr to `log`.
    pub fn logged(command: &mut Command, log: &Path) -> Result<Self> {
        let file = fs::OpenOptions::new().create(true).append(true).open(log)?.into_file();
        let start = file.metadata()?.len().try_into()?;
        let mut process = Self::spawn(command.stderr(file.try_clone()?).stdout(file))?;
        process.log = (log.to_owned(), start);
        Ok(process)
    }

    /// Starts `command`, and also returns its stdout.
    pub fn piped(command: &mut Command) -> Result<(Self, BufReader<ChildStdout>)> {
        let mut process = Self::spawn(command.stdout(Stdio::piped()))?;
        let stdout = process.stdout.take().context("stdout is not piped")?;
        Ok((process, BufReader::new(stdout)))
    }

    pub(crate) fn log(&self) -> &Path {
        &self.log.0
    }

    /// Returns what a [`logged`](Self::logged) process has printed so far.
    pub fn output(&self) -> String {
        let bytes = fs::read(&self.log.0).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.log.1..).unwrap_or_default()).into_owned()
    }

    /// Fails if the process has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.try_wait()? else { return Ok(()) };
        let output = self.output();
        let last = output.lines().last().unwrap_or_default();
        bail!("the process exited ({status}): {last}; see {}", self.log.0.display())
    }

    /// Waits until the output meets a condition. Fails if the process exits first.
    pub fn wait_for_output(&mut self, is_ready: impl Fn(&str) -> bool) -> Result<()> {
        until(self.limit, &format!("the startup in {}", self.log.0.display()), || {
            self.check_alive().map(|()| is_ready(&self.output()))
        })
    }

    /// Closes stdin, and waits for the exit with a time limit.
    pub fn wait_exit(&mut self) -> Result<ExitStatus> {
        drop(self.stdin.take());
        let what = format!("the exit of process {} {}", self.id(), self.log.0.display());
        until(self.limit, &what, || Ok(self.try_wait()?.is_some()))?;
        Ok(self.wait()?)
    }

    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        // The ID of a process that was waited for may belong to another one.
        self.check_alive()?;
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Sends SIGSTOP and waits for its effect. Until one thread takes the signal, the others run.
    pub fn pause(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(Pid::from_child(&self.child)), options).map(drop)?)
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        self.wait_exit()
    }

    /// Sends SIGKILL, unless the process has exited, and waits for the exit.
    pub fn kill(&mut self) -> Result<ExitStatus> {
        self.child.kill()?;
        Ok(self.wait()?)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ended = self.kill();
    }
}

/// A process that answers lines on stdin with lines on stdout, and exits at the end of its input.
#[derive(Debug)]
pub struct Responder(Process, BufReader<ChildStdout>);

impl Responder {
    pub fn start(command: &mut Command) -> Result<Self> {
        let (process, stdout) = Process::piped(command.stdin(Stdio::piped()))?;
        Ok(Self(process, stdout))
    }

    /// Sends a line and returns the first line of the response.
    pub fn ask(&mut self, line: &str) -> Result<String> {
        let stdin = self.0.stdin.as_mut().context("stdin is closed")?;
        stdin.write_all(format!("{line}\n").as_bytes()).context("the process has exited")?;
        self.line()
    }

    /// Returns the next line of output, without its line break.
    pub fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.1.read_line(&mut line)? > 0, "the process exited without a response");
        Ok(line.trim_end_matches('\n').to_owned())
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _status = self.0.wait_exit();
    }
}
