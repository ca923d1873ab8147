//! Indexes that stay in memory because they cannot be written yet.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_platform::Shortage;
use alluvium_sparse_index::{AbortedTxn, BuiltIndexes, TransactionIndexFile};

use super::Segment;
use crate::error::{IoOp, SegmentError};
use crate::names::{FileKind, Suffix};

impl Segment {
    /// Serves `txns` as the transaction index until a flush can write them.
    ///
    /// Recovery calls this on a full disk. [`flush`](Self::flush) fails until the write succeeds,
    /// which keeps the recovery point from passing the segment.
    pub fn defer_aborted(&self, txns: Vec<AbortedTxn>) {
        let mut gate = self.transaction_index.hold();
        let path = self.path(FileKind::TransactionIndex);
        self.transaction_index.pin();
        let index = self.as_writer(TransactionIndexFile::unwritten(&path, self.base, txns));
        self.transaction_index.put_held(&mut gate, index);
        self.has_no_aborts.store(false, Ordering::Release);
        self.has_deferred_aborts.store(true, Ordering::Release);
    }

    /// Writes the transaction index, if [`defer_aborted`](Self::defer_aborted) has left it pending.
    pub(super) fn write_deferred_aborts(&self) -> Result<(), SegmentError> {
        if !self.has_deferred_aborts.load(Ordering::Acquire) {
            return Ok(());
        }
        self.check_alive()?;
        // Held so that the file is not renamed during the write.
        let gate = self.transaction_index.hold();
        if let Some(index) = gate.upgrade() {
            index.set_path(self.path(FileKind::TransactionIndex));
            let written = index.rewrite();
            self.dir.names_changed();
            written.map_err(SegmentError::index)?;
        }
        drop(gate);
        self.transaction_index.mark_unsynced();
        self.has_deferred_aborts.store(false, Ordering::Release);
        self.transaction_index.unpin(self.dir.pool());
        Ok(())
    }

    /// Finishes an attempt to write rebuilt indexes. After a shortage, they stay in memory.
    ///
    /// A shortage deletes both files. A partial time index would understate the largest timestamp,
    /// whereas a missing index is rebuilt. The caller holds `maintenance`.
    pub(super) fn defer_unless_written(
        &self,
        built: &BuiltIndexes,
        written: Result<(), SegmentError>,
    ) -> Result<(), SegmentError> {
        let Err(error) = written else {
            self.switch_indexes(None);
            return Ok(());
        };
        if Shortage::of(&error).is_none() || self.suffix() != Suffix::None {
            return Err(error);
        }
        self.switch_indexes(Some(Arc::new(built.clone())));
        self.delete_index_files()
    }

    fn delete_index_files(&self) -> Result<(), SegmentError> {
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            let dir = self.dir.pin();
            let path = dir.join(self.name(kind).to_string());
            match self.dir.io().remove(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(SegmentError::file(IoOp::Remove, &path, error));
                }
                _ => self.dir.names_changed(),
            }
        }
        Ok(())
    }

    /// Returns whether the offset and time indexes exist only in memory.
    pub(crate) fn has_deferred_indexes(&self) -> bool {
        self.deferred_indexes.load().is_some()
    }

    /// Writes the deferred offset and time indexes. Only the segment's writer may call this.
    pub(crate) fn write_deferred_indexes(&self) -> Result<(), SegmentError> {
        let _maintenance = self.maintenance.lock();
        let Some(built) = self.deferred_indexes.load_full() else { return Ok(()) };
        if let Err(error) = self.recreate_indexes(&built) {
            return self.delete_index_files().and(Err(error));
        }
        self.switch_indexes(None);
        Ok(())
    }

    /// Makes lookups use `deferred`, or the files if it is `None`.
    fn switch_indexes(&self, deferred: Option<Arc<BuiltIndexes>>) {
        let is_deferred = deferred.is_some();
        if self.deferred_indexes.swap(deferred).is_some() || is_deferred {
            self.offset_index.drop_if(|_| true);
            self.time_index.drop_if(|_| true);
        }
    }
}
