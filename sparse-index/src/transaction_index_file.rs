//! The file-backed transaction index. Format: `docs/format/transaction-index.md`.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use alluvium_platform::reclaim::retry_at;
use alluvium_platform::sync::sync_all;
use alluvium_record_format::Offset;
use zerocopy::IntoBytes;

use crate::claim::check_unclaimed;
use crate::entry::{StoredTxn, TXN_ENTRY_LEN};
use crate::index_file::{LockedFile, checked_len, open_to_read};
use crate::{
    AbortedList, AbortedTxn, CollectedTxns, IndexError, MapPermit, MappedFiles, Refusal,
    TransactionIndex,
};

/// A segment's `.txnindex` file: the transactions whose ABORT marker is in the segment.
///
/// The first append creates the file, so most segments have none. Entries are cached in memory at
/// 34 bytes each, and no file descriptor stays open. Writers are serialized. Readers wait only for
/// updates to the cache, never for disk I/O.
///
/// Unless the index is [exclusive](Self::exclusive), a change fails with [`Refusal::Locked`] while
/// the file's log is open. An append or truncation fails with [`Refusal::Outdated`] if the file no
/// longer ends with this index's last entry.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Offset, ProducerId};
/// use alluvium_sparse_index::{AbortedTxn, TransactionIndexFile};
///
/// let dir = tempfile::tempdir()?;
/// let path = dir.path().join("00000000000000000000.txnindex");
/// let index = TransactionIndexFile::open(&path, Offset::new(0))?;
///
/// let [first, marker, stable] = [100, 200, 201].map(Offset::new);
/// let txn = AbortedTxn::new(ProducerId::new(7), first, marker, stable);
/// index.append(txn)?;
/// assert_eq!(index.collect(Offset::new(150), Offset::new(160)).txns, [txn]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "TransactionIndex")]
pub struct TransactionIndexFile {
    base: Offset,
    /// Also the writer lock. A writer updates the file first, then `txns`.
    path: Mutex<PathBuf>,
    txns: RwLock<AbortedList>,
    is_exclusive: bool,
    /// Whether the file is expected to hold `txns`.
    is_written: AtomicBool,
}

impl TransactionIndexFile {
    /// Opens the index at `path`. A missing file is an empty index.
    ///
    /// A partial trailing entry is ignored, and the next append overwrites it.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Corrupt`] if an entry has an unknown version or ends below `base`. Use
    /// [`reset`](Self::reset) on an [`unwritten`](Self::unwritten) index, and rebuild it from the
    /// log. Also fails on an I/O error.
    pub fn open(path: &Path, base: Offset) -> Result<Self, IndexError> {
        let bytes = read_if_exists(path)?;
        let index = TransactionIndex::new(base, &bytes);
        index.sanity_check().map_err(|source| IndexError::corrupt(path, source))?;
        let txns = index.iter().collect::<Result<_, _>>();
        let txns = txns.map_err(|source| IndexError::corrupt(path, source))?;
        Ok(Self { is_written: true.into(), ..Self::unwritten(path, base, txns) })
    }

    /// Creates an index that holds `txns` without touching `path`, for use on a full disk.
    ///
    /// Call [`rewrite`](Self::rewrite) before relying on the file.
    #[must_use]
    pub fn unwritten(path: &Path, base: Offset, txns: Vec<AbortedTxn>) -> Self {
        let path = Mutex::new(path.to_path_buf());
        let txns = RwLock::new(txns.into_iter().collect());
        Self { base, path, txns, is_exclusive: false, is_written: false.into() }
    }

    /// Declares this index the file's only writer, which skips the checks for another one.
    #[must_use]
    pub const fn exclusive(mut self, _permit: &MapPermit) -> Self {
        self.is_exclusive = true;
        self
    }

    /// Overwrites the file with the entries in memory, creating it if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written. It may then be incomplete.
    pub fn rewrite(&self) -> Result<(), IndexError> {
        let path = self.lock();
        let _only_writer = self.lock_file(&path)?;
        let stored = self.stored();
        let io = |source| IndexError::io("write", &path, 0, source);
        let file = crate::ownership::open_or_create(&path).map_err(io)?;
        retry_at(&path, || file.write_all_at(stored.as_bytes(), 0)).map_err(io)?;
        MappedFiles::set_len(&file, byte_of(stored.len())).map_err(io)?;
        self.is_written.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Appends an aborted transaction, creating the file if necessary.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::OutOfOrder`] if the last offset does not increase, and with
    /// [`Refusal::OffsetOverflow`] if it is below the base offset. After an I/O error
    /// the file may end with a partial entry, which the next append overwrites.
    pub fn append(&self, txn: AbortedTxn) -> Result<(), IndexError> {
        let path = self.lock();
        if txn.last_offset < self.base {
            let refusal = Refusal::OffsetOverflow { base: self.base, offset: txn.last_offset };
            return Err(IndexError::refused(&path, refusal));
        }
        if let Some(last) = self.last_entry().filter(|last| txn.last_offset <= last.last_offset) {
            let refusal = Refusal::OutOfOrder { last: last.last_offset, found: txn.last_offset };
            return Err(IndexError::refused(&path, refusal));
        }
        let at = byte_of(self.len());
        let io = |source| IndexError::io("write", &path, at, source);
        let locked = self.lock_current(&path)?;
        let file = crate::ownership::open_or_create(&path).map_err(io)?;
        // A new file can be locked only now.
        let _only_writer =
            if locked.is_none() && at == 0 { self.lock_current(&path)? } else { locked };
        if file.metadata().map_err(io)?.len() < at {
            // The file was deleted or truncated externally. Restore the entries from memory.
            let stored = self.stored();
            retry_at(&path, || file.write_all_at(stored.as_bytes(), 0)).map_err(io)?;
        }
        retry_at(&path, || file.write_all_at(StoredTxn::from(txn).as_bytes(), at)).map_err(io)?;
        self.write().push(txn);
        Ok(())
    }

    /// Truncates the index at the first transaction that ends at or after `offset`.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be truncated. The entries are then unchanged.
    pub fn truncate_to(&self, offset: Offset) -> Result<(), IndexError> {
        let path = self.lock();
        let _only_writer = self.lock_current(&path)?;
        let kept = self.read().as_slice().iter().position(|txn| txn.last_offset >= offset);
        let Some(kept) = kept else { return Ok(()) };
        truncate_file(&path, byte_of(kept))?;
        self.write().truncate(kept);
        Ok(())
    }

    /// Removes all entries and empties the file if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be truncated. The entries are then unchanged.
    pub fn reset(&self) -> Result<(), IndexError> {
        let path = self.lock();
        let _only_writer = self.lock_file(&path)?;
        truncate_file(&path, 0)?;
        self.is_written.store(true, Ordering::Relaxed);
        self.write().truncate(0);
        Ok(())
    }

    /// Syncs the file to disk if it exists. Appends and reads continue concurrently.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened or synced.
    pub fn flush(&self) -> Result<(), IndexError> {
        let path = self.lock().clone();
        let Some(file) = open_if_exists(&path)? else { return Ok(()) };
        sync_all(&file).map_err(|source| IndexError::io("flush", &path, 0, source))
    }

    /// Updates the path after the file or its directory has been renamed.
    pub fn set_path(&self, path: PathBuf) {
        *self.lock() = path;
    }

    /// Collects the aborted transactions that overlap `fetch_offset..upper_bound`.
    ///
    /// Returns the same as [`TransactionIndex::collect`], in logarithmic time for each transaction
    /// that it finds.
    #[must_use]
    pub fn collect(&self, fetch_offset: Offset, upper_bound: Offset) -> CollectedTxns {
        self.read().collect(fetch_offset, upper_bound)
    }

    /// Returns a copy of all entries.
    #[must_use]
    pub fn entries(&self) -> Vec<AbortedTxn> {
        self.read().as_slice().to_vec()
    }

    /// Returns the last entry.
    #[must_use]
    pub fn last_entry(&self) -> Option<AbortedTxn> {
        self.read().as_slice().last().copied()
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.read().as_slice().len()
    }

    /// Returns whether the index has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.read().as_slice().is_empty()
    }

    fn stored(&self) -> Vec<StoredTxn> {
        self.read().as_slice().iter().copied().map(StoredTxn::from).collect()
    }

    /// Locks the file, and checks that it still ends with this index's last entry.
    fn lock_current(&self, path: &Path) -> Result<Option<LockedFile>, IndexError> {
        let Some(locked) = self.lock_file(path)? else { return Ok(None) };
        let (count, mut stored) = (self.len(), [0; TXN_ENTRY_LEN]);
        let len = checked_len(path, locked.file(), TXN_ENTRY_LEN)?;
        let mut is_current = (byte_of(count)..byte_of(count.saturating_add(1))).contains(&len);
        if let Some(last) = self.last_entry().filter(|_| is_current) {
            let at = byte_of(count.saturating_sub(1));
            let read = locked.file().read_exact_at(&mut stored, at);
            read.map_err(|source| IndexError::io("read", path, at, source))?;
            is_current = stored == StoredTxn::from(last).as_bytes();
        }
        if !is_current && self.is_written.load(Ordering::Relaxed) {
            return Err(IndexError::refused(path, Refusal::Outdated));
        }
        Ok(Some(locked))
    }

    /// Excludes other writers for one change. Returns `None` if there is nothing to lock.
    fn lock_file(&self, path: &Path) -> Result<Option<LockedFile>, IndexError> {
        if self.is_exclusive {
            return Ok(None);
        }
        check_unclaimed(path)?;
        open_if_exists(path)?.map(|file| LockedFile::new(path, file)).transpose()
    }

    fn lock(&self) -> MutexGuard<'_, PathBuf> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> RwLockReadGuard<'_, AbortedList> {
        self.txns.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, AbortedList> {
        self.txns.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Truncates the file to `at` bytes if it exists.
fn truncate_file(path: &Path, at: u64) -> Result<(), IndexError> {
    let Some(file) = open_if_exists(path)? else { return Ok(()) };
    MappedFiles::set_len(&file, at).map_err(|source| IndexError::io("resize", path, at, source))
}

fn open_if_exists(path: &Path) -> Result<Option<File>, IndexError> {
    match OpenOptions::new().read(true).write(true).open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IndexError::io("open", path, 0, source)),
    }
}

/// Returns the file position of entry `index`.
fn byte_of(index: usize) -> u64 {
    u64::try_from(index.saturating_mul(TXN_ENTRY_LEN)).unwrap_or(u64::MAX)
}

fn read_if_exists(path: &Path) -> Result<Vec<u8>, IndexError> {
    let file = match open_to_read(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(IndexError::io("open", path, 0, source)),
    };
    let len = checked_len(path, &file, TXN_ENTRY_LEN)?;
    let mut bytes = Vec::new();
    let read = file.take(len).read_to_end(&mut bytes);
    read.map_err(|source| IndexError::io("read", path, 0, source))?;
    Ok(bytes)
}
