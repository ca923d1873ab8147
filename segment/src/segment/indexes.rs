//! Lazy access to a segment's indexes, and validation of their entries against the log.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::{Offset, Position, Timestamp};
use alluvium_sparse_index::{
    AbortedTxn, CollectedTxns, IndexError, OffsetEntry, OffsetIndex, OffsetIndexFile,
    OffsetNeighbours, TimeEntry, TimeIndex, TimeIndexFile, TransactionIndex, TransactionIndexFile,
};
use arc_swap::Guard;

use super::Segment;
use crate::error::{IoOp, SegmentError};
use crate::headers::BatchAt;
use crate::names::FileKind;
use crate::verified_entries::VerifiedEntries;
use crate::walk::to_usize;

/// An open index. Entries are hints that reads check against the log.
#[derive(Debug)]
pub(crate) enum Hints<I> {
    /// A writable memory mapping.
    Mapped(I),
    /// A read-only in-memory copy of a small sealed index.
    Sealed(I),
    /// An in-memory copy from a directory that was opened read-only.
    Foreign { base: Offset, bytes: Vec<u8> },
}

pub(crate) type TimeHints = Hints<TimeIndexFile>;

/// The offset index and the set of its entries that reads have verified.
#[derive(Debug)]
pub(crate) struct OffsetHints {
    index: Hints<OffsetIndexFile>,
    verified: VerifiedEntries,
}

impl<I> Hints<I> {
    /// Returns the index if it is writable.
    pub(crate) const fn mapped(&self) -> Option<&I> {
        match self {
            Self::Mapped(index) => Some(index),
            Self::Sealed(_) | Self::Foreign { .. } => None,
        }
    }

    /// Returns the index if its directory is locked by this process.
    pub(crate) const fn owned(&self) -> Option<&I> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => Some(index),
            Self::Foreign { .. } => None,
        }
    }

    const fn is_sealed_copy(&self) -> bool {
        matches!(self, Self::Sealed(_))
    }
}

impl OffsetHints {
    fn of(index: Hints<OffsetIndexFile>) -> Self {
        Self { index, verified: VerifiedEntries::default() }
    }

    /// Returns the index if it is writable.
    pub(crate) const fn mapped(&self) -> Option<&OffsetIndexFile> {
        self.index.mapped()
    }

    /// Returns the index if its directory is locked by this process.
    pub(crate) const fn owned(&self) -> Option<&OffsetIndexFile> {
        self.index.owned()
    }

    const fn is_sealed_copy(&self) -> bool {
        self.index.is_sealed_copy()
    }

    /// Returns the entries around `target`.
    pub(crate) fn lookup_near(&self, target: Offset) -> OffsetNeighbours {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.lookup_near(target),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).lookup_near(target),
        }
    }

    /// Returns whether a read verified the entry in `slot` during this generation.
    pub(crate) fn is_verified(&self, slot: usize, generation: u32) -> bool {
        self.verified.contains(slot, generation)
    }

    /// Marks the entry in `slot` as verified, unless another process may be writing the segment.
    pub(crate) fn mark_verified(&self, slot: usize, generation: u32) {
        if let Some(index) = self.owned() {
            self.verified.insert(slot, generation, index.len().max(index.max_entries()));
        }
    }

    pub(crate) fn last_entry(&self) -> Option<OffsetEntry> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.last_entry(),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).last_entry(),
        }
    }

    pub(crate) fn upper_bound_offset(&self, position: Position, size_bytes: u32) -> Option<Offset> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => {
                index.upper_bound_offset(position, size_bytes)
            }
            Hints::Foreign { base, bytes } => {
                OffsetIndex::new(*base, bytes).upper_bound_offset(position, size_bytes)
            }
        }
    }

    pub(crate) fn entry(&self, slot: usize) -> Option<OffsetEntry> {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.entry(slot),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).entry(slot),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.index {
            Hints::Mapped(index) | Hints::Sealed(index) => index.len(),
            Hints::Foreign { base, bytes } => OffsetIndex::new(*base, bytes).len(),
        }
    }
}

impl TimeHints {
    pub(crate) fn lookup(&self, target: Timestamp) -> Option<TimeEntry> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.lookup(target),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).lookup(target),
        }
    }

    pub(crate) fn last_entry(&self) -> Option<TimeEntry> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.last_entry(),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).last_entry(),
        }
    }

    pub(crate) fn entry(&self, slot: usize) -> Option<TimeEntry> {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.entry(slot),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).entry(slot),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Mapped(index) | Self::Sealed(index) => index.len(),
            Self::Foreign { base, bytes } => TimeIndex::new(*base, bytes).len(),
        }
    }
}

/// Values of `Segment::index_style`, which records how the index entries were written.
mod style {
    /// Not determined yet.
    pub(super) const UNKNOWN: u8 = 0;
    /// One entry per append call, as old brokers wrote them: the first position and the last
    /// offset. Every entry has been checked against the log.
    pub(super) const PER_APPEND: u8 = 1;
}

impl Segment {
    /// Returns an upper bound on the offsets in the `size_bytes` starting at `position`.
    ///
    /// The bound is the offset of the first index entry past the range, or `None` if there is no
    /// such entry. Fetches use it to limit the list of aborted transactions.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the index cannot be opened.
    pub fn upper_bound_offset(
        &self,
        position: Position,
        size_bytes: u32,
    ) -> Result<Option<Offset>, SegmentError> {
        let hints = self.offset_hints()?;
        Ok(hints.as_ref().and_then(|hints| hints.upper_bound_offset(position, size_bytes)))
    }

    /// Returns the last offset index entry at or below `target`, if any.
    ///
    /// The entry is not checked against the log. Once the index is open, this is a binary search
    /// with no I/O other than page faults.
    ///
    /// Source: `OffsetIndex.lookup` in Kafka; `docs/format/offset-index.md#lookup`.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the index cannot be opened.
    pub fn index_entry(&self, target: Offset) -> Result<Option<OffsetEntry>, SegmentError> {
        let hints = self.offset_hints()?;
        Ok(hints.as_ref().and_then(|hints| hints.lookup_near(target).floor))
    }

    /// Collects the transactions aborted in this segment that overlap `fetch_offset..upper_bound`.
    ///
    /// If the result is incomplete, continue with the next segment.
    ///
    /// Source: `LogSegment.collectAbortedTxns` in Kafka.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the transaction index is corrupt or unreadable.
    pub fn collect_aborted(
        &self,
        fetch_offset: Offset,
        upper_bound: Offset,
    ) -> Result<CollectedTxns, SegmentError> {
        let index = self.transactions()?;
        Ok(index.as_ref().map(|index| index.collect(fetch_offset, upper_bound)).unwrap_or_default())
    }

    /// Returns all transactions whose abort marker is in this segment.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the transaction index is corrupt or unreadable.
    pub fn aborted(&self) -> Result<Vec<AbortedTxn>, SegmentError> {
        let index = self.transactions()?;
        Ok(index.as_ref().map(|index| index.entries()).unwrap_or_default())
    }

    /// Appends an aborted transaction to the transaction index, creating the file if needed.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the entry is out of order or cannot be written, or `ReadOnly`.
    pub fn append_aborted(&self, txn: AbortedTxn) -> Result<(), SegmentError> {
        self.dir.lock()?;
        let _maintenance = self.maintenance.lock();
        let guard = self.transactions()?;
        let Some(index) = guard.as_ref() else { return Ok(()) };
        let is_first = index.is_empty();
        let path = self.path(FileKind::TransactionIndex);
        let position = u64::try_from(index.len() * TransactionIndex::ENTRY_LEN).unwrap_or(u64::MAX);
        self.dir
            .io()
            .announce_write(&path, position)
            .map_err(|source| SegmentError::file(IoOp::Write, &path, source))?;
        index.set_path(path);
        self.transaction_index.mark_unsynced();
        let appended = index.append(txn).map_err(SegmentError::index);
        if is_first {
            self.dir.names_changed();
        }
        appended
    }

    /// Empties the transaction index so that recovery can rebuild it.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the file cannot be truncated, or `ReadOnly`.
    pub fn reset_aborted(&self) -> Result<(), SegmentError> {
        self.dir.lock()?;
        let _maintenance = self.maintenance.lock();
        let mut gate = self.transaction_index.hold();
        let path = self.path(FileKind::TransactionIndex);
        let index = TransactionIndexFile::open_reset(&path, self.base);
        let index = index.map_err(SegmentError::index)?;
        self.transaction_index.put_held(&mut gate, index);
        self.transaction_index.mark_unsynced();
        Ok(())
    }

    /// Drops the aborted transactions whose marker is at `offset` or above.
    pub(crate) fn truncate_aborted(&self, offset: Offset) -> Result<(), SegmentError> {
        let _maintenance = self.maintenance.lock();
        let guard = self.transactions()?;
        let Some(index) = guard.as_ref().filter(|index| !index.is_empty()) else { return Ok(()) };
        index.set_path(self.path(FileKind::TransactionIndex));
        self.transaction_index.mark_unsynced();
        index.truncate_to(offset).map_err(SegmentError::index)
    }

    /// Opens the offset and time indexes and prevents the pool from evicting them.
    pub(crate) fn pin_indexes(&self) -> Result<(Arc<OffsetHints>, Arc<TimeHints>), SegmentError> {
        let gone = || SegmentError::Gone { path: self.path(FileKind::OffsetIndex) };
        let offset = Guard::into_inner(self.offset_hints()?).ok_or_else(gone)?;
        let time = Guard::into_inner(self.time_hints()?).ok_or_else(gone)?;
        self.offset_index.pin();
        self.time_index.pin();
        Ok((offset, time))
    }

    /// Allows the pool to evict the indexes again.
    pub(crate) fn unpin_indexes(&self) {
        self.offset_index.unpin(self.dir.pool());
        self.time_index.unpin(self.dir.pool());
    }

    /// Drops the read-only in-memory copies of the indexes.
    pub(crate) fn drop_index_copies(&self) {
        self.offset_index.drop_if(OffsetHints::is_sealed_copy);
        self.time_index.drop_if(Hints::is_sealed_copy);
    }

    pub(crate) fn mark_transactions_unsynced(&self) {
        self.transaction_index.mark_unsynced();
    }

    pub(crate) fn mark_indexes_unsynced(&self) {
        self.offset_index.mark_unsynced();
        self.time_index.mark_unsynced();
    }

    pub(crate) fn transactions(
        &self,
    ) -> Result<Guard<Option<Arc<TransactionIndexFile>>>, SegmentError> {
        self.transaction_index.get(self.dir.pool(), || {
            self.check_alive()?;
            let dir = self.dir.pin();
            let path = dir.join(self.name(FileKind::TransactionIndex).to_string());
            TransactionIndexFile::open(&path, self.base).map_err(SegmentError::index)
        })
    }

    /// Returns the offset index, rebuilding it if it is missing or corrupt.
    pub(crate) fn offset_hints(&self) -> Result<Guard<Option<Arc<OffsetHints>>>, SegmentError> {
        let open = || self.open_offset_index();
        match self.offset_index.get(self.dir.pool(), open) {
            Err(error) if error.is_lost_index() => {
                self.rebuild_lost_indexes()?;
                self.offset_index.get(self.dir.pool(), open)
            }
            other => other,
        }
    }

    /// Returns the time index, rebuilding it if it is missing or corrupt.
    pub(crate) fn time_hints(&self) -> Result<Guard<Option<Arc<TimeHints>>>, SegmentError> {
        let open = || self.open_time_index();
        match self.time_index.get(self.dir.pool(), open) {
            Err(error) if error.is_lost_index() => {
                self.rebuild_lost_indexes()?;
                self.time_index.get(self.dir.pool(), open)
            }
            other => other,
        }
    }

    fn rebuild_lost_indexes(&self) -> Result<(), SegmentError> {
        // Block renames while checking that the log file exists.
        let held = self.log.hold();
        let log = self.path(FileKind::Log);
        if !log.exists() {
            return Err(SegmentError::Gone { path: log });
        }
        drop(held);
        alluvium_platform::blocking::run(|| self.rebuild_indexes()).map(drop)
    }

    pub(super) fn open_offset_index(&self) -> Result<OffsetHints, SegmentError> {
        self.check_alive()?;
        let dir = self.dir.pin();
        let path = dir.join(self.name(FileKind::OffsetIndex).to_string());
        if let Some(permit) = self.dir.permit() {
            if !self.is_active() && is_small(&path) {
                let index = OffsetIndexFile::open_sealed(&path, self.base, permit);
                return index
                    .map(|index| OffsetHints::of(Hints::Sealed(index)))
                    .map_err(SegmentError::index);
            }
            let max_bytes = self.config().max_index_bytes;
            let opened = OffsetIndexFile::open(&path, self.base, max_bytes, permit);
            let index = self
                .or_create(opened, || OffsetIndexFile::create(&path, self.base, max_bytes, permit));
            return index
                .map(|index| OffsetHints::of(Hints::Mapped(index)))
                .map_err(SegmentError::index);
        }
        let mut bytes = self.copy_index(&path, OffsetIndex::ENTRY_LEN)?;
        let kept = OffsetIndex::new(self.base, &bytes).without_padding().len();
        bytes.truncate(kept * OffsetIndex::ENTRY_LEN);
        Ok(OffsetHints::of(Hints::Foreign { base: self.base, bytes }))
    }

    fn open_time_index(&self) -> Result<TimeHints, SegmentError> {
        self.check_alive()?;
        let dir = self.dir.pin();
        let path = dir.join(self.name(FileKind::TimeIndex).to_string());
        if let Some(permit) = self.dir.permit() {
            if !self.is_active() && is_small(&path) {
                let index = TimeIndexFile::open_sealed(&path, self.base, permit);
                return index.map(Hints::Sealed).map_err(SegmentError::index);
            }
            let max_bytes = self.config().max_index_bytes;
            let opened = TimeIndexFile::open(&path, self.base, max_bytes, permit);
            let index = self
                .or_create(opened, || TimeIndexFile::create(&path, self.base, max_bytes, permit));
            return index.map(Hints::Mapped).map_err(SegmentError::index);
        }
        let mut bytes = self.copy_index(&path, TimeIndex::ENTRY_LEN)?;
        let kept = TimeIndex::new(self.base, &bytes).without_padding().len();
        bytes.truncate(kept * TimeIndex::ENTRY_LEN);
        Ok(Hints::Foreign { base: self.base, bytes })
    }

    /// Creates the index if it is missing and the segment is active.
    fn or_create<T>(
        &self,
        opened: Result<T, IndexError>,
        create: impl FnOnce() -> Result<T, IndexError>,
    ) -> Result<T, IndexError> {
        match opened {
            Err(IndexError::Io { source, .. })
                if self.is_active() && source.kind() == io::ErrorKind::NotFound =>
            {
                let created = create();
                self.index_created.store(true, Ordering::Release);
                self.dir.names_changed();
                created
            }
            other => other,
        }
    }

    /// Reads an index from a read-only directory. A missing file reads as empty.
    ///
    /// The allocation is bounded by the number of entries that the log file could need.
    fn copy_index(&self, path: &Path, entry_len: usize) -> Result<Vec<u8>, SegmentError> {
        let io = self.dir.io();
        let file = match io.open(path, false) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(SegmentError::file(IoOp::Open, path, error)),
        };
        let stat = file.metadata().map_err(|e| SegmentError::file(IoOp::Stat, path, e))?;
        let entries = to_usize(self.size_bytes()) / MIN_ENTRY_BYTES + 1;
        let len = usize::try_from(stat.len()).unwrap_or(usize::MAX).min(entries * entry_len);
        let mut bytes = vec![0; len];
        let count = io
            .read_full(&file, &|| path.into(), &mut bytes, 0)
            .map_err(|e| SegmentError::file(IoOp::Read, path, e))?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Returns whether `entry` is consistent with `batch`, the batch at its position.
    pub(crate) fn fits(&self, entry: OffsetEntry, batch: &BatchAt) -> Result<bool, SegmentError> {
        if batch.base_offset > entry.offset {
            return Ok(false);
        }
        if entry.offset <= batch.last_offset {
            return Ok(true);
        }
        // Either the entry is wrong, or an old broker wrote it for a whole append call. In that
        // case its position is the call's first batch and its offset is the call's last.
        if self.index_style.load(Ordering::Acquire) == style::UNKNOWN
            && self.every_entry_ends_a_batch()?
        {
            self.index_style.store(style::PER_APPEND, Ordering::Release);
        }
        Ok(self.index_style.load(Ordering::Acquire) == style::PER_APPEND)
    }
}

/// Returns whether an index is small enough to read into memory instead of mapping it.
fn is_small(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.len() <= SMALL_INDEX_BYTES)
}

/// The largest sealed index that sparse-index reads into memory: one page.
const SMALL_INDEX_BYTES: u64 = 4096;

/// The size of the smallest log entry, a message with magic 0.
const MIN_ENTRY_BYTES: usize = 26;
