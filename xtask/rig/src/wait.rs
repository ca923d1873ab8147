//! Polls for conditions that a cluster reaches asynchronously.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The time limit for one condition. It allows for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Repeats `attempt` until it succeeds. A timeout reports `what` and the last error.
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Result<T>) -> Result<T> {
    within(TIMEOUT, what, attempt)
}

/// Like [`eventually`], with another time limit.
pub fn within<T>(limit: Duration, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < limit => {
                thread::sleep(Duration::from_millis(20) + start.elapsed() / 50);
            }
            result => return result.with_context(|| format!("timed out waiting for {what}")),
        }
    }
}
