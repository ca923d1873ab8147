//! Runs Kafka's dump tool repeatedly in one JVM.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace;

use super::Kafka;
use crate::process::Responder;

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
    jvm: Responder,
    out: PathBuf,
    err: PathBuf,
}

impl DumpTool {
    /// Starts the JVM.
    pub fn start(kafka: &Kafka, dir: &Path) -> Result<Self> {
        let jvm = Responder::start(kafka.java("harness.Dump").current_dir(dir))?;
        let scratch = workspace::scratch();
        let (out, err) = (scratch.join("dump.out"), scratch.join("dump.err"));
        Ok(Self { jvm, out, err })
    }

    /// Runs the tool with these flags over these files.
    pub fn run(&mut self, flags: &[&str], files: &str) -> Result<Printed> {
        self.run_args(&[flags, &["--files", files]].concat())
    }

    /// Runs the tool with this command line.
    pub fn run_args(&mut self, args: &[&str]) -> Result<Printed> {
        let (out, err) = (self.out.to_string_lossy(), self.err.to_string_lossy());
        let words = [&[&*out, &*err], args].concat();
        let code = self.jvm.ask(&words.join("\t")).context("the dump tool failed")?.parse()?;
        let (stdout, stderr) = (fs::read(&self.out)?, fs::read(&self.err)?);
        Ok(Printed { code, stdout, stderr: String::from_utf8_lossy(&stderr).into_owned() })
    }
}
