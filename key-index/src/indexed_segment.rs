//! Reads one segment file by key, and keeps its index current.

use std::error::Error;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use alluvium_record_format::{Offset, Record};

use crate::reader::invalid;
use crate::{BatchReader, Hit, KeyHash, KeyIndex, KeyIndexBuilder, SegmentStamp, file_name};

/// A segment file with its key index.
///
/// Each lookup first checks that the segment is unchanged, and otherwise indexes all of it again.
/// For a segment that is being appended to, use a [`KeyIndexBuilder`].
#[derive(Debug)]
pub struct IndexedSegment {
    path: PathBuf,
    base: Offset,
    /// The index file's content, if the file cannot be written.
    unsaved: Vec<u8>,
    reader: BatchReader,
}

impl IndexedSegment {
    /// Opens the segment that starts at `base` in a partition directory, which may be read-only.
    ///
    /// # Errors
    ///
    /// Fails like [`find`](Self::find).
    pub fn open(dir: &Path, base: Offset) -> io::Result<Self> {
        let path = dir.join(format!("{:020}.log", base.get()));
        let mut this = Self { path, base, unsaved: Vec::new(), reader: BatchReader::default() };
        this.find(&[], |_, _| ()).map(|()| this)
    }

    /// Passes each record with `key` and its batch to `visit`, oldest first.
    ///
    /// Includes tombstones, and transactions that this segment does not end: see
    /// [`Hit::is_committed`]. Writes the index file if it is missing, stale or corrupt.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` if part of the segment [cannot be indexed](KeyIndexBuilder::extend),
    /// or the error of a read.
    pub fn find(&mut self, key: &[u8], mut visit: impl FnMut(&Record<'_>, Hit)) -> io::Result<()> {
        let found = File::open(&self.path).and_then(|segment| {
            let hits = self.hits(&segment, KeyHash::of(key))?;
            let read = |hit| self.reader.find(&segment, hit, key, |record| visit(record, hit));
            hits.into_iter().rev().try_for_each(read)
        });
        found.map_err(|it| io::Error::new(it.kind(), SearchError(self.path.clone(), it)))
    }

    fn hits(&mut self, segment: &File, hash: KeyHash) -> io::Result<Vec<Hit>> {
        let stamp = SegmentStamp::of(segment, self.base)?;
        let path = self.path.with_file_name(file_name(self.base));
        let stored = |file: &dyn crate::ReadAt| {
            let index = KeyIndex::open(file, stamp).ok().filter(KeyIndex::is_complete)?;
            index.hits(file, hash).collect::<io::Result<_>>().ok()
        };
        if let Some(hits) = stored(&self.unsaved).or_else(|| stored(&File::open(&path).ok()?)) {
            return Ok(hits);
        }
        let size = u32::try_from(stamp.0.size.get()).map_err(invalid)?;
        let mut builder = KeyIndexBuilder::new(self.base);
        builder.extend(segment, size, Offset::MAX)?;
        if builder.indexed_bytes() < size {
            let at = builder.indexed_bytes();
            return Err(invalid(format!(
                "a batch from position {at} on is corrupt, incomplete or unsupported"
            )));
        }
        self.unsaved = builder.encode(stamp);
        // A new file, so that no link is followed. After a failure, the index stays in memory.
        drop(fs::remove_file(&path));
        // The hashes reveal keys. A user who cannot read the file builds the index in memory.
        let created = File::options().write(true).create_new(true).mode(0o600).open(&path);
        if created.and_then(|mut it| it.write_all(&self.unsaved)).is_ok() {
            self.unsaved = Vec::new();
        }
        Ok(builder.hits(hash).collect())
    }
}

/// Adds a segment's path to an error, and keeps the errno in its source.
#[derive(Debug)]
struct SearchError(PathBuf, io::Error);

impl fmt::Display for SearchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot search {}: {}", self.0.display(), self.1)
    }
}

impl Error for SearchError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.1)
    }
}
