//! Runs our executables in a controlled environment, and collects the output of `alluvium`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use xtask_rig::cluster::{Kind, Node};
use xtask_rig::procfs;
use xtask_rig::wait::within;

/// Runs one `alluvium` command at a time in a directory.
pub(super) struct Cli {
    pub(super) process: Node,
    pub(super) dir: PathBuf,
    /// The whole environment, as `KEY=VALUE`. Later entries override earlier ones.
    pub(super) env: Vec<String>,
    /// The highest [`peak_mib`] that was sampled while waiting for a command.
    pub(super) peak_mib: u64,
    bin: PathBuf,
}

impl Cli {
    pub(super) fn new(bin: &Path, dir: PathBuf) -> Result<Self> {
        let mut process = Node::new(0, Kind::Alluvium, &dir)?;
        process.log = dir.join("cli.log");
        Ok(Self { process, dir, env: Vec::new(), peak_mib: 0, bin: bin.to_owned() })
    }

    /// Returns a command that cannot see the user's cloud credentials, endpoints or proxies.
    pub(super) fn command(&self, program: &str, args: &str) -> Command {
        let mut command = Command::new("env");
        command.args(["-i", "-C"]).arg(&self.dir).args(&self.env).arg(self.bin.join(program));
        command.args(args.split_whitespace());
        command
    }

    pub(super) fn spawn(&mut self, args: &str) -> Result<()> {
        self.process.spawn(&self.command("alluvium", args))
    }

    /// Waits for the command, checks its exit code, and returns stdout and stderr together.
    pub(super) fn finish(&mut self, code: i32) -> Result<String> {
        within(Duration::from_mins(5), "the command", || {
            let Some(peak) = peak_mib(&self.process) else { return Ok(()) };
            self.peak_mib = self.peak_mib.max(peak);
            bail!("still running")
        })?;
        let (status, output) = (self.process.wait_exit()?, self.process.output());
        let last = output.lines().last().unwrap_or_default();
        ensure!(status.code() == Some(code), "{status}, expected {code}: {last:.500}");
        Ok(output)
    }

    pub(super) fn exits(&mut self, code: i32, args: &str) -> Result<String> {
        self.spawn(args)?;
        self.finish(code).map_err(|error| error.context(format!("`alluvium {args}`")))
    }

    /// Runs a command with `--json` and returns its objects, at least one.
    pub(super) fn json(&mut self, args: &str) -> Result<Vec<Value>> {
        let output = self.exits(0, &format!("{args} --json"))?;
        let lines = output.lines().filter(|it| it.starts_with('{'));
        let objects = lines.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        ensure!(!objects.is_empty(), "`alluvium {args}` printed no JSON");
        Ok(objects)
    }
}

/// Returns the peak resident memory of a process, or `None` once it has exited.
pub(super) fn peak_mib(process: &Node) -> Option<u64> {
    Some(procfs::peak_kib(process.pid().ok()?).ok()?.div_ceil(1024).into())
}
