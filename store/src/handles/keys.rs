//! Reads and conditional appends by key.

use std::sync::Arc;

use super::deferred::Boxed;
use super::log::Log;
use crate::commit::queue::Work;
use crate::log::append::Condition;
use crate::log::keys::condition::KeyCondition;
use crate::log::keys::search::Search;
use crate::values::error::Result;
use crate::values::record::Record;
use crate::values::stored_record::StoredRecord;

impl Log {
    /// Returns the latest committed record with `key`, or `None` if it is absent or a tombstone.
    ///
    /// Reads one batch, which a key index finds. The first call builds the indexes that it needs,
    /// and the store maintains them from then on. A remote segment keeps its index on the local
    /// disk. The indexes of all logs share 256 MiB of memory.
    ///
    /// # Errors
    ///
    /// Fails like [`records`](Self::records) if the record may be corrupt or lost.
    pub fn latest(&self, key: impl AsRef<[u8]>) -> Result<Option<StoredRecord>> {
        let found =
            Search::new(&self.open, key.as_ref()).newest(None, &|| self.open.readable_end())?;
        Ok(found.value.filter(|record| record.value.is_some()))
    }

    /// Appends like [`append`](Self::append), but only if `expected` is the offset of the
    /// [`latest`](Self::latest) record with `key`.
    ///
    /// `None` expects that the key is absent, trimmed or a tombstone. A tombstone also matches its
    /// own offset. `records` can have any keys. Writers of different keys do not conflict, and
    /// share syncs. The check costs as much as `latest`, also on remote segments.
    ///
    /// # Errors
    ///
    /// Returns `Conflict` and writes nothing if the key's last record is not at `expected`. The
    /// error has its [`actual_offset`](crate::Error::actual_offset). Also returns it while that
    /// record is in an open [`Transaction`](crate::Transaction). Fails like `latest` and `append`.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_store::{Record, Store};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let carts = Store::open(&dir)?.log("carts")?;
    /// let created = carts.append_if_latest("cart-7", None, [Record::new("cart-7", "created")])?;
    /// carts.append([Record::new("cart-8", "created")])?;
    ///
    /// let paid = Record::new("cart-7", "paid");
    /// let pay = || carts.append_if_latest("cart-7", Some(created), [paid.clone()]);
    /// assert_eq!(pay()?, 2);
    /// assert_eq!(pay().unwrap_err().actual_offset(), Some(2));
    /// # Ok::<(), alluvium_store::Error>(())
    /// ```
    #[doc(alias = "compare_and_set", alias = "append_to_stream")]
    pub fn append_if_latest<'a>(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<u64>,
        records: impl IntoIterator<Item = Record<'a>>,
    ) -> Result<u64> {
        let condition = KeyCondition::new(key.as_ref(), expected);
        condition.check_early(&self.open)?;
        self.append_if(Condition::Latest(&condition), records)
    }

    /// The async form of [`append_if_latest`](Self::append_if_latest). It is queued like
    /// [`append_async`](Self::append_async), and later async writes to this log wait for its check.
    ///
    /// # Errors
    ///
    /// Fails like `append_if_latest`.
    pub fn append_if_latest_async<'a, I: IntoIterator<Item = Record<'a>>>(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<u64>,
        records: I,
    ) -> Boxed<u64> {
        let condition = Arc::new(KeyCondition::new(key.as_ref(), expected));
        let (log, batch) = (self.clone(), self.encode(records));
        Box::pin(
            async move { Ok(log.submit(Work::AppendIfLatest(batch?, condition)).await?.start) },
        )
    }
}
