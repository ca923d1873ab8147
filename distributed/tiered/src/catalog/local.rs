//! A catalog in a local file: a journal of checksummed JSON lines.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::mem;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use alluvium_log_manager::Offset;
use alluvium_platform::file::allocate;
use alluvium_platform::sync::sync_data;
use alluvium_platform::writeback::repeat_lost_writes;
use alluvium_recovery::{replace_file, sync_directory};
use alluvium_segment::ownership::parent;
use alluvium_segment::platform::Shortage;
use alluvium_segment::{Io, files};
use parking_lot::Mutex;

use super::line::{decode_entry, decode_header, encode_entry, encode_header};
use crate::manifest::MAX_MANIFEST_BYTES;
use crate::{Catalog, PartitionId, RemoteSegment, Result, SegmentSet, SegmentState, TieredError};

/// The catalog of an unreplicated log. The caller must hold the lock on the log directory.
#[derive(Debug)]
pub struct LocalCatalog {
    partition: PartitionId,
    journal: Mutex<Journal>,
    /// Separate from the journal, so that readers do not wait for an fsync.
    segments: Mutex<SegmentSet>,
}

/// The disk space that stays allocated past the end of the journal, enough for about 30 uploads.
/// Uploads are what frees a full disk, and each must be recorded first.
const RESERVE_BYTES: u64 = 32 << 10;

const BLOCK_BYTES: u64 = 4 << 10;

#[derive(Debug)]
enum Handle {
    Open(File),
    /// Closed to save the descriptor. The next change opens the file again.
    Closed,
    /// The file may lack lines, as after a failed sync or rewrite. The next change rewrites it.
    Stale,
}

impl Handle {
    const fn get(&self) -> Option<&File> {
        if let Self::Open(file) = self { Some(file) } else { None }
    }
}

#[derive(Debug)]
struct Journal {
    path: PathBuf,
    file: Handle,
    /// The size of the valid lines.
    bytes: u64,
    lines: usize,
    /// The position up to which disk blocks are known to be allocated.
    reserved: u64,
    /// Whether the partition has been deleted.
    is_deleted: bool,
    /// See [`LocalCatalog::expired_until`].
    expired_until: Offset,
}

impl LocalCatalog {
    /// The conventional name of the file in a partition directory.
    pub const FILE_NAME: &'static str = files::REMOTE_CATALOG;

    /// Loads a catalog, ignoring a torn last line. Returns `None` if the file does not exist.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if any other line is invalid, or `Io`.
    pub fn open(path: impl AsRef<Path>) -> Result<Option<Self>> {
        let path = path.as_ref();
        let failed = TieredError::io("read", path);
        let corrupt =
            |line: usize| TieredError::corrupt(path.display(), format!("invalid line {line}"));
        let Some(file) = open_existing(path, true).map_err(&failed)? else { return Ok(None) };
        // A killed process may have written a line without syncing it, or its sync has failed.
        repeat_lost_writes(&file, 0).and_then(|_| sync_data(&file)).map_err(&failed)?;
        let (mut reader, mut line) = (BufReader::new(&file), Vec::new());
        let (mut partition, mut segments, mut bytes, mut lines) =
            (None, SegmentSet::default(), 0, 0);
        let mut expired_until = Offset::default();
        loop {
            line.clear();
            (&mut reader).take(MAX_MANIFEST_BYTES).read_until(b'\n', &mut line).map_err(&failed)?;
            let is_torn = !line.ends_with(b"\n") || line.contains(&0);
            if is_torn && reader.fill_buf().map_err(&failed)?.is_empty() {
                break;
            }
            (bytes, lines) = (bytes + line.len() as u64, lines + 1);
            if lines > 1 {
                let entry = decode_entry(&line).ok_or_else(|| corrupt(lines))?;
                expired_until = expired_until.max(expired_by(&entry, &segments));
                segments.apply(entry);
            } else {
                let header = decode_header(&line).ok_or_else(|| corrupt(lines))?;
                partition = Some(header.partition);
                expired_until = header.expired_until;
            }
        }
        let partition = partition.ok_or_else(|| corrupt(1))?;
        let journal = Journal { expired_until, ..Journal::over(path, file, bytes, lines) };
        Ok(Some(Self { partition, journal: journal.into(), segments: segments.into() }))
    }

    /// Loads a catalog that was [moved](Self::move_to) to the log directory for deletion. If its
    /// partition still exists there, moves it back and returns `None`.
    ///
    /// # Errors
    ///
    /// Fails like [`open`](Self::open), or if the file cannot be moved.
    pub fn open_deleted(path: &Path) -> Result<Option<Self>> {
        let Some((catalog, dir)) = Self::open(path)?.zip(path.parent()) else { return Ok(None) };
        let PartitionId { topic, partition, .. } = &catalog.partition;
        let original = dir.join(format!("{topic}-{partition}")).join(Self::FILE_NAME);
        if Self::read_partition(&original)?.is_none_or(|it| it != catalog.partition) {
            catalog.mark_deleted();
            return Ok(Some(catalog));
        }
        catalog.move_back(&original).map(|()| None)
    }

    /// Returns the partition of a catalog, or `None` if the file does not exist. Needs neither the
    /// lock nor write access.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the first line is invalid, or `Io`.
    pub fn read_partition(path: &Path) -> Result<Option<PartitionId>> {
        let file = open_existing(path, false).map_err(TieredError::io("read", path))?;
        file.map(|file| read_header(&file, path)).transpose()
    }

    /// Durably creates an empty catalog.
    ///
    /// # Errors
    ///
    /// Returns an error if the file exists or cannot be written.
    pub fn create(path: impl AsRef<Path>, partition: PartitionId) -> Result<Self> {
        Self::create_at(path.as_ref(), partition, Offset::default())
    }

    /// Creates the catalog of a log that starts at `start`.
    pub(crate) fn create_at(path: &Path, partition: PartitionId, start: Offset) -> Result<Self> {
        if path.try_exists().map_err(TieredError::io("create", path))? {
            return Err(TieredError::io("create", path)(io::ErrorKind::AlreadyExists.into()));
        }
        let journal = Journal::write(path, &partition, &SegmentSet::default(), start)?;
        Ok(Self { partition, journal: journal.into(), segments: Mutex::default() })
    }

    /// Returns the partition that the catalog belongs to.
    #[must_use]
    pub const fn partition(&self) -> &PartitionId {
        &self.partition
    }

    /// Returns the offset below which segments are known to have been deleted on purpose. The
    /// absence of a segment proves nothing, because the file may have been truncated.
    pub(crate) fn expired_until(&self) -> Offset {
        self.journal.lock().expired_until
    }

    /// Closes the file until the next change, so that an idle log holds no descriptor.
    ///
    /// Call [`move_to`](Self::move_to) before the partition directory is renamed.
    pub fn close_file(&self) {
        let mut journal = self.journal.lock();
        if journal.is_in_place() {
            journal.file = Handle::Closed;
        }
    }

    /// Continues under a new name, so that the catalog outlives a deleted partition directory. The
    /// old name is left to be removed with that directory.
    ///
    /// Creates a hard link if possible, which also works on a full disk, and otherwise a copy.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written. The next change tries again.
    pub fn move_to(&self, path: impl AsRef<Path>) -> Result<()> {
        let (path, mut journal) = (path.as_ref(), self.journal.lock());
        self.reopen_for_move(&mut journal)?;
        let is_linked = journal.is_in_place() && fs::hard_link(&journal.path, path).is_ok();
        journal.path = path.into();
        if !is_linked {
            return self.rewrite(&mut journal);
        }
        let synced = sync_directory(&Io::new(), parent(path));
        if synced.is_err() {
            journal.file = Handle::Stale;
        }
        Ok(synced?)
    }

    /// Undoes [`move_to`](Self::move_to), whether or not it succeeded. Needs no disk space.
    ///
    /// # Errors
    ///
    /// Returns `Io` or `File` if the file cannot be moved. The catalog remains usable, and
    /// [`open_deleted`](Self::open_deleted) completes the move.
    pub fn move_back(&self, original: &Path) -> Result<()> {
        let (io, mut journal) = (Io::new(), self.journal.lock());
        let moved = journal.path.clone();
        let failed = TieredError::io("move", &moved);
        let exists = match moved.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            found => found.map_err(&failed)?.is_file(),
        };
        if exists && moved != original {
            self.reopen_for_move(&mut journal)?;
            io.rename(&moved, original).map_err(&failed)?;
            // Renaming one hard link over another keeps both. The next startup prefers `moved`, so
            // the journal continues there, in a new file, until its removal is durable.
            let file = mem::replace(&mut journal.file, Handle::Stale);
            sync_directory(&io, parent(original))?;
            match io.remove(&moved) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(&failed)?,
            }
            sync_directory(&io, parent(&moved))?;
            journal.file = file;
        }
        journal.path = original.into();
        Ok(())
    }

    /// Stops writing the progress of deletions, because the partition has been deleted.
    ///
    /// [`Bucket::delete_all`](crate::Bucket::delete_all) then needs no local disk space. After a
    /// restart, it repeats the deletions that had finished.
    pub fn mark_deleted(&self) {
        self.journal.lock().is_deleted = true;
    }

    /// Like [`reopen`](Self::reopen), but lets a missing file be rewritten under its new name.
    fn reopen_for_move(&self, journal: &mut Journal) -> Result<()> {
        if !self.reopen(journal)? {
            journal.file = Handle::Stale;
        }
        Ok(())
    }

    /// Undoes [`close_file`](Self::close_file). Returns `false` if the file is no longer there.
    fn reopen(&self, journal: &mut Journal) -> Result<bool> {
        if matches!(journal.file, Handle::Closed) {
            let (path, failed) = (&journal.path, TieredError::io("open", &journal.path));
            let Some(file) = open_existing(path, true).map_err(&failed)? else { return Ok(false) };
            // The path can belong to a new partition by now.
            if read_header(&file, path)? != self.partition {
                return Ok(false);
            }
            let is_whole = file.metadata().map_err(&failed)?.len() >= journal.bytes;
            journal.file = if is_whole { Handle::Open(file) } else { Handle::Stale };
        }
        Ok(true)
    }

    /// Replaces the file with one line per segment.
    fn rewrite(&self, journal: &mut Journal) -> Result<()> {
        let (segments, expired_until) = (self.segments()?, journal.expired_until);
        let written = Journal::write(&journal.path, &self.partition, &segments, expired_until);
        // A failed rewrite may already have replaced the open file.
        if written.is_err() && !journal.is_in_place() {
            journal.file = Handle::Stale;
        }
        *journal = Journal { is_deleted: journal.is_deleted, ..written? };
        Ok(())
    }
}

impl Catalog for LocalCatalog {
    fn segments(&self) -> Result<SegmentSet> {
        Ok(self.segments.lock().clone())
    }

    fn record(&self, segment: &RemoteSegment) -> Result<()> {
        let mut journal = self.journal.lock();
        if !journal.is_deleted || segment.state < SegmentState::DeleteStarted {
            if !self.reopen(&mut journal)? {
                return Err(TieredError::io("open", &journal.path)(io::ErrorKind::NotFound.into()));
            }
            let live = self.segments.lock().iter().len();
            let is_bloated = journal.lines > 64 + 4 * live && journal.is_in_place();
            if journal.file.get().is_none() || is_bloated {
                match self.rewrite(&mut journal) {
                    // The old file is intact, and its reserve may still have room for the line.
                    Err(error)
                        if journal.file.get().is_some() && Shortage::of(&error).is_some() => {}
                    rewritten => rewritten?,
                }
            }
            let line = encode_entry(segment);
            journal.append(&line).map_err(TieredError::io("write", &journal.path))?;
        }
        let mut segments = self.segments.lock();
        journal.expired_until = journal.expired_until.max(expired_by(segment, &segments));
        segments.apply(segment.clone());
        Ok(())
    }
}

impl Journal {
    fn write(
        path: &Path,
        partition: &PartitionId,
        segments: &SegmentSet,
        expired_until: Offset,
    ) -> Result<Self> {
        let mut text = encode_header(partition, expired_until);
        text.extend(segments.iter().map(|segment| encode_entry(segment)));
        replace_file(&Io::new(), path, text.as_bytes())?;
        let file = Io::new().open(path, true).map_err(TieredError::io("open", path))?;
        let lines = segments.iter().len() + 1;
        Ok(Self { expired_until, ..Self::over(path, file, text.len() as u64, lines) })
    }

    fn over(path: &Path, file: File, bytes: u64, lines: usize) -> Self {
        let (path, file) = (path.into(), Handle::Open(file));
        let (reserved, is_deleted, expired_until) = Default::default();
        let mut journal = Self { path, file, bytes, lines, reserved, is_deleted, expired_until };
        journal.reserve();
        journal
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        let file = self.file.get().ok_or(io::ErrorKind::NotFound)?;
        if file.metadata()?.len() != self.bytes {
            // Removes a torn line, and with it the reserve.
            file.set_len(self.bytes)?;
            self.reserved = 0;
        }
        file.write_all_at(line.as_bytes(), self.bytes)?;
        if let Err(error) = sync_data(file) {
            self.file = Handle::Stale;
            return Err(error);
        }
        self.bytes += line.len() as u64;
        self.lines += 1;
        self.reserve();
        Ok(())
    }

    /// Extends the reserve as far as the disk allows.
    fn reserve(&mut self) {
        let Some(file) = self.file.get() else { return };
        self.reserved = self.reserved.max(self.bytes.next_multiple_of(BLOCK_BYTES));
        // One block at a time: on tmpfs, a failed call releases the unwritten blocks in its range.
        while self.reserved < self.bytes + RESERVE_BYTES
            && allocate(file, self.reserved, BLOCK_BYTES).is_ok_and(|is_allocated| is_allocated)
        {
            self.reserved += BLOCK_BYTES;
        }
    }

    /// Returns false once the directory is renamed. The path may then belong to a new partition.
    fn is_in_place(&self) -> bool {
        let open = self.file.get().and_then(|file| file.metadata().ok());
        open.zip(fs::metadata(&self.path).ok())
            .is_some_and(|(open, named)| open.ino() == named.ino())
    }
}

/// Returns the end of the uploaded segment whose deletion `change` starts, or else 0.
fn expired_by(change: &RemoteSegment, before: &SegmentSet) -> Offset {
    let was_uploaded =
        before.get(change.key.id).is_some_and(|it| it.state == SegmentState::CopyFinished);
    if was_uploaded && change.state == SegmentState::DeleteStarted {
        change.next_offset()
    } else {
        Offset::default()
    }
}

/// Returns `None` if the file does not exist.
fn open_existing(path: &Path, is_writable: bool) -> io::Result<Option<File>> {
    match Io::new().open(path, is_writable) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn read_header(file: &File, path: &Path) -> Result<PartitionId> {
    let (mut reader, mut line) = (BufReader::new(file).take(MAX_MANIFEST_BYTES), Vec::new());
    reader.read_until(b'\n', &mut line).map_err(TieredError::io("read", path))?;
    let partition = decode_header(&line).map(|header| header.partition);
    partition.ok_or_else(|| TieredError::corrupt(path.display(), "invalid line 1"))
}
