//! Detects a broker that reaches a partition through a symlink in another log directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, process, thread};

use alluvium_log_manager::repair::Partition;
use alluvium_recovery::MetaProperties;

use crate::data_dir::{log_dir_of, partition_paths, refuse_if_in_use};
use crate::error::CliError;

/// Fails if `dir` is outside a broker's log directory, where no lock protects it, and another
/// process has one of its segments open. Only processes visible in `/proc` are detected.
pub(crate) fn refuse_if_open(dir: &Path) -> Result<(), CliError> {
    let log_dir = log_dir_of(dir)?;
    if log_dir.join(MetaProperties::FILE_NAME).exists() {
        return Ok(());
    }
    let mut segments = BTreeMap::new();
    for partition in partition_paths(dir)?.iter().flat_map(|path| Partition::survey(path)) {
        segments.extend(
            partition.logs().filter_map(|(_, log)| Some((file_id(&log.path)?, log.path.clone()))),
        );
    }
    // A broker keeps its segments open. A short-lived reader gets a second to finish.
    let mut retries = 0..10;
    while let Some((pid, path)) = holder(&segments) {
        refuse_if_in_use(&log_dir)?;
        if retries.next().is_none() {
            return Err(CliError::InUse { path: path.clone(), pid });
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn holder(segments: &BTreeMap<(u64, u64), PathBuf>) -> Option<(u32, &PathBuf)> {
    // Checking the name first avoids a `stat` of unrelated files, which can block on NFS.
    let is_log =
        |fd: &PathBuf| fs::read_link(fd).is_ok_and(|to| to.extension() == Some("log".as_ref()));
    fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok().filter(|pid| *pid != process::id())?;
        let fds = fs::read_dir(entry.path().join("fd")).ok()?.flatten().map(|fd| fd.path());
        fds.filter(is_log).find_map(|fd| Some((pid, segments.get(&file_id(&fd)?)?)))
    })
}

/// Returns the device and inode, which identify a file across mount namespaces.
fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}
