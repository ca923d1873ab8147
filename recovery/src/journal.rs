//! Reads and replays a store's commit journal: `docs/format/journal.md`.
//!
//! After a power failure, the journal can hold acknowledged batches that the segments lack. A
//! host must call [`replay`] after it has locked a log directory and before it
//! [`load`](crate::load)s a log. For any other caller, `load` does so.
//! A reader calls [`check_replayed`] or [`pending`].
//!
//! # Examples
//!
//! ```
//! use alluvium_recovery::{Io, journal};
//!
//! let log_dir = tempfile::tempdir()?;
//! assert!(journal::replay(&Io::new(), log_dir.path())?.findings.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod compare;
mod format;
mod report;
mod restore;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_segment::{DirLock, Io, PartitionDir, files};

use crate::durable::{exists, read_file, remove};
use crate::{CleanShutdown, FileAction, FileError, sync_directory};

pub use format::{Entry, HEADER_BYTES, Lap, MAX_FILE_BYTES, header};
pub use report::{JournalFinding, JournalOutcome, JournalReport};

use compare::{Plan, Trust};

/// From this many logs on, syncing their file system is faster than syncing their files.
pub const SHARED_SYNC_LOGS: usize = 32;

/// Writes the journaled batches that the segments lack, syncs the logs and deletes the journal.
///
/// Does nothing without a journal. The caller holds the directory's lock, and has opened no log.
/// After a failure, a failed sync or a crash, the call can be repeated.
///
/// # Errors
///
/// Returns [`FileError::Corrupt`] if a journal file has an unknown header, or [`FileError::Io`].
pub fn replay(io: &Io, log_dir: &Path) -> Result<JournalReport, FileError> {
    let contents = read_files(io, log_dir)?;
    if contents.is_empty() {
        return Ok(JournalReport::default());
    }
    // Opened first, so that it reports any writeback error from here on.
    let dir = File::open(log_dir).map_err(|e| FileError::io(log_dir, FileAction::Open, e))?;
    let laps = parse(&contents)?;
    let logs = by_log(&laps, None);
    // The first sync spares each file its own wait for the disk.
    let can_share = logs.len() >= SHARED_SYNC_LOGS && io.sync_file_system(&dir);
    for (name, entries) in &logs {
        restore::distrust_cache(io, &log_dir.join(name), entries)?;
    }
    let (plans, mut report) = compare(io, log_dir, &laps, None)?;
    for plan in &plans {
        report.findings.extend(plan.apply(io)?);
    }
    let device = |path: &Path| path.metadata().map(|it| it.dev()).ok();
    let (is_synced, home) = (can_share && io.sync_file_system(&dir), device(log_dir));
    for plan in
        plans.iter().filter(|plan| !is_synced || home.is_none() || device(&plan.dir) != home)
    {
        plan.sync(io)?;
    }
    sync_directory(io, log_dir)?;
    for plan in &plans {
        plan.store_durable_offset(io);
    }
    // Oldest first, as in a checkpoint.
    let mut paths: Vec<_> = contents.iter().map(|(path, _)| path.as_path()).collect();
    paths.sort_by_key(|path| laps.iter().position(|lap| lap.0 == *path));
    for path in paths {
        remove(io, path)?;
        sync_directory(io, log_dir)?;
    }
    report.trace();
    Ok(report)
}

/// Returns what [`replay`] would report, and changes nothing. The findings name no copy.
/// `only` limits them to the partition directory with that name.
///
/// A store that is running has no pending batch, because it writes to the segment first.
///
/// # Errors
///
/// See [`replay`].
pub fn pending(io: &Io, log_dir: &Path, only: Option<&str>) -> Result<JournalReport, FileError> {
    find_pending(io, log_dir, only, false)
}

/// Implements [`pending`]. With `is_idle`, the caller holds the lock, so no store is running.
fn find_pending(
    io: &Io,
    log_dir: &Path,
    only: Option<&str>,
    is_idle: bool,
) -> Result<JournalReport, FileError> {
    let is_live = || !is_idle && DirLock::holder(log_dir).is_ok_and(|holder| holder.is_some());
    let [first, second] = files::JOURNAL.map(|name| exists(&log_dir.join(name)));
    if !(first? || second?) || is_live() {
        return Ok(JournalReport::default());
    }
    let contents = read_files(io, log_dir)?;
    let (plans, mut report) = compare(io, log_dir, &parse(&contents)?, only)?;
    report.findings.extend(plans.iter().flat_map(Plan::findings));
    // A store that has opened in the meantime has replayed the journal.
    Ok(if report.is_empty() || is_live() { JournalReport::default() } else { report })
}

/// Checks that the segments in the partition directory `dir` have every journaled batch.
///
/// # Errors
///
/// Returns [`FileError::Unreplayed`] if they may not, and otherwise fails like [`pending`].
pub fn check_replayed(io: &Io, dir: &Path) -> Result<(), FileError> {
    check_partition(io, dir, false)
}

/// Implements [`check_replayed`]. See [`find_pending`] for `is_idle`.
pub(crate) fn check_partition(io: &Io, dir: &Path, is_idle: bool) -> Result<(), FileError> {
    let listed = match PartitionDir::listed_path(dir) {
        // A power failure can also lose a new log's directory.
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => std::path::absolute(dir),
        listed => listed,
    };
    let dir = listed.map_err(|e| FileError::io(dir, FileAction::Open, e))?;
    let Some((log_dir, name)) = dir.parent().zip(dir.file_name()) else { return Ok(()) };
    let report = find_pending(io, log_dir, Some(&name.to_string_lossy()), is_idle)?;
    let corrupt = report.corrupt_files.iter().map(|it| format!("{} is corrupt", it.display()));
    let problem = report.findings.iter().map(ToString::to_string).chain(corrupt).next();
    problem.map_or(Ok(()), |problem| Err(FileError::Unreplayed { path: log_dir.into(), problem }))
}

fn read_files(io: &Io, log_dir: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>, FileError> {
    let mut contents = Vec::new();
    for path in files::JOURNAL.map(|name| log_dir.join(name)) {
        // Checked first, so that a directory without a journal needs no descriptor.
        if !exists(&path)? {
            continue;
        }
        match read_file(io, &path, u64::from(MAX_FILE_BYTES)) {
            Err(error) if error.is_not_found() => {}
            bytes => contents.push((path, bytes?)),
        }
    }
    Ok(contents)
}

/// Returns the laps, oldest first.
fn parse(contents: &[(PathBuf, Vec<u8>)]) -> Result<Vec<(&Path, Lap<'_>)>, FileError> {
    let mut laps = Vec::new();
    for (path, bytes) in contents {
        let lap = Lap::parse(bytes).map_err(|damage| FileError::corrupt(path, damage))?;
        laps.extend(lap.map(|lap| (path.as_path(), lap)));
    }
    laps.sort_by_key(|(_, lap)| lap.sequences.start);
    // A lap is durable as a whole before the next one is written.
    if let [(_, older), (_, newer)] = laps.as_mut_slice() {
        older.is_corrupt |= older.sequences.end != newer.sequences.start;
    }
    Ok(laps)
}

/// Compares the entries of each log with its files.
fn compare<'a>(
    io: &Io,
    log_dir: &Path,
    laps: &[(&Path, Lap<'a>)],
    only: Option<&str>,
) -> Result<(Vec<Plan<'a>>, JournalReport), FileError> {
    let corrupt = laps.iter().filter(|(_, lap)| lap.is_corrupt).map(|it| it.0.to_path_buf());
    let report = JournalReport { corrupt_files: corrupt.collect(), findings: Vec::new() };
    let trust = if exists(&log_dir.join(CleanShutdown::FILE_NAME))? {
        Trust::Outdated
    } else if report.is_empty() {
        Trust::Whole
    } else {
        Trust::Incomplete
    };
    let plan = |(name, entries): (_, Vec<_>)| Plan::new(io, log_dir.join(name), &entries, trust);
    Ok((by_log(laps, only).into_iter().map(plan).collect::<Result<_, _>>()?, report))
}

/// Groups the entries by the name of their partition directory.
fn by_log<'a>(laps: &[(&Path, Lap<'a>)], only: Option<&str>) -> BTreeMap<&'a str, Vec<Entry<'a>>> {
    let mut logs = BTreeMap::<_, Vec<_>>::new();
    let entries = laps.iter().flat_map(|(_, lap)| &lap.entries);
    for entry in entries.filter(|entry| only.is_none_or(|name| name == entry.log)) {
        logs.entry(entry.log).or_default().push(*entry);
    }
    logs
}
