//! Makes the records durable that a reader has found in another process's page cache.
//!
//! The files do not show which appends a store's journal has committed, so the reader cannot wait
//! for that. It syncs the segments instead, which also needs no running writer.

use std::io::{self, ErrorKind};
use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::{FileKind, Io};

use super::files::SegmentFile;
use super::segments::Segments;
use crate::ReadError;

/// The syncs of one reader.
#[derive(Debug, Default)]
pub(super) struct TailSync {
    /// The newest file at the last sync. Its directory entry and the earlier files are durable.
    newest: Option<SegmentFile>,
}

impl TailSync {
    /// Makes the batches below `end` durable, unless the owner of the log has done so.
    pub(super) fn sync_below(&mut self, segments: &Segments, end: Offset) -> Result<(), ReadError> {
        let (durable, files) = segments.unsynced()?;
        if end <= durable {
            return Ok(());
        }
        let io = Io::new();
        let newest = files.last().copied();
        let has_rolled = newest != self.newest;
        // Recovery truncates the log at the first incomplete segment, so the earlier ones count.
        for file in files.iter().filter(|it| has_rolled || Some(**it) == newest) {
            let path = file.path(segments.path(), FileKind::Log);
            let synced = io.open(&path, false).and_then(|it| io.sync(&it, &|| path.clone()));
            check(&path, synced)?;
        }
        if has_rolled {
            check(segments.path(), io.sync_dir(segments.path()))?;
        }
        self.newest = newest;
        Ok(())
    }
}

/// Ignores a file that its owner has deleted, and a read-only file system that has no `fsync`.
fn check(path: &Path, synced: io::Result<()>) -> Result<(), FileError> {
    synced.or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::InvalidInput | ErrorKind::ReadOnlyFilesystem => Ok(()),
        _ => Err(FileError::io(path, FileAction::Sync, error)),
    })
}
