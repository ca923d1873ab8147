//! `inject`: fails each system call of a workload once and checks that no acknowledged record is
//! lost.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use fs_err as fs;
use xtask::{flags, workspace};

use crate::crash::{History, MARKS, Schedule, check_disk, tmpfs};

/// The system calls to fail.
const CALLS: [&str; 7] =
    ["pwrite64", "fdatasync", "fsync", "ftruncate", "fallocate", "rename", "openat"];
const ERRORS: [&str; 3] = ["ENOSPC", "EIO", "EINTR"];

/// Printed when the workload starts. Earlier failures happen in process startup.
pub(crate) const BEGUN: &str = "begun";

/// Printed before an error that the workload handled.
pub(crate) const REFUSED: &str = "refused: ";

/// Injects the faults in seeded random order. Fails on a panic, a fatal signal or a lost record.
pub(crate) fn run(flags: &flags::Inject) -> Result<()> {
    if let Some(reason) = xtask::tools::missing_for_tracing() {
        bail!("{reason}");
    }
    let seed = flags.seed.unwrap_or(1);
    let disk = tmpfs().join(format!("alluvium-inject-{}", std::process::id()));
    let schedule = if flags.calls.is_some() { Schedule::Fixed } else { Schedule::Random };
    let (mut calls, mut faults) = (call_faults(seed, &disk, schedule)?, other_faults(&disk));
    let count = calls.len() + faults.len();
    // Their path filter would also exempt the system calls that fix the schedule.
    faults.retain(|it| schedule == Schedule::Random || !matches!(it, Fault::Map { .. }));
    Rng::with_seed(seed).shuffle(&mut calls);
    // The few other faults run first, so that a time budget does not skip them.
    faults.extend(calls.into_iter().take(flags.calls.unwrap_or(usize::MAX)));
    let start = Instant::now();
    let budget = flags.budget.map(Duration::from_secs);
    let mut total = Total::default();
    for fault in &faults {
        if budget.is_some_and(|budget| start.elapsed() >= budget) {
            break;
        }
        one(fault, seed, &disk, schedule, &mut total).with_context(|| {
            format!("{fault:?} with seed {seed}; files kept in {}", disk.display())
        })?;
    }
    println!(
        "inject: {} of {count} faults: {} returned an error, {} had no effect, {} preceded the \
         workload; no acknowledged record was lost, in {:.1} s; seed {seed}",
        total.runs,
        total.refused,
        total.harmless,
        total.early,
        start.elapsed().as_secs_f64()
    );
    Ok(fs::remove_dir_all(&disk)?)
}

#[derive(Debug, Default)]
struct Total {
    runs: usize,
    refused: usize,
    harmless: usize,
    early: usize,
}

/// A fault to inject.
#[derive(Clone, Debug)]
enum Fault {
    /// The nth such call on a thread fails.
    Call { name: &'static str, error: &'static str, number: usize },
    /// The nth `mmap` of this file fails.
    Map { file: PathBuf, number: usize },
    /// A file size limit, in 512-byte blocks, causes short writes.
    Limit { blocks: usize },
    /// The file system has only this many 4 KiB pages.
    Full { pages: usize },
}

fn call_faults(seed: u64, disk: &Path, schedule: Schedule) -> Result<Vec<Fault>> {
    let record = disk.with_extension("record");
    prepare(disk)?;
    let mut strace = workspace::command("strace");
    schedule.trace(&mut strace, &CALLS.join(",")).args(["-f", "-qq", "-o"]).arg(&record);
    workspace::run(workload(&mut strace, seed, disk)?.stdout(Stdio::null()))?;
    let text = fs::read_to_string(&record)?;
    fs::remove_file(&record)?;
    let mut faults = Vec::new();
    for name in CALLS {
        let begin = format!(" {name}(");
        let count = text.lines().filter(|line| line.contains(&begin)).count();
        for error in ERRORS {
            faults.extend((1..=count).map(|number| Fault::Call { name, error, number }));
        }
    }
    Ok(faults)
}

fn other_faults(disk: &Path) -> Vec<Fault> {
    let mut faults = Vec::new();
    for name in ["index", "timeindex"] {
        let file = disk.join("a/plain-0").join(format!("{:020}.{name}", 0));
        faults.extend((1..=3).map(|number| Fault::Map { file: file.clone(), number }));
    }
    faults.extend((0..8).map(|blocks| Fault::Limit { blocks }));
    if can_mount(disk) {
        faults.extend((4..=100).step_by(4).map(|pages| Fault::Full { pages }));
    } else {
        println!("  skipped the full-disk faults: cannot mount a tmpfs");
    }
    faults
}

fn prepare(disk: &Path) -> Result<()> {
    workspace::empty_dir(disk)?;
    for part in ["a", "b"] {
        fs::create_dir_all(disk.join(part))?;
    }
    Ok(())
}

fn workload<'c>(command: &'c mut Command, seed: u64, disk: &Path) -> Result<&'c mut Command> {
    let program = env::current_exe().context("cannot find this program")?;
    command.arg(program).args(["crash", "--seed", &seed.to_string(), "--goes-on", "--workload"]);
    Ok(command.arg(disk))
}

fn one(fault: &Fault, seed: u64, disk: &Path, schedule: Schedule, total: &mut Total) -> Result<()> {
    prepare(disk)?;
    let mut command = match fault {
        Fault::Call { name, error, number } => {
            let mut strace = quiet_strace();
            schedule.trace(&mut strace, name);
            strace.args(["-e", &format!("inject={name}:error={error}:when={number}")]);
            strace
        }
        Fault::Map { file, number } => {
            let mut strace = quiet_strace();
            strace.args(["-e", "trace=mmap", "-P"]).arg(file);
            strace.args(["-e", &format!("inject=mmap:error=ENOMEM:when={number}")]);
            strace
        }
        Fault::Limit { blocks } => {
            let mut shell = workspace::command("sh");
            // An ignored signal stays ignored across `exec`.
            shell.args(["-c", &format!("trap '' XFSZ; ulimit -f {blocks}; exec \"$0\" \"$@\"")]);
            shell
        }
        Fault::Full { .. } => workspace::command("env"),
    };
    if schedule == Schedule::Fixed && matches!(fault, Fault::Limit { .. } | Fault::Full { .. }) {
        schedule.trace(command.arg("strace").args(quiet_strace().get_args()), "exit");
    }
    let full = match fault {
        Fault::Full { pages } => Some(Mounted::new(disk, *pages)?),
        _ => None,
    };
    let out = workload(&mut command, seed, disk)?.output().context("cannot start the workload")?;
    let (stdout, stderr) =
        (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    total.runs += 1;
    if !stdout.contains(BEGUN) {
        total.early += 1;
    } else if stdout.contains(REFUSED) {
        total.refused += 1;
    } else {
        total.harmless += 1;
    }
    let is_over = out.status.success() || (!stdout.contains(BEGUN) && out.status.code().is_some());
    let is_valid = is_over && !stderr.contains("panicked");
    ensure!(is_valid, "{}: {stdout}{stderr}", out.status);
    // Recovery needs free space.
    full.as_ref().map_or(Ok(()), Mounted::extend)?;
    let Ok(marks) = fs::read_to_string(disk.join(MARKS)) else { return Ok(()) };
    let mut history = History::default();
    // On a full disk the last mark may be incomplete.
    for mark in marks.split_inclusive('\n').filter_map(|mark| mark.strip_suffix('\n')) {
        history.take(mark).with_context(|| mark.to_owned())?;
    }
    // Without a power loss, every acknowledged record is in the page cache.
    history.keep_all();
    check_disk(disk, &history).with_context(|| stdout.into_owned())
}

/// Returns a silent `strace` with a seccomp filter. Without the filter it stops at every system
/// call, which takes four times as long.
fn quiet_strace() -> Command {
    let mut strace = workspace::command("strace");
    strace.args(["-f", "--seccomp-bpf", "-qq", "-o", "/dev/null"]);
    strace
}

/// A small tmpfs, unmounted on drop.
struct Mounted<'a>(&'a Path);

impl<'a> Mounted<'a> {
    fn new(disk: &'a Path, pages: usize) -> Result<Self> {
        let size = format!("size={}k", pages * 4);
        let mut mount = workspace::command("mount");
        workspace::run(mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(disk))?;
        let mounted = Self(disk);
        for part in ["a", "b"] {
            fs::create_dir(disk.join(part))?;
        }
        Ok(mounted)
    }

    fn extend(&self) -> Result<()> {
        let mut mount = workspace::command("mount");
        workspace::run(mount.args(["-o", "remount,size=64m"]).arg(self.0))
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        // A failure surfaces when the next run clears the directory.
        drop(workspace::run(workspace::command("umount").arg(self.0)));
    }
}

fn can_mount(disk: &Path) -> bool {
    workspace::has("mount") && Mounted::new(disk, 16).is_ok()
}
