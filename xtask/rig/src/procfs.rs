//! Reads statistics from `/proc`. A process is given by its ID or as `self`.

use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace;

/// `USER_HZ`, the same on every Linux.
const TICKS_PER_S: f64 = 100.0;

/// Returns a file below `/proc`.
pub fn read(file: impl Display) -> Result<String> {
    Ok(fs::read_to_string(format!("/proc/{file}"))?)
}

/// Returns the rest of the line that starts with `name`, without a colon or padding.
pub fn field(file: impl Display, name: &str) -> Result<String> {
    let text = read(&file)?;
    let rest = text
        .lines()
        .find_map(|line| line.strip_prefix(name).filter(|it| it.starts_with([':', '\t', ' '])));
    let rest = rest.with_context(|| format!("/proc/{file} has no {name}"))?;
    Ok(rest.trim_start_matches([':', '\t', ' ']).split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Returns the number that a [`field`] starts with.
pub fn number(file: impl Display, name: &str) -> Result<u64> {
    Ok(field(file, name)?.split(' ').next().unwrap_or_default().parse()?)
}

/// Returns the resident set size in KiB. It includes mapped files, such as indexes, but no other
/// page cache.
pub fn resident_kib(pid: u32) -> Result<f64> {
    Ok(u32::try_from(number(format!("{pid}/status"), "VmRSS")?)?.into())
}

/// Returns the peak resident set size in KiB. Fails once the process has exited.
pub fn peak_kib(process: impl Display) -> Result<u32> {
    Ok(number(format!("{process}/status"), "VmHWM")?.try_into()?)
}

/// Returns the user and system CPU time of all threads.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = read(format!("{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("no stat line")?;
    let ticks = |at: usize| -> Option<f64> { fields.split_whitespace().nth(at)?.parse().ok() };
    let (user, system) = ticks(11).zip(ticks(12)).context("no times")?;
    Ok((user + system) / TICKS_PER_S)
}

/// Returns the CPU time of a JVM's compiler threads.
pub fn jit_seconds(pid: u32) -> Result<f64> {
    let mut seconds = 0.0;
    for task in workspace::entries(Path::new(&format!("/proc/{pid}/task")))? {
        if fs::read_to_string(task.join("comm")).is_ok_and(|it| it.contains("CompilerThre")) {
            let stat = fs::read_to_string(task.join("schedstat"))?;
            seconds += stat.split(' ').next().context("no run time")?.parse::<f64>()? / 1e9;
        }
    }
    Ok(seconds)
}
