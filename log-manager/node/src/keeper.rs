//! The interface for persisting a log's recovery point and log start offset.

use std::fmt;

use alluvium_record_format::Offset;
use alluvium_recovery::FileError;

/// Persists a log's recovery point, and optionally its log start offset, for the next open.
///
/// `LogManager` and [`CheckpointKeeper`](crate::CheckpointKeeper) store them
/// in the log directory's checkpoint files.
///
/// A log calls its keeper before every truncation. It also calls it while opening, if recovery
/// truncated the log below the given recovery point. No append is accepted until that call returns.
///
/// The order matters because a file system can zero the rest of the last block before the new file
/// length is durable. A power failure in between leaves the old length, with zeros below the old
/// recovery point. Recovery finds them only if the recovery point was lowered first.
///
/// An error for which the `ShortagePolicy` allows a retry fails the
/// operation without taking the log directory offline.
pub trait OffsetKeeper: fmt::Debug + Send + Sync {
    /// Durably lowers the stored recovery point to `offset`, if it is higher.
    ///
    /// Called while the log is opening, or with flushes blocked and the writer lock not held. The
    /// stored value may be raised again only to a later result of
    /// `Log::recovery_point`.
    ///
    /// # Errors
    ///
    /// An error takes the log directory offline and aborts the truncation or open.
    fn lower(&self, offset: Offset) -> Result<(), FileError>;

    /// Durably stores `offset` as the log start offset, to be passed to
    /// `LogOptions::log_start_offset` at the next open.
    /// Returns `false` if nothing was stored, which is the default.
    ///
    /// Retention calls this before deleting many segments. Segments below a durable log start
    /// offset may safely reappear after a power failure, so one directory fsync covers them all.
    /// Otherwise retention fsyncs after each deletion. The stored offset may be discarded only once
    /// `Log::segments` starts there. A managed log also calls this when its caller deletes records.
    ///
    /// Called without the writer lock. A call may overlap `Log::close` or
    /// `Hosting::abandon`. It can come after they return only if the log
    /// directory has failed.
    ///
    /// # Errors
    ///
    /// An error takes the log directory offline, and no segment is deleted.
    fn keep_log_start(&self, offset: Offset) -> Result<bool, FileError> {
        let _ = offset;
        Ok(false)
    }

    /// Durably stores a log start offset that the caller raised, or that a full truncation set.
    ///
    /// Called in the same context as [`lower`](Self::lower), and only if
    /// [`stored_log_start`](Self::stored_log_start) returned an offset.
    ///
    /// # Errors
    ///
    /// A [`Shortage`](alluvium_platform::Shortage) is retried. Any other error takes the log
    /// directory offline.
    fn save_log_start(&self, offset: Offset) -> Result<(), FileError> {
        let _ = offset;
        Ok(())
    }

    /// Durably stores the high watermark of a managed log. The default does nothing.
    ///
    /// Called by `Log::checkpoint`, in the same context as [`lower`](Self::lower).
    ///
    /// # Errors
    ///
    /// A [`Shortage`](alluvium_platform::Shortage) is returned to the caller. Any other error takes
    /// the log directory offline.
    fn save_high_watermark(&self, offset: Offset) -> Result<(), FileError> {
        let _ = offset;
        Ok(())
    }

    /// Prepares for a resume point at `offset`, below which the log is flushed. A keeper that takes
    /// a missing recovery point as a request for a full scan stores one. The default does nothing.
    ///
    /// Called without the writer lock, and never concurrently with a truncation.
    ///
    /// # Errors
    ///
    /// An error only postpones the resume point.
    fn allow_resume(&self, offset: Offset) -> Result<(), FileError> {
        let _ = offset;
        Ok(())
    }

    /// Returns the stored log start offset while the log is opening, or 0 if there is no entry.
    ///
    /// Defaults to `None`, for a keeper whose owner saves and restores the offset itself.
    ///
    /// With `is_new`, the partition directory did not exist, so stored offsets describe an earlier
    /// log and must be discarded.
    ///
    /// # Errors
    ///
    /// An error aborts the open.
    fn stored_log_start(&self, is_new: bool) -> Result<Option<Offset>, FileError> {
        let _ = is_new;
        Ok(None)
    }

    /// Durably lowers the stored log start offset to `offset`, if it is higher, before a truncation
    /// moves the log start back.
    ///
    /// A keeper that stores the log start offset must implement this. Opening a log with a start
    /// offset past its end deletes the whole log, including records appended after the truncation.
    ///
    /// Called in the same context as [`lower`](Self::lower). Until the truncation completes,
    /// `Log::log_start_offset` returns the old value, which must
    /// not be stored again.
    ///
    /// # Errors
    ///
    /// An error takes the log directory offline and aborts the truncation.
    fn lower_log_start(&self, offset: Offset) -> Result<(), FileError> {
        let _ = offset;
        Ok(())
    }
}
