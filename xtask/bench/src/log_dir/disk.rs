//! Copies, evicts and reads the files of a crashed log directory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::thread;

use alluvium_log_manager::repair::LogFile;
use anyhow::Result;
use rustix::fs::{Advice, fadvise};
use xtask::workspace;

use crate::crc_pass::{read_range, sum};

/// The default of `num.recovery.threads.per.data.dir`.
const THREADS: usize = 2;

/// Copies a directory for a recovery to modify. Log files are hard links: they hold only complete
/// batches, so recovery only trims their padding. [`keeping_padding`] restores it.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    let mut others = Vec::new();
    for path in workspace::entries(from)? {
        let target = to.join(workspace::name(&path));
        if path.is_dir() {
            copy(&path, &target)?;
        } else if is_log(&path) {
            fs::hard_link(&path, target)?;
        } else {
            others.push(path);
        }
    }
    // Unlike `fs::copy`, this keeps the indexes sparse.
    workspace::run(workspace::command("cp").arg("--archive").args(others).arg(to))
}

/// Syncs all files, and evicts them from the page cache.
pub(crate) fn evict(dir: &Path) -> Result<()> {
    for path in workspace::files_below(dir)? {
        let file = File::open(path)?;
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

/// Reads all log files without a checksum, on as many threads as recovery uses.
pub(crate) fn read(dir: &Path) -> Result<()> {
    let logs = logs(dir)?;
    let read = |path: &PathBuf| read_range(&File::open(path)?, 0, path.metadata()?.len(), |_| 0);
    thread::scope(|scope| {
        let shares = logs.chunks(logs.len().div_ceil(THREADS));
        sum(shares.map(|it| scope.spawn(move || it.iter().map(read).sum())).collect()).map(drop)
    })
}

/// Returns the total size of the log files.
pub(crate) fn log_bytes(dir: &Path) -> Result<u64> {
    logs(dir)?.iter().map(|it| Ok(it.metadata()?.len())).sum()
}

/// Returns the total size of the log files without the zeros at their ends.
pub(crate) fn unpadded_bytes(dir: &Path) -> Result<u64> {
    logs(dir)?.iter().map(|it| Ok(LogFile::open(it)?.size_bytes())).sum()
}

/// Runs `recover` on a [`copy`] of `dir`, then writes the zeros that it has trimmed, so that every
/// recovery has the same work.
pub(crate) fn keeping_padding<T>(dir: &Path, recover: impl FnOnce() -> Result<T>) -> Result<T> {
    let sized = logs(dir)?.into_iter().map(|path| Ok((path.metadata()?.len(), path)));
    let sized = sized.collect::<Result<Vec<_>>>()?;
    let recovered = recover()?;
    for (len, path) in sized {
        let trimmed = len.saturating_sub(path.metadata()?.len());
        if trimmed > 0 {
            let mut file = File::options().append(true).open(path)?;
            io::copy(&mut io::repeat(0).take(trimmed), &mut file)?;
            file.sync_data()?;
        }
    }
    Ok(recovered)
}

fn logs(dir: &Path) -> Result<Vec<PathBuf>> {
    Ok(workspace::files_below(dir)?.into_iter().filter(|it| is_log(it)).collect())
}

fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "log")
}
