//! Runs the `alluvium` executable.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, bail};
use xtask::workspace;
use xtask_rig::tally::same_text;

/// The built executable.
#[derive(Debug)]
pub(crate) struct Alluvium {
    path: PathBuf,
}

impl Alluvium {
    /// Builds the executable with the dev profile.
    pub(crate) fn build() -> Result<Self> {
        Ok(Self { path: workspace::build_executable("alluvium")? })
    }

    /// Returns a handle for an executable that is already built.
    pub(crate) const fn at(path: PathBuf) -> Self {
        Self { path }
    }

    /// Runs it in `dir` and returns stdout. A non-zero exit fails with the last line of stderr.
    pub(crate) fn stdout<S: AsRef<OsStr>>(&self, dir: &Path, args: &[S]) -> Result<Vec<u8>> {
        let out = self.output(dir, args)?;
        if out.status.success() {
            return Ok(out.stdout);
        }
        let stderr = String::from_utf8_lossy(&out.stderr);
        let last = stderr.lines().next_back().unwrap_or("nothing on stderr");
        bail!("{}, {last}", out.status)
    }

    /// Runs it in `dir` and compares stdout with the file `expected`.
    pub(super) fn compare(&self, dir: &Path, args: &[&str], expected: &Path) -> Result<()> {
        let expected = fs_err::read(expected)?;
        same_text(&self.stdout(dir, args)?, &expected)
    }

    /// Runs it in `dir` and returns its output, regardless of the exit code.
    pub(crate) fn output<S: AsRef<OsStr>>(&self, dir: &Path, args: &[S]) -> Result<Output> {
        let mut command = Command::new(&self.path);
        command.current_dir(dir).args(args).stdin(Stdio::null());
        command.output().with_context(|| format!("cannot start {}", self.path.display()))
    }
}
