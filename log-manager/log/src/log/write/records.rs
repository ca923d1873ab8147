//! Appends for a log without replicas, which builds and publishes the batch itself.

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord};
use alluvium_recovery::Copies;

use super::append::offset_after;
use crate::log::{AppendError, Appended, LeaderRequest, Log, LogError, Shared};

impl Log {
    /// Appends the records as one batch, and shows them to consumers.
    ///
    /// The records get consecutive offsets and the latest leader epoch. Those without a timestamp
    /// get the time of the log's clock. Readers and recovery see all of them or none. The batch is
    /// compressed if `compression.type` names a codec, and must fit into `max.message.bytes`
    /// before that. An earlier open transaction hides it from `read_committed` consumers.
    ///
    /// Under [`Durability::GroupCommit`](crate::Durability::GroupCommit), the records are on disk
    /// before the call returns and before the high watermark passes them. By default they are in
    /// the page cache, where they survive a process crash but not a power failure.
    ///
    /// Several threads can append concurrently. A concurrent [`close`](Self::close) either waits
    /// for the append, or makes it fail without a write.
    ///
    /// # Errors
    ///
    /// Returns `Replicated` unless the log is declared as [`Copies::Sole`], and `StoreOwned` for a
    /// log of `alluvium-store`. Returns `Build` for a timestamp below -1. Otherwise fails like
    /// [`append_as_leader`](Self::append_as_leader). After a failed sync, or `Closed` because of a
    /// move to another disk, the records may be in the log.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Copies, Log, Offset, SimpleRecord};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let log = Log::options().copies(Copies::Sole).open(disk.path().join("orders-0"))?;
    /// let record = SimpleRecord::new().key(b"order-1").value(b"placed");
    /// assert_eq!(log.append_records(&[record])?.first_offset, Some(Offset::new(0)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "append", alias = "write")]
    pub fn append_records(&self, records: &[SimpleRecord<'_>]) -> Result<Appended, AppendError> {
        let shared = &*self.shared;
        // A close waits for this, so its tails end only after the records are visible.
        let _running = shared.tasks.in_flight().begin().ok_or_else(|| shared.closed())?;
        shared.check_sole_writer()?;
        let (now, mut batch) = (self.now(), BatchBuilder::new(BatchSettings::default()));
        for record in records {
            batch.append(&record.timestamp_or(now))?;
        }
        // Unlike a flush, the commit below succeeds during a close.
        let log = self.deferring_syncs();
        let appended =
            log.append_as_leader(batch.finish_mut()?, LeaderRequest::in_latest_epoch())?;
        let Some(last) = appended.last_offset else { return Ok(appended) };
        let end = offset_after(last, 1);
        if end > self.acknowledgeable_offset() {
            shared.commit(end)?;
        }
        shared.show_appended(end)?;
        Ok(Appended { durable_offset: self.durable_offset(), ..appended })
    }
}

impl Shared {
    /// Fails if a replication protocol or a store decides what the log's consumers see.
    fn check_sole_writer(&self) -> Result<(), AppendError> {
        if !self.copies.is_sole() {
            let remedy = "open it with `copies(Copies::Sole)` if it has no replica, or use \
                          `append_as_leader`";
            return Err(AppendError::Replicated { path: self.public_path(), remedy });
        }
        if self.has_journal() || self.is_in_store()? {
            return Err(AppendError::StoreOwned { path: self.public_path() });
        }
        Ok(())
    }

    fn is_in_store(&self) -> Result<bool, LogError> {
        if let Some(known) = self.is_in_store.get() {
            return Ok(*known);
        }
        let found = Copies::has_store_files(self.health.dir())?;
        Ok(*self.is_in_store.get_or_init(|| found))
    }

    /// Raises the high watermark to `end`, also during a close.
    fn show_appended(&self, end: Offset) -> Result<(), LogError> {
        let mut writer = self.lock_writer();
        // The log that replaces this one may have copied the old high watermark.
        if writer.is_frozen {
            return Err(self.closed());
        }
        self.check_not_abandoned()?;
        // After a truncation, the offsets can belong to another append that is not yet durable.
        let is_synced = self.flusher.commits_appends();
        let end = if is_synced { end.min(self.flusher.commits().durable()) } else { end };
        if self.high_watermark() < end {
            writer.set_high_watermark(self, end);
            drop(writer);
            self.notifier.notify();
        }
        Ok(())
    }
}
