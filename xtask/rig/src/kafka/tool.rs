//! Runs Kafka's dump tool repeatedly in one JVM.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use anyhow::{Context, Result};
use xtask::workspace;

use super::Kafka;

/// The output of one run.
#[derive(Debug)]
pub struct Printed {
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// A JVM that runs the dump tool whenever asked, with `dir` as its working directory.
#[derive(Debug)]
pub struct DumpTool {
    child: Child,
    runs: Option<ChildStdin>,
    codes: BufReader<ChildStdout>,
    out: PathBuf,
    err: PathBuf,
}

impl DumpTool {
    /// Starts the JVM.
    pub fn start(kafka: &Kafka, dir: &Path) -> Result<Self> {
        let mut java = kafka.java("harness.Dump");
        java.current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = java.spawn().context("cannot start the dump tool")?;
        let runs = child.stdin.take();
        let codes = BufReader::new(child.stdout.take().context("stdout is piped")?);
        let scratch = workspace::scratch();
        let (out, err) = (scratch.join("dump.out"), scratch.join("dump.err"));
        Ok(Self { child, runs, codes, out, err })
    }

    /// Runs the tool with these flags over these files.
    pub fn run(&mut self, flags: &[&str], files: &str) -> Result<Printed> {
        self.run_args(&[flags, &["--files", files]].concat())
    }

    /// Runs the tool with this command line.
    pub fn run_args(&mut self, args: &[&str]) -> Result<Printed> {
        let (out, err) = (self.out.to_string_lossy(), self.err.to_string_lossy());
        let words = [&[&*out, &*err], args].concat();
        let line = format!("{}\n", words.join("\t"));
        let runs = self.runs.as_mut().context("stdin is piped")?;
        runs.write_all(line.as_bytes()).context("lost the pipe to the dump tool")?;
        let mut code = String::new();
        self.codes.read_line(&mut code).context("lost the pipe to the dump tool")?;
        let code = code.trim().parse().context("the dump tool exited")?;
        let stdout = fs::read(&self.out).context("cannot read what the dump tool printed")?;
        let stderr = fs::read(&self.err).context("cannot read what the dump tool printed")?;
        Ok(Printed { code, stdout, stderr: String::from_utf8_lossy(&stderr).into_owned() })
    }
}

impl Drop for DumpTool {
    fn drop(&mut self) {
        // The JVM exits when its stdin is closed.
        drop(self.runs.take());
        let _status = self.child.wait();
    }
}
