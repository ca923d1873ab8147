//! Moves or copies valid batches to quarantine before the loader removes them from the log.

use std::path::Path;

use alluvium_segment::{Io, SegmentFileName, ownership};

use super::directory::Directory;
use super::foreign::starts_like_batch;
use super::{Change, Reason};
use crate::durable::{read_range, remove, rename, temporary_name};
use crate::scan::{LogFile, has_valid_batch};
use crate::{FileAction, FileError, QuarantineName, QuarantinedFile};

/// The number of bytes copied or compared at a time.
const BLOCK_BYTES: u16 = 32 << 10;

impl Directory {
    /// Renames a log file into quarantine if it is more than a torn write. Returns whether it did.
    pub(super) fn quarantine_file(
        &mut self,
        log: SegmentFileName,
        reason: Reason,
    ) -> Result<bool, FileError> {
        let is_kept = match self.open_log(log) {
            Ok(file) => is_worth_keeping(&file, 0, log)?,
            // Too large to scan.
            Err(FileError::Corrupt { .. }) => true,
            Err(error) => return Err(error),
        };
        if is_kept {
            self.quarantine(log, self.unused_name(log, 0), false, reason)?;
        }
        Ok(is_kept)
    }

    /// Durably copies a log file from `position` onwards, if that is more than a torn write.
    pub(super) fn quarantine_tail(
        &mut self,
        log: SegmentFileName,
        position: u32,
        reason: Reason,
    ) -> Result<(), FileError> {
        let file = self.open_log(log)?;
        if !is_worth_keeping(&file, position, log)? {
            return Ok(());
        }
        let mut name = self.unused_name(log, position);
        // A load that crashed before the truncation has already made this copy.
        if let Some(sequence) = name.sequence.checked_sub(1)
            && self.is_copy_of(QuarantineName { sequence, ..name }, &file)?
        {
            name.sequence = sequence;
        }
        self.quarantine(log, name, true, reason)?;
        self.change(Change::SyncNames, Reason::Order)
    }

    fn quarantine(
        &mut self,
        file: SegmentFileName,
        name: QuarantineName,
        is_copy: bool,
        reason: Reason,
    ) -> Result<(), FileError> {
        let bytes = self.len(file)?.saturating_sub(name.position.into());
        let into = QuarantinedFile { name, bytes };
        self.change(Change::Quarantine { file, into, is_copy }, reason)?;
        self.quarantined.insert(name, None);
        if !self.is_plan() {
            let dir = self.path().display();
            tracing::warn!(%dir, %name, bytes, %reason, "quarantined valid batches");
        }
        Ok(())
    }

    fn unused_name(&self, log: SegmentFileName, position: u32) -> QuarantineName {
        let mut name = QuarantineName { base_offset: log.offset, position, sequence: 0 };
        while self.quarantined.contains_key(&name) {
            name.sequence = name.sequence.wrapping_add(1);
        }
        name
    }

    /// Returns whether an earlier load's quarantine file equals the tail of `log`.
    fn is_copy_of(&self, name: QuarantineName, log: &LogFile) -> Result<bool, FileError> {
        let len = log.len().saturating_sub(name.position);
        if self.quarantined.get(&name) != Some(&Some(len.into())) {
            return Ok(false);
        }
        let copy = LogFile::open(self.dir().io(), &self.path().join(name.to_string()), 0, len)?;
        let (mut left, mut right) = (vec![0; BLOCK_BYTES.into()], vec![0; BLOCK_BYTES.into()]);
        for at in (0..len).step_by(BLOCK_BYTES.into()) {
            let read = log.read_at(&mut left, name.position.saturating_add(at))?;
            if copy.read_at(&mut right, at)? != read || left != right {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns whether the bytes from `position` on have a valid batch, or are another program's file.
fn is_worth_keeping(
    file: &LogFile,
    position: u32,
    log: SegmentFileName,
) -> Result<bool, FileError> {
    Ok(has_valid_batch(file, position, log.offset)?
        || (position == 0 && !starts_like_batch(file, log.offset)?))
}

/// Copies `from`, starting at `position`, to `to` through a synced temporary file.
///
/// An existing `to` is kept: the loader only reuses the name of an identical copy.
pub(super) fn copy_tail(io: &Io, from: &Path, position: u32, to: &Path) -> Result<(), FileError> {
    if to.exists() {
        return Ok(());
    }
    let temporary = temporary_name(to);
    if let Err(error) = write_copy(io, from, position.into(), &temporary) {
        // Release the space. If this fails too, the next load deletes the file.
        let _ = remove(io, &temporary);
        return Err(error);
    }
    rename(io, &temporary, to)
}

fn write_copy(io: &Io, from: &Path, start: u64, to: &Path) -> Result<(), FileError> {
    let fail = |action| move |e| FileError::io(to, action, e);
    let named = || to.to_path_buf();
    let source = io.open(from, false).map_err(|e| FileError::io(from, FileAction::Open, e))?;
    let target = io.create_new(to).map_err(fail(FileAction::Open))?;
    source
        .metadata()
        .and_then(|from| ownership::copy(&from, &target))
        .map_err(fail(FileAction::Open))?;
    for at in (0_u64..).step_by(BLOCK_BYTES.into()) {
        let block = read_range(io, &source, from, start.saturating_add(at), BLOCK_BYTES.into())?;
        if block.is_empty() {
            break;
        }
        io.write_all(&target, &named, &block, at).map_err(fail(FileAction::Write))?;
    }
    io.sync(&target, &named).map_err(fail(FileAction::Sync))
}
