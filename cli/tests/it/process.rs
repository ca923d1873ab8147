//! The command as a process: exit codes, help, closed pipes.

use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// The exit code and output of a run.
#[derive(Debug)]
pub(crate) struct Run {
    /// The arguments, for failure messages.
    pub(crate) args: Vec<OsString>,
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Run {
    /// Asserts the exit code. A failure shows the arguments and all output.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        let stdout = String::from_utf8_lossy(&self.stdout);
        assert_eq!(self.code, Some(code), "{:?}\n{stdout}{}", self.args, self.stderr);
        self
    }

    /// Asserts that stdout contains `part`.
    #[track_caller]
    pub(crate) fn assert_stdout(&self, part: &str) {
        assert!(self.text().contains(part), "{:?} lacks {part:?}:\n{}", self.args, self.text());
    }

    /// Asserts that stderr contains `part`.
    #[track_caller]
    pub(crate) fn assert_stderr(&self, part: &str) {
        assert!(self.stderr.contains(part), "{:?} lacks {part:?}:\n{}", self.args, self.stderr);
    }

    pub(crate) fn text(&self) -> &str {
        str::from_utf8(&self.stdout).unwrap()
    }

    /// Parses stdout as JSON Lines.
    pub(crate) fn objects(&self) -> Vec<serde_json::Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// The command with `args` in the directory `dir`.
pub(crate) fn command<S: AsRef<OsStr>>(dir: &Path, args: &[S]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_alluvium"));
    command.current_dir(dir).args(args);
    command
}

/// Runs the command to its end.
pub(crate) fn run<S: AsRef<OsStr>>(dir: &Path, args: &[S]) -> Run {
    finish(command(dir, args))
}

/// Runs a command line as a user to whom file permissions apply.
pub(crate) fn run_unprivileged(dir: &Path, line: &str) -> Run {
    let mut command = command(dir, &line.split(' ').collect::<Vec<_>>());
    std::fs::set_permissions(dir, PermissionsExt::from_mode(0o755)).unwrap();
    if rustix::process::geteuid().is_root() {
        command.uid(65534).gid(65534);
    }
    finish(command)
}

fn finish(mut command: Command) -> Run {
    let output = command.output().unwrap();
    Run {
        args: command.get_args().map(OsString::from).collect(),
        code: output.status.code(),
        stdout: output.stdout,
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn wrong_usage_exits_with_2() {
    for args in [&["dump"][..], &["frobnicate"], &["dump", "--format", "xml", "x"], &[]] {
        let run = run(Path::new("/"), args).exits(2);
        assert!(run.stdout.is_empty(), "{args:?}");
    }
}

#[test]
fn a_log_directory_is_refused_where_a_partition_is_required() {
    let disk = crate::disk::scratch(&[("meta.properties", b""), ("t-0/partition.metadata", b"")]);
    let before = crate::disk::files(disk.path());
    for args in [
        &["dump", "."][..],
        &["dump", "--format", "jsonl", "."],
        &["lookup", ".", "--offset", "1"],
        &["truncate", ".", "--to", "0"],
        &["truncate", ".", "--to", "0", "--dry-run"],
        &["salvage", ".", "u-0"],
        &["salvage", "t-0", "bad"],
        &["dump", "/proc/self/status"],
    ] {
        let run = run(disk.path(), args).exits(2);
        assert!(run.stdout.is_empty(), "{args:?}");
    }
    assert_eq!(crate::disk::files(disk.path()), before);
}

#[test]
fn lookup_without_a_target_names_both_options() {
    let run = run(Path::new("/"), &["lookup", "x-0"]).exits(2);
    run.assert_stderr("--offset");
    run.assert_stderr("--timestamp");
}

#[test]
fn help_and_version_exit_with_0_on_standard_output() {
    for args in [&["--help"][..], &["--version"], &["help", "dump"], &["dump", "-h"]] {
        let run = run(Path::new("/"), args).exits(0);
        assert!(!run.stdout.is_empty() && run.stderr.is_empty(), "{args:?}: {}", run.stderr);
    }
}

#[test]
fn completions_and_man_pages_name_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let run = run(Path::new("/"), &["completions", shell]).exits(0);
        assert!(run.text().contains("verify") && run.text().contains("lookup"), "{shell}");
    }
    run(Path::new("/"), &["man"]).assert_stdout(".TH alluvium 1");
    run(Path::new("/"), &["man", "verify"]).assert_stdout("torn\\-tail");
    assert_eq!(run(Path::new("/"), &["man", "frobnicate"]).code, Some(2));
}

#[test]
fn a_closed_pipe_ends_the_command_quietly() {
    let dir = crate::disk::clean();
    let log = "transactions-0/00000000000000000004.log";
    let logs = vec![log; 200];
    let args = [&["dump", "--format", "kafka", "--print-data-log"][..], &logs].concat();
    let mut child =
        command(&dir, &args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = [0; 10];
    child.stdout.take().unwrap().read_exact(&mut first).unwrap();
    // The pipe is closed here, long before all is written.
    let output = child.wait_with_output().unwrap();
    assert_eq!(&first, b"Dumping tr");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8(output.stderr).unwrap(), "");
}
