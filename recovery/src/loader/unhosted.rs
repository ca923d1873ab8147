//! Reads and maintains a directory's recorded state for a caller that is not the log's host.

use std::io;

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, Listing, PartitionDir, Suffix};

use super::LoadConfig;
use crate::durable::remove;
use crate::evidence::{Evidence, Recorded, StoredOffsets};
use crate::{
    CleanShutdown, Copies, DurableOffset, FileAction, FileError, LeaderEpochCache, journal,
    read_epochs, removal, sync_directory,
};

/// The caller's config, layered over what the directory records.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    pub(super) config: LoadConfig,
    /// `None` if the caller is the log's host.
    recorded: Option<Recorded>,
}

impl Resolved {
    /// Resolves the config for a plan, which cannot replay a journal.
    pub(super) fn for_plan(dir: &PartitionDir, given: &LoadConfig) -> Result<Self, FileError> {
        if !given.is_for_host() {
            let is_idle = !(dir.is_read_only() || dir.has_owner());
            journal::check_partition(dir.io(), &dir.path(), is_idle)?;
        }
        Self::read(dir, given)
    }

    /// Resolves the config for a load.
    pub(super) fn for_load(dir: &PartitionDir, given: &LoadConfig) -> Result<Self, FileError> {
        recover_log_dir(dir, given)?;
        Self::read(dir, given)
    }

    fn read(dir: &PartitionDir, given: &LoadConfig) -> Result<Self, FileError> {
        let read = || Recorded::read(dir.io(), &dir.path());
        let recorded = (!given.is_for_host()).then(read).transpose()?;
        let config = recorded.as_ref().map_or(Ok(*given), |it| given.over(it))?;
        Ok(Self { config, recorded })
    }

    /// Updates the markers before the first change to the log.
    pub(super) fn begin(&self, dir: &PartitionDir) -> Result<(), FileError> {
        let Some(Recorded { path, copies, .. }) = &self.recorded else { return Ok(()) };
        if let Some(log_dir) = StoredOffsets::checkpoint_key(path).and(path.parent()) {
            // Never written back: the marker would also vouch for the caller's appends.
            CleanShutdown::remove(dir.io(), log_dir)?;
        }
        let is_new = self.config.copies == Some(Copies::Sole) && *copies != Some(Copies::Sole);
        match is_new.then(|| Copies::Sole.record(dir.io(), path)) {
            // A full disk must not prevent startup. The next one tries again.
            Some(Err(error)) if !error.is_storage_full() => Err(error),
            _ => Ok(()),
        }
    }

    /// Lowers the stored offsets to the loaded log's `end`, so that they cover no later append.
    /// Each truncation of a segment then does the same.
    pub(super) fn finish(&self, dir: &PartitionDir, end: Offset) -> Result<(), FileError> {
        dir.set_truncation_hook(truncation_hook);
        let Some(Recorded { path, offsets, .. }) = &self.recorded else { return Ok(()) };
        let highest = offsets.recovery_point.max(offsets.log_start_offset);
        if offsets.high_watermark.max(Some(highest)) > Some(end) {
            StoredOffsets::lower(dir.io(), path, end)?;
        }
        Ok(())
    }
}

/// Completes an interrupted deletion and replays the journal, as opening a `Log` does.
pub(super) fn recover_log_dir(dir: &PartitionDir, given: &LoadConfig) -> Result<(), FileError> {
    let path = dir.path();
    let Some(log_dir) = path.parent().filter(|_| !given.is_for_host()) else { return Ok(()) };
    let _one_at_a_time = dir.serialize_siblings();
    removal::finish(dir.io(), log_dir)?;
    if !journal::replay(dir.io(), log_dir)?.is_empty() {
        // A segment that the caller still holds has the old size.
        let listing =
            Listing::read(&path).map_err(|e| FileError::io(&path, FileAction::List, e))?;
        listing.names(FileKind::Log).for_each(|name| dir.invalidate(name));
    }
    Ok(())
}

fn truncation_hook(dir: &PartitionDir, end: Offset) -> io::Result<()> {
    forget_from(dir, end).map_err(|error| match &error {
        FileError::Io { source, .. } => io::Error::new(source.kind(), error),
        _ => io::Error::other(error),
    })
}

/// Durably discards what the directory records about the offsets from `end` on.
fn forget_from(dir: &PartitionDir, end: Offset) -> Result<(), FileError> {
    let (io, path) = (dir.io(), &dir.path());
    StoredOffsets::lower(io, path, end)?;
    let evidence = Evidence::read(io, path)?;
    if evidence.durable > Some(end) {
        DurableOffset::lower(io, path, end)?;
    }
    let mut ledger = evidence.ledger.clone();
    ledger.truncate(end);
    if ledger != evidence.ledger {
        ledger.write(io, path)?;
    }
    let mut epochs = match read_epochs(io, path) {
        // The next load rebuilds the file.
        Err(error) if error.damage().is_some() => LeaderEpochCache::default(),
        entries => LeaderEpochCache::new(&entries?),
    };
    if epochs.truncate_from_end(end) {
        epochs.flush(io, path)?;
    }
    let listing = Listing::read(path).map_err(|e| FileError::io(path, FileAction::List, e))?;
    listing
        .names(FileKind::Snapshot)
        .filter(|name| name.suffix == Suffix::None && name.offset > end)
        .try_for_each(|name| remove(io, &dir.file_path(name)))?;
    sync_directory(io, path)
}
