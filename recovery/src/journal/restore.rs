//! Applies the comparison of one log to its files.

use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_segment::{Io, files, ownership};

use super::compare::{Plan, log_path};
use super::{Entry, JournalFinding, JournalOutcome};
use crate::durable::{read_file, repeat_lost_writes, sync_file};
use crate::{
    DurableOffset, FileAction, FileError, QuarantineName, QuarantinedFile, list_quarantine,
    replace_file, stage_file, sync_directory,
};

impl Plan<'_> {
    /// Quarantines the bytes that the log does not keep, then writes the batches that it lacks.
    pub(super) fn apply(&self, io: &Io) -> Result<Vec<JournalFinding>, FileError> {
        let dir = &self.dir;
        if self.has_dir && !super::exists(dir)? {
            ownership::create_dir(dir).map_err(|e| FileError::io(dir, FileAction::Write, e))?;
        }
        if let Some(config) = self.config {
            // The entry may be only in the page cache, so no later replay would repair a torn file.
            stage_file(io, &dir.join(files::STORED_CONFIG), config)?;
        }
        let mut findings = self.findings();
        for finding in findings.iter_mut().filter(|it| it.outcome != JournalOutcome::Restored) {
            finding.quarantined = self.quarantine(io, finding.outcome)?;
        }
        for of_segment in self.differences.chunk_by(|one, other| one.base == other.base) {
            let mut kept = of_segment.iter().filter(|it| it.outcome != JournalOutcome::Conflict);
            let Some(first) = kept.clone().next() else { continue };
            let path = log_path(dir, first.base);
            let file =
                io.open_or_create(&path).map_err(|e| FileError::io(&path, FileAction::Open, e))?;
            let named = || path.clone();
            kept.try_for_each(|it| io.write_all(&file, &named, it.bytes, it.position.get().into()))
                .map_err(|e| FileError::io(&path, FileAction::Write, e))?;
        }
        Ok(findings)
    }

    /// Durably saves the losing side of the differences with this outcome.
    fn quarantine(
        &self,
        io: &Io,
        outcome: JournalOutcome,
    ) -> Result<Option<QuarantinedFile>, FileError> {
        let Some(first) = self.with_outcome(outcome).next() else { return Ok(None) };
        let losers = self.with_outcome(outcome).flat_map(|it| match outcome {
            JournalOutcome::Conflict => it.bytes,
            _ => &it.displaced,
        });
        let content: Vec<_> = losers.copied().collect();
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let dir = self.dir.parent().filter(|_| !self.has_dir).unwrap_or(&self.dir);
        let taken = list_quarantine(dir)?;
        let mut name =
            QuarantineName { base_offset: first.base, position: first.position.get(), sequence: 0 };
        // A replay that was interrupted has already made this copy.
        let is_other = |name: QuarantineName| {
            taken.iter().any(|it| it.name == name)
                && read_file(io, &dir.join(name.to_string()), bytes).ok().as_ref() != Some(&content)
        };
        while is_other(name) {
            name.sequence = name.sequence.wrapping_add(1);
        }
        replace_file(io, &dir.join(name.to_string()), &content)?;
        Ok(Some(QuarantinedFile { name, bytes }))
    }

    /// Syncs every file that has an entry. After a process crash, even equal bytes are unsynced.
    pub(super) fn sync(&self, io: &Io) -> Result<(), FileError> {
        if !self.has_dir {
            return Ok(());
        }
        let config = self.is_new.then(|| self.dir.join(files::STORED_CONFIG));
        let logs = self.bases.iter().map(|base| log_path(&self.dir, *base));
        logs.chain(config).try_for_each(|path| sync_if_present(io, &path))?;
        sync_directory(io, &self.dir)
    }

    /// Tells recovery which offsets were acknowledged. Call this after [`Self::sync`].
    pub(super) fn store_durable_offset(&self, io: &Io) {
        let stored = DurableOffset::read(io, &self.dir).ok().flatten().unwrap_or(Offset::new(0));
        if let Some(end) = self.end.filter(|end| self.has_dir && *end > stored) {
            // The stored offset is only a lower bound, and a full disk must not prevent startup.
            drop(DurableOffset::write(io, &self.dir, end));
        }
    }
}

/// Repeats the lost writes of the files that have `entries`, before they are compared. Equal bytes
/// in the page cache do not show that a sync would write them.
pub(super) fn distrust_cache(io: &Io, dir: &Path, entries: &[Entry<'_>]) -> Result<(), FileError> {
    let segment = |entry: &Entry<'_>| entry.place.map(|(base, _)| base);
    let of_files = entries.chunk_by(|one, other| segment(one) == segment(other));
    // A batch is journaled only if everything before it is durable or journaled.
    for first in of_files.filter_map(<[_]>::first) {
        match first.place {
            Some((base, position)) => repeat_lost_writes(io, &log_path(dir, base), position.get())?,
            None => repeat_lost_writes(io, &dir.join(files::STORED_CONFIG), 0)?,
        };
    }
    Ok(())
}

fn sync_if_present(io: &Io, path: &Path) -> Result<(), FileError> {
    sync_file(io, path).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}
