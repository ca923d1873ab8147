//! The log handle: appends, syncs and offsets.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use alluvium_log_manager::Log as RawLog;
use alluvium_record_format::{BatchSettings, Offset};

use crate::log::OpenLog;
use crate::log::append::Condition;
use crate::services::engine::Engine;
use crate::values::encode::encode;
#[cfg(doc)]
use crate::values::error::Error;
use crate::values::error::Result;
use crate::values::record::Record;

/// An ordered, append-only sequence of records.
///
/// Clones are cheap and share the log. Any number of threads can append and read concurrently.
///
/// # Examples
///
/// ```
/// use alluvium_store::{Record, Store};
///
/// let dir = tempfile::tempdir()?;
/// let orders = Store::open(&dir)?.log("orders")?;
/// let offset = orders.append([Record::new("order-1", "placed")])?;
/// assert_eq!(orders.get(offset)?.unwrap().value_str(), Some("placed"));
/// # Ok::<(), alluvium_store::Error>(())
/// ```
#[derive(Clone)]
#[doc(alias = "topic", alias = "partition")]
pub struct Log {
    pub(crate) open: Arc<OpenLog>,
    /// A copy of `open.raw`, because a `const fn` cannot look through an `Arc`.
    raw: RawLog,
    pub(crate) engine: Arc<Engine>,
}

impl Log {
    pub(super) fn new(open: Arc<OpenLog>, engine: Arc<Engine>) -> Self {
        Self { raw: open.raw.clone(), open, engine }
    }

    /// Appends `records` as one atomic batch, and returns the offset of the first.
    ///
    /// The records get consecutive offsets. By default the call blocks until they are on disk; see
    /// [`Durability`](crate::Durability). Without records, it returns the end offset.
    ///
    /// # Errors
    ///
    /// Returns `InvalidInput` and writes nothing if the batch is too large, a timestamp is out of
    /// range, or a record for a compacted log has no key. A [shortage](Error::shortage) also writes
    /// nothing. If the store [must be reopened](Error::must_reopen), the batch is either complete
    /// or absent. A log at its [size cap](crate::Config::max_bytes) waits, or returns `Full`.
    pub fn append<'a>(&self, records: impl IntoIterator<Item = Record<'a>>) -> Result<u64> {
        self.append_if(Condition::Anywhere, records)
    }

    /// Appends like [`append`](Self::append), but only if the log ends at `offset`.
    ///
    /// Of concurrent calls with the same `offset`, one succeeds. The check does not wait for a
    /// sync, so conditional appends share syncs like any others.
    ///
    /// # Errors
    ///
    /// Returns `Conflict` and writes nothing if the [end offset](Self::end_offset) differs; see
    /// [`Error::actual_offset`]. Otherwise fails like `append`.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let cart = Store::open(&dir)?.log("cart-7")?;
    /// cart.append_at(0, [Record::unkeyed("created")])?;
    /// let conflict = cart.append_at(0, [Record::unkeyed("created")]).unwrap_err();
    /// assert_eq!(conflict.actual_offset(), Some(1));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "append_if", alias = "expected_version", alias = "compare_and_append")]
    pub fn append_at<'a>(
        &self,
        offset: u64,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<u64> {
        self.append_if(Condition::At(offset), records)
    }

    #[inline]
    pub(crate) fn append_if<'a>(
        &self,
        condition: Condition<'_>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<u64> {
        let write = |batch: &mut [u8], _| self.open.append(batch, condition, true);
        let offsets = encode(
            &self.open.raw.config(),
            self.open.raw.now(),
            BatchSettings::new(Offset::new(0)),
            records,
            write,
        )?;
        self.open.publish(offsets.end)?;
        self.open.enforce_size();
        Ok(offsets.start)
    }

    /// Blocks until all appended records are on disk.
    ///
    /// # Errors
    ///
    /// Returns `Storage` if the sync fails. The store must then be reopened, unless the cause is a
    /// [shortage](Error::shortage).
    #[doc(alias = "flush", alias = "fsync")]
    pub fn sync(&self) -> Result<()> {
        self.open.sync()
    }

    /// Returns the name of the log.
    #[must_use]
    pub fn name(&self) -> &str {
        self.open.name()
    }

    /// Returns the first offset that retention or a trim has not deleted.
    #[must_use]
    pub fn start_offset(&self) -> u64 {
        self.open.start_offset()
    }

    /// Returns the offset that the next appended record will get.
    ///
    /// Later reads include every record below it, unless a [`Transaction`](crate::Transaction) is
    /// open. It can be ahead of the [`readable_end_offset`](Self::readable_end_offset).
    #[must_use]
    pub fn end_offset(&self) -> u64 {
        self.open.end_offset()
    }

    /// Returns the size of the records in the local segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.open.raw.size_bytes()
    }

    /// Returns the offset of the first committed record with a timestamp at or after `time`.
    ///
    /// Without one, returns the end offset, or an earlier one if an uncommitted record may match.
    ///
    /// # Errors
    ///
    /// Fails if the log is closed or cannot be read.
    #[doc(alias = "seek", alias = "offsetsForTimes")]
    pub fn offset_at(&self, time: SystemTime) -> Result<u64> {
        self.open.offset_at(time)
    }

    /// Returns the underlying log, for zero-copy reads, other isolation levels and statistics.
    ///
    /// Batches appended through it become readable after the next [`sync`](Self::sync). Do not
    /// close or truncate it: that bypasses the store's cleaner and transaction state.
    #[must_use]
    pub const fn raw(&self) -> &RawLog {
        &self.raw
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("name", &self.name())
            .field("offsets", &(self.start_offset()..self.end_offset()))
            .finish_non_exhaustive()
    }
}
