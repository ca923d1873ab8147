//! Online backup: copies a prefix of every log, then recovers the copy to verify and index it.

mod log_copy;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::{
    CleaningGate, CleaningView, Copies, LogManager, MissingOffsets, ReadError, Shortage,
    ShortagePolicy,
};
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::Io;
use parking_lot::Mutex;

pub(crate) use self::log_copy::{LogCopy, Threat};
use crate::directory::create_dir;
use crate::engine::{Engine, broker_config, stop_manager};
use crate::error::{Error, ErrorKind, Result};
use crate::options::Options;
use crate::store::Store;

/// The partial directories that failed backups could not delete.
static ABANDONED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// One log at the instant of the backup.
struct Snapshot {
    partition: TopicPartition,
    view: CleaningView,
    segment_sizes: Vec<u32>,
}

impl Store {
    /// Copies all logs, as of one instant, to a new store in `destination`.
    ///
    /// Appends, reads, size caps, trims and truncations continue. Retention, compaction,
    /// `delete_log` and the trim of a tiered log wait. The copy is written to
    /// `<destination>.partial`, verified, synced and then renamed. To restore, open it;
    /// transactions that were open at the instant of the backup are aborted.
    ///
    /// The copy of a tiered store includes the remote segments, and opens without a bucket.
    ///
    /// An existing `destination` keeps its permissions, and must not be a mount point. A new one
    /// gets the permissions of the store's directory.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` if `destination` is not empty or is inside the store, and `Corrupt`
    /// if the copy fails verification or a log has [lost records](crate::Log::missing_offsets).
    /// Fails if a log is not loaded or the partial directory already exists.
    pub fn backup(&self, destination: impl AsRef<Path>) -> Result<()> {
        let engine = &*self.engine;
        engine.check_open()?;
        for (partition, _) in engine.report.dirs.iter().flat_map(|dir| &dir.not_loaded) {
            engine.core.manager.log(partition)?;
        }
        let destination = resolve_destination(destination.as_ref(), &engine.path)?;
        engine.core.load_all(&engine.core.deferred_names()).pop().map_or(Ok(()), |it| Err(it.1))?;
        let mut name = destination.file_name().unwrap_or_default().to_owned();
        name.push(".partial");
        let partial = destination.with_file_name(name);
        let template = if destination.try_exists()? { &destination } else { &engine.path };
        let template = fs::metadata(template)?;
        remove_abandoned(&partial)?;
        fs::create_dir(&partial).map_err(|error| {
            let exists = error.kind() == io::ErrorKind::AlreadyExists;
            let action = "back up until a running backup ends, or until you remove";
            Error::io(if exists { action } else { "create directory" }, &partial)(error)
        })?;
        let restricted = fs::set_permissions(&partial, template.permissions());
        let result = restricted.map_err(Error::io("set permissions on", &partial)).and_then(|()| {
            verify(&copy_tiers(engine, &partial)?, &partial)?;
            // A concurrent close or disk failure hides logs from the manager's list.
            engine.check_open()?;
            let (io, parent) = (Io::new(), destination.parent().unwrap_or(&destination));
            // Opened first, so that a lack of descriptors cannot fail the call after the rename.
            let renamed = File::open(parent).and_then(|opened| {
                io.rename(&partial, &destination)?;
                io.sync_dir_with(parent, Some(&opened))
            });
            renamed.map_err(Error::io("move the backup to", &destination))
        });
        if result.is_err() {
            // This call created the directory. The first error is the one to report.
            ABANDONED.lock().insert(partial.clone());
            drop(remove_abandoned(&partial));
        }
        result
    }
}

/// Deletes `partial` if a failed backup in this process could not. Any other may be in use.
fn remove_abandoned(partial: &Path) -> Result<()> {
    let mut abandoned = ABANDONED.lock();
    if abandoned.contains(partial) {
        match fs::remove_dir_all(partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove", partial)(error));
            }
            _ => abandoned.remove(partial),
        };
    }
    Ok(())
}

/// Validates the destination, creates its parent and returns its absolute path.
fn resolve_destination(path: &Path, store: &Path) -> Result<PathBuf> {
    let reject = |why| Error::invalid(format!("backup destination {} {why}", path.display()));
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok());
    if existing.is_some_and(|dir| dir.starts_with(store)) {
        return Err(reject("is inside the store"));
    }
    let is_free = match fs::read_dir(&path).and_then(|mut dir| dir.next().transpose()) {
        Err(error) if Shortage::of(&error).is_some() => {
            return Err(Error::io("list", &path)(error));
        }
        Err(_) => !path.exists(),
        Ok(first) => first.is_none(),
    };
    match path.parent().zip(path.file_name()) {
        Some((parent, name)) if is_free => Ok(create_dir(parent)?.join(name)),
        _ => Err(reject("must be a new or empty directory")),
    }
}

/// Also downloads the remote segments. Two stores that shared them would delete each other's.
fn copy_tiers(engine: &Engine, to: &Path) -> Result<Vec<Snapshot>> {
    let _paused = engine.core.tiering().map(|tiering| tiering.pause());
    let _no_retention = engine.core.backup_lock.write();
    let Some(tiering) = engine.core.tiering() else { return copy_logs(engine, to) };
    let mut logs = copy_logs(engine, to)?;
    for log in &mut logs {
        log.segment_sizes.extend(tiering.download(&log.partition.to_string(), &log.view, to)?);
    }
    Ok(logs)
}

fn copy_logs(engine: &Engine, to: &Path) -> Result<Vec<Snapshot>> {
    let no_deletion = engine.core.deletion_lock.write();
    let states = engine.core.logs.lock();
    let partitions = engine.core.manager.partitions();
    for partition in &partitions {
        engine.gate.abort_and_pause(partition);
    }
    let logs = snapshot(engine, to);
    for log in logs.iter().flatten() {
        match states.get(log.partition.topic()).and_then(Option::as_ref) {
            Some(state) => *state.backup.lock() = Arc::downgrade(log),
            // The state log can be rewritten at any time, but is never truncated.
            None => log.preserve(Threat::DeleteBelow(u64::MAX)),
        }
    }
    drop((states, no_deletion));
    let copied = logs.and_then(|logs| logs.into_iter().map(|log| log.finish()).collect());
    for partition in &partitions {
        engine.gate.resume(partition);
    }
    copied
}

fn snapshot(engine: &Engine, to: &Path) -> Result<Vec<Arc<LogCopy>>> {
    let _no_round = engine.core.rounds.running.lock();
    let (_no_appends, pins) = (engine.core.reserve.block_appends(), Arc::default());
    let snapshot = |partition: &TopicPartition| {
        LogCopy::new(partition.clone(), engine.core.manager.log(partition)?, to, &pins)
            .map(Arc::new)
    };
    // The state log can be created up to here.
    engine.core.manager.partitions().iter().map(snapshot).collect()
}

/// Recovers the copy, which checks every CRC and builds the indexes and producer state.
fn verify(logs: &[Snapshot], dir: &Path) -> Result<()> {
    let starts: OffsetCheckpoint =
        logs.iter().map(|log| (log.partition.clone(), log.view.log_start_offset)).collect();
    starts.write(&Io::new(), CheckpointKind::LogStart, dir)?;
    Copies::Sole.record(&Io::new(), dir)?;
    // A replica's recovery truncates at the first invalid batch, which the sizes then reveal.
    let options =
        LogManager::options(broker_config(dir, &Options::default())?).keep_corruption(false);
    let (manager, _) = options.shortage_policy(ShortagePolicy::Retry).start()?;
    for Snapshot { partition, segment_sizes, .. } in logs {
        let copied: u64 = segment_sizes.iter().copied().map(u64::from).sum();
        let valid = manager.log(partition)?.size_bytes();
        if valid != copied {
            let message = format!(
                "cannot back up {partition}: only {valid} of {copied} bytes are valid; \
                 run `alluvium verify`"
            );
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        // The copy has no recovery point, so its startup accepts the gaps that it finds.
        refuse_missing(manager.log(partition)?.missing_at_open().to_vec())?;
        refuse_missing(manager.log(partition)?.missing_offsets()?)?;
    }
    stop_manager(&manager)
}

/// Fails if a log has lost records, so that an incomplete backup does not replace a complete one.
fn refuse_missing(missing: Vec<MissingOffsets>) -> Result<()> {
    missing.into_iter().next().map_or(Ok(()), |first| Err(ReadError::Missing(first).into()))
}
