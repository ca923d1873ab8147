//! Process statistics from `/proc`.

use std::fs;

use anyhow::{Context, Result};

/// Returns the user and system CPU time of all threads.
///
/// # Errors
///
/// Fails if the process has exited.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("the broker has exited")?;
    let (_, fields) = stat.rsplit_once(')').context("no stat line")?;
    let ticks = |at: usize| -> Option<f64> { fields.split_whitespace().nth(at)?.parse().ok() };
    let (user, system) = ticks(11).zip(ticks(12)).context("no times")?;
    Ok((user + system) / TICKS_PER_S)
}

/// Returns the resident set size in KiB. It includes mapped files, such as indexes, but no other
/// page cache.
///
/// # Errors
///
/// Fails if the process has exited.
pub fn resident_kib(pid: u32) -> Result<f64> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("the broker has exited")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

/// `USER_HZ`, the same on every Linux.
const TICKS_PER_S: f64 = 100.0;
