//! A segment's transaction index.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::Offset;
use alluvium_sparse_index::{AbortedTxn, CollectedTxns, TransactionIndex, TransactionIndexFile};
use arc_swap::Guard;

use super::Segment;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;

/// The reason why a reader has not opened the transaction index.
enum Unopened {
    Empty,
    Failed(SegmentError),
}

impl Segment {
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
        Ok(index.map(|index| index.collect(fetch_offset, upper_bound)).unwrap_or_default())
    }

    /// Returns all transactions whose abort marker is in this segment.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the transaction index is corrupt or unreadable.
    pub fn aborted(&self) -> Result<Vec<AbortedTxn>, SegmentError> {
        let index = self.transactions()?;
        Ok(index.map(|index| index.entries()).unwrap_or_default())
    }

    /// Returns whether the transaction index is known to be absent or empty. Performs no I/O.
    ///
    /// A new segment has none. For an opened one, the first lookup finds that out, except in a
    /// read-only directory.
    #[must_use]
    pub fn is_known_without_aborts(&self) -> bool {
        self.has_no_aborts.load(Ordering::Acquire)
    }

    /// Appends an aborted transaction to the transaction index, creating the file if needed.
    ///
    /// # Errors
    ///
    /// Returns `Index` if the entry is out of order or cannot be written, or `ReadOnly`.
    pub fn append_aborted(&self, txn: AbortedTxn) -> Result<(), SegmentError> {
        self.dir.lock()?;
        let _maintenance = self.maintenance.lock();
        let guard = self.transaction_index.get(self.dir.pool(), || self.open_transactions())?;
        let Some(index) = guard.as_ref() else { return Ok(()) };
        // While `guard` keeps the index alive, no reader opens the file and finds it empty.
        self.has_no_aborts.store(false, Ordering::Release);
        let is_first = index.is_empty();
        let path = self.path(FileKind::TransactionIndex);
        let position = u64::try_from(index.len() * TransactionIndex::ENTRY_LEN).unwrap_or(u64::MAX);
        self.dir
            .io()
            .announce_write(&path, position)
            .map_err(|source| SegmentError::file(IoOp::Write, &path, source))?;
        index.set_path(path);
        let appended = index.append(txn).map_err(SegmentError::index);
        self.transaction_index.mark_unsynced();
        if is_first {
            self.dir.names_changed();
        }
        appended
    }

    /// Drops the aborted transactions whose marker is at `offset` or above.
    pub(crate) fn truncate_aborted(&self, offset: Offset) -> Result<(), SegmentError> {
        let _maintenance = self.maintenance.lock();
        let Some(index) = self.transactions()?.filter(|index| !index.is_empty()) else {
            return Ok(());
        };
        index.set_path(self.path(FileKind::TransactionIndex));
        let truncated = index.truncate_to(offset).map_err(SegmentError::index);
        self.transaction_index.mark_unsynced();
        truncated
    }

    pub(crate) fn mark_transactions_unsynced(&self) {
        self.transaction_index.mark_unsynced();
    }

    /// Returns the index for a lookup, or `None` if it has no entries.
    ///
    /// Most segments have none. A pool slot for each would evict the indexes that reads need.
    fn transactions(&self) -> Result<Option<Arc<TransactionIndexFile>>, SegmentError> {
        if self.is_known_without_aborts() {
            return Ok(None);
        }
        let opened = self.transaction_index.get(self.dir.pool(), || {
            let index = self.open_transactions().map_err(Unopened::Failed)?;
            // In a read-only directory, another process can create the file later.
            if !index.is_empty() || self.dir.is_read_only() {
                return Ok(index);
            }
            // The slot is locked here, so no writer has the index or can get it.
            self.has_no_aborts.store(true, Ordering::Release);
            Err(Unopened::Empty)
        });
        match opened {
            Ok(index) => Ok(Guard::into_inner(index)),
            Err(Unopened::Empty) => Ok(None),
            Err(Unopened::Failed(error)) => Err(error),
        }
    }

    /// Reads the file. The caller holds the slot, which prevents a rename.
    fn open_transactions(&self) -> Result<TransactionIndexFile, SegmentError> {
        self.check_alive()?;
        let dir = self.dir.pin();
        let path = dir.join(self.name(FileKind::TransactionIndex).to_string());
        let index = TransactionIndexFile::open(&path, self.base);
        Ok(self.as_writer(index.map_err(SegmentError::index)?))
    }

    /// Gives `index` the right to write in the claimed directory.
    pub(super) fn as_writer(&self, index: TransactionIndexFile) -> TransactionIndexFile {
        match self.dir.permit() {
            Some(permit) => index.exclusive(permit),
            None => index,
        }
    }
}
