//! The startup baseline: lists each directory, then opens, stats and reads the tail of each file.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::crc_pass;

/// The default of `num.recovery.threads.per.data.dir`.
const THREADS: usize = 2;

/// Times the baseline for every partition in a log directory.
pub(super) fn measure(dir: &Path) -> Result<Duration> {
    let start = Instant::now();
    let mut partitions = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            partitions.push(entry.path());
        }
    }
    let queue = Mutex::new(partitions);
    let work = || -> Result<u64> {
        let mut sum = 0;
        loop {
            let next: Option<PathBuf> = queue.lock().ok().and_then(|mut queue| queue.pop());
            let Some(partition) = next else { return Ok(sum) };
            sum += of_partition(&partition)?;
        }
    };
    let sum =
        thread::scope(|scope| crc_pass::sum((0..THREADS).map(|_| scope.spawn(work)).collect()))?;
    // Keep the work from being optimized away.
    std::hint::black_box(sum);
    Ok(start.elapsed())
}

fn of_partition(partition: &Path) -> Result<u64> {
    let mut sum = 0;
    let mut end = [0; 64];
    for entry in fs::read_dir(partition)? {
        let path = entry?.path();
        let file = File::open(&path).with_context(|| path.display().to_string())?;
        let len = file.metadata()?.len();
        let read = file.read_at(&mut end, len.saturating_sub(64))?;
        sum += end.iter().take(read).map(|byte| u64::from(*byte)).sum::<u64>();
    }
    Ok(sum)
}
