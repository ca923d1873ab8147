//! Uploads sealed segments.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use alluvium_log_manager::hosting::CleaningView;
use alluvium_log_manager::{LogConfig, LogError, Offset};
use alluvium_recovery::{ProducerSnapshot, encode_epochs, encode_snapshot};
use alluvium_segment::platform::Shortage;
use alluvium_segment::{FileKind, Segment, SegmentFileName};
use bytes::Bytes;

use crate::{
    RemoteSegment, Result, SegmentIndexes, SegmentKey, SegmentState, TieredError, TieredLog,
};

const MAX_ATTEMPTS: usize = 100;

/// Returns the age at which a segment is uploaded.
pub(super) fn copy_lag_ms(config: &LogConfig) -> Option<u64> {
    u64::try_from(config.tiering().copy_lag_ms).ok().or(config.local_retention_ms())
}

impl TieredLog {
    /// Uploads the oldest sealed segment below the last stable offset that is not in the bucket.
    /// Returns false if none is due or `is_leader` returns false.
    ///
    /// # Errors
    ///
    /// Returns an error of the log, the bucket or the catalog. [`expire`](Self::expire) removes the
    /// objects of a failed attempt.
    pub fn copy_next(&self, is_leader: &dyn Fn() -> bool) -> Result<bool> {
        let _writing = self.state.writing.lock();
        let Some((local, next)) = self.candidate()?.filter(|_| is_leader()) else {
            return Ok(false);
        };
        match self.copy(&local, next, is_leader) {
            // Retention has deleted the segment meanwhile.
            Err(TieredError::Segment(_) | TieredError::Log(LogError::Segment { .. }))
                if next <= self.log.log_start_offset() =>
            {
                Ok(false)
            }
            copied => copied,
        }
    }

    /// Uploads the segment before `next`. Returns false if it changed or leadership was lost.
    fn copy(
        &self,
        local: &Arc<Segment>,
        next: Offset,
        is_leader: &dyn Fn() -> bool,
    ) -> Result<bool> {
        if let Some(tail) = local.missing_tail() {
            let reason = format!(
                "another program has shortened {} to {} bytes; reopen the log to resume uploads",
                local.path(FileKind::Log).display(),
                tail.position().get()
            );
            return Err(TieredError::inconsistent(self.log.name(), reason));
        }
        // Once it is uploaded, the replicas delete their intact copies.
        self.log.tiering().verify(local, next)?;
        // The bucket may have been replaced since the last check, as when a volume is unmounted.
        self.state.is_bucket_checked.store(false, Ordering::Relaxed);
        self.check_bucket()?;
        self.bucket.check_available()?;
        // Otherwise a power loss could leave the local log behind the bucket.
        if self.log.recovery_point() < next {
            match self.log.flush(false) {
                // An upload frees disk space, so it must not depend on writing the state files.
                Err(error) if Shortage::of(&error).is_some() => {
                    if self.log.durable_offset() < next {
                        self.log.commit_all()?;
                    }
                }
                flushed => flushed?,
            }
        }
        let (file, (mut segment, indexes)) = (local.log_file()?, self.describe(local, next)?);
        self.limit_attempts(&segment.key)?;
        if next <= self.log.log_start_offset() {
            // Retention may have deleted the indexes before they were read.
            return Ok(false);
        }
        self.catalog.record(&segment)?;
        self.bucket.upload(&segment, &file, &indexes, &mut drop)?;

        // A truncation may have changed the file during the upload.
        let mut current = segment.clone();
        current.size_bytes = local.size_bytes();
        current.set_epochs(&self.log.leader_epochs());
        let is_sealed =
            |pair: &[Arc<Segment>]| Arc::ptr_eq(&pair[0], local) && pair[1].base_offset() == next;
        if current != segment
            || !self.log.cleaning().view()?.segments.windows(2).any(is_sealed)
            || !is_leader()
        {
            return Ok(false);
        }
        (segment.state, segment.event_timestamp) = (SegmentState::CopyFinished, self.log.now());
        self.catalog.record(&segment)?;
        self.state.is_bucket_checked.store(true, Ordering::Relaxed);
        let (base, bytes) = (local.base_offset().get(), segment.size_bytes);
        tracing::info!(log = self.log.name(), base, bytes, "uploaded a segment");
        Ok(true)
    }

    /// Bounds the catalog, in which a failed attempt stays until its objects can be deleted.
    fn limit_attempts(&self, key: &SegmentKey) -> Result<()> {
        let segments = self.catalog.segments()?;
        let own = segments.iter().filter(|it| self.is_own(it));
        match own.filter(|it| it.key.start_offset == key.start_offset).count() {
            0 => Ok(()),
            // Add no more during an outage.
            1..MAX_ATTEMPTS => self.bucket.contains(key).map(drop),
            _ => Err(TieredError::Request {
                object: self.bucket.to_string(),
                reason: "failed uploads cannot be deleted; check the permissions".into(),
            }),
        }
    }

    /// Returns the next segment to upload and its successor's base offset.
    fn candidate(&self) -> Result<Option<(Arc<Segment>, Offset)>> {
        let view = self.log.cleaning().view()?;
        let config = &view.config;
        if !config.remote_storage()
            || config.tiering().copy_disable
            || config.cleanup_policy().compacts()
        {
            return Ok(None);
        }
        let from = self.uploaded_until()?;
        let index = view.segments.partition_point(|it| it.base_offset() <= from).saturating_sub(1);
        let [segment, next, ..] = &view.segments[index..] else { return Ok(None) };
        let is_due =
            next.base_offset() <= view.last_stable_offset && self.has_lagged(&view, index)?;
        Ok(is_due.then(|| (Arc::clone(segment), next.base_offset())))
    }

    /// Returns whether `remote.copy.lag.ms` or `remote.copy.lag.bytes` has been reached.
    fn has_lagged(&self, view: &CleaningView, index: usize) -> Result<bool> {
        let (config, tiering) = (&view.config, view.config.tiering());
        let ms = copy_lag_ms(config);
        let bytes = u64::try_from(tiering.copy_lag_bytes).ok().or(config.local_retention_bytes());
        let age = self.age(view.segments[index].largest_timestamp()?);
        let later = view.segments[index + 1..].iter().map(|it| u64::from(it.size_bytes()));
        Ok(ms.or(bytes).is_none()
            || ms.is_some_and(|ms| age.is_none_or(|age| age >= ms))
            || bytes.is_some_and(|bytes| later.sum::<u64>() >= bytes))
    }

    fn describe(&self, local: &Segment, next: Offset) -> Result<(RemoteSegment, SegmentIndexes)> {
        let base = local.base_offset();
        let key = SegmentKey::random(self.partition.clone(), base);
        let mut segment =
            RemoteSegment::new(key, Offset::new(next.get().saturating_sub(1)), local.size_bytes());
        // Remote retention deletes by this timestamp.
        segment.max_timestamp = local.confirmed_timestamp()?;
        let mut epochs = self.log.leader_epochs();
        segment.set_epochs(&epochs);
        epochs.retain(|entry| entry.start_offset < next);
        if epochs.is_empty() {
            epochs.clone_from(&segment.epochs);
        }
        let aborted = self.confirmed_aborts(local, next)?;
        let aborted: Bytes = aborted.iter().flat_map(|txn| txn.to_bytes()).collect();
        // The index files have no checksum, and no remote read could rebuild a wrong entry.
        let derived = local.derive_indexes()?;
        let indexes = SegmentIndexes {
            offset: derived.offset_index.into(),
            time: derived.time_index.into(),
            producer_snapshot: self.snapshot(next)?,
            leader_epochs: encode_epochs(&epochs).into(),
            transaction: Some(aborted).filter(|bytes| !bytes.is_empty()),
        };
        (segment.broker_id, segment.event_timestamp) = (self.broker_id, self.log.now());
        segment.has_txn_index = indexes.transaction.is_some();
        segment.indexes_crc = Some(indexes.crc());
        Ok((segment, indexes))
    }

    /// Returns the producer snapshot at `offset`. Recovery recreates only the newest snapshots, so
    /// an empty one replaces a lost one; otherwise uploads would stop for good.
    fn snapshot(&self, offset: Offset) -> Result<Bytes> {
        let path = self.log.dir().file_path(SegmentFileName::new(offset, FileKind::Snapshot));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Bytes::new(),
            read => read.map_err(TieredError::io("read", &path))?.into(),
        };
        if ProducerSnapshot::parse(&bytes).and_then(|it| it.verify_crc()).is_ok() {
            return Ok(bytes);
        }
        tracing::warn!(log = self.log.name(), %offset, "uploading without a producer snapshot");
        Ok(encode_snapshot([]).into())
    }
}
