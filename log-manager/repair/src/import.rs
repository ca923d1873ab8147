//! Builds a partition from records that already have offsets.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log::hosting::LogState;
use alluvium_log::read::BatchMeta;
use alluvium_log::tasks::Inline;
use alluvium_log::{AppendError, Log, LogError};
use alluvium_node::{LogConfig, Node, PartitionPath};
use alluvium_record_format::{
    BatchBuilder, BatchHeader, BatchSettings, BuildError, Codec, ControlRecord, Header,
    LeaderEpoch, Offset, Position, Sequence, SimpleRecord, Timestamp, TimestampType, Uuid,
};
use alluvium_recovery::Copies;
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::ownership::{FileAccess, parent};
use alluvium_segment::{DirLock, Io, LockError};

use crate::RepairError;
use crate::install::{Incoming, InstallError, Installer, Locking, Plan, Staging};

/// The size of batches that the import forms itself: the producer's default `batch.size`.
const BATCH_BYTES: usize = 16 << 10;

/// A partition under construction. It appears at its path only when [`finish`](Self::finish)
/// succeeds, and dropping it deletes all files.
///
/// The files are staged in a sibling directory whose name ends in `-delete`, which a broker deletes
/// if the process is killed. The caller must keep brokers away from the parent directory.
///
/// # Examples
///
/// ```
/// use alluvium_repair::{Import, ImportRecord};
/// use alluvium_node::LogConfig;
/// use alluvium_record_format::Offset;
///
/// # let dir = tempfile::tempdir()?;
/// let out = dir.path().join("orders-0");
/// let mut import = Import::create(&out, LogConfig::default(), Offset::new(40))?;
/// let mut record = ImportRecord::default();
/// (record.offset, record.value) = (Offset::new(42), Some(b"paid".to_vec()));
/// import.append(&record)?;
/// assert_eq!(import.finish(None, None)?, Offset::new(43));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Import {
    log: Log,
    builder: BatchBuilder,
    open: Option<OpenBatch>,
    /// The lowest offset that the next record may have.
    next: Offset,
    epoch: Option<LeaderEpoch>,
    out: PathBuf,
    staging: Staging,
}

/// A record to import.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ImportRecord {
    /// The offset. Offsets must increase, but may have gaps.
    pub offset: Offset,
    /// The timestamp.
    pub timestamp: Option<Timestamp>,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// The key and value of each header.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The original batch. Unless its magic is 2, the import chooses the batch boundaries.
    pub batch: BatchMeta,
    /// The compression of the batch.
    pub codec: Codec,
}

/// A record was rejected, or the partition could not be written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The record contradicts its batch or an earlier record.
    #[error("{0}")]
    Invalid(String),
    /// The record or its batch cannot be encoded.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The log rejected the batch with this base offset.
    #[error("cannot append the batch at offset {0}")]
    Append(Offset, #[source] Box<AppendError>),
    /// The log could not be opened or closed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The staging directory could not be locked.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A file or directory could not be written.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// The partition does not fit the log directory.
    #[error(transparent)]
    Install(#[from] InstallError),
}

#[derive(Debug)]
struct OpenBatch {
    base: Offset,
    meta: BatchMeta,
    settings: BatchSettings,
}

/// The name of the partition inside the staging directory.
const STAGED: &str = "import-0";

impl Import {
    /// Starts a partition with log start offset `start`. Fails if `out` exists.
    pub fn create(out: &Path, config: LogConfig, start: Offset) -> Result<Self, ImportError> {
        if fs::symlink_metadata(out).is_ok() {
            return Err(RepairError::io("create", out)(ErrorKind::AlreadyExists.into()).into());
        }
        Self::stage(out, config, start, FileAccess::DEFAULT)
    }

    /// Like [`create`](Self::create), but leaves an existing `out` to [`install`](Self::install).
    ///
    /// The new partition is no more open than `source`, or than an existing `out`.
    pub fn stage(
        out: &Path,
        config: LogConfig,
        start: Offset,
        source: FileAccess,
    ) -> Result<Self, ImportError> {
        let out = std::path::absolute(out).map_err(RepairError::io("resolve", out))?;
        let staging = Staging::create(&out)?;
        let dir = staging.root().join(STAGED);
        let replaced = if out.exists() { FileAccess::of_partition(&out) } else { source };
        let access = FileAccess::with_mode(source.mode() & replaced.mode());
        access.create_dir(&dir).map_err(RepairError::io("create", &dir))?;
        let options = Log::options().config(config).background(Arc::new(Inline::default()));
        let log = options
            // The destination decides about replicas, and `finish` syncs the log.
            .assuming(Copies::Replicated)
            .state(LogState::default())
            .lock(DirLock::acquire(staging.root())?)
            .open(&dir)?;
        if start.get() > 0 {
            log.truncate_fully_and_start_at(start, None)?;
        }
        let (builder, next) = (BatchBuilder::new(BatchSettings::new(start)), log.log_end_offset());
        Ok(Self { log, builder, open: None, next, epoch: None, out, staging })
    }

    /// Appends a record. After an error, drop the import.
    pub fn append(&mut self, record: &ImportRecord) -> Result<(), ImportError> {
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| Header::new(key, value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let simple = SimpleRecord::new().headers(&headers);
        let simple = record.timestamp.map_or(simple, |time| simple.timestamp(time));
        let simple = key.map_or(simple, |key| simple.key(key));
        let simple = value.map_or(simple, |value| simple.value(value));
        let (offset, meta) = (record.offset, record.batch);
        let has_room = self.builder.size_bytes() + simple.size_bytes(0, 0) <= BATCH_BYTES;
        let continues = self.open.as_ref().is_some_and(|open| {
            let is_near = i32::try_from(offset.get().saturating_sub(open.base.get())).is_ok();
            (open.meta, open.settings) == (meta, record.settings(open.base))
                && (meta.magic == 2 || (has_room && is_near))
        });
        if !continues {
            self.flush()?;
        }
        self.check(record)?;
        if !continues {
            // The log start offset may be inside the first batch.
            let keeps_base = meta.magic == 2 && !meta.is_control;
            let base = if keeps_base { meta.base_offset.max(self.next) } else { offset };
            let settings = record.settings(base);
            self.builder.reset(settings);
            // Validates the settings now, so that an error refers to this record.
            self.builder.finish()?;
            self.open = Some(OpenBatch { base, meta, settings });
        }
        if meta.is_control {
            let control = ControlRecord::parse(key, value)
                .map_err(|kind| ImportError::Invalid(kind.to_string()))?;
            if self.builder.append_control(record.timestamp, &control)? != offset {
                return Err(ImportError::Invalid("a control batch has an offset gap".to_owned()));
            }
        } else {
            self.builder.append_with_offset(offset, &simple)?;
        }
        self.next = Offset::new(offset.get() + 1);
        self.epoch = meta.leader_epoch.or(self.epoch);
        Ok(())
    }

    /// Flushes the partition to disk, moves it into place and returns its log end offset.
    ///
    /// If `end` is past the last record, an empty batch extends the log to it.
    pub fn finish(
        self,
        end: Option<Offset>,
        topic_id: Option<Uuid>,
    ) -> Result<Offset, ImportError> {
        let mut incoming = Incoming::new("", 0);
        (incoming.topic_id, incoming.is_spare) = (topic_id, true);
        let Some(name) = PartitionPath::listed(self.out.clone()).name().cloned() else {
            // No broker loads a directory of this name.
            let (io, out) = (Io::new(), self.out.clone());
            let (end, staging) = self.close(end)?;
            let dir = staging.root().join(STAGED);
            topic_id
                .map_or(Ok(()), |id| PartitionMetadata::new(id).write(&io, &dir))
                .map_err(RepairError::from)?;
            let moved = io.sync_dir(&dir).and_then(|()| io.rename(&dir, &out));
            moved
                .and_then(|()| io.sync_dir(parent(&out)))
                .map_err(RepairError::io("create", &out))?;
            return Ok(end);
        };
        incoming.name = name;
        let installer = Installer::open(parent(&self.out), Node::options(), Locking::Never)?;
        Ok(self.install(end, &installer, incoming)?.0)
    }

    /// Like [`finish`](Self::finish), with the caller's installer. Also returns what that did.
    pub fn install(
        self,
        end: Option<Offset>,
        installer: &Installer,
        mut incoming: Incoming,
    ) -> Result<(Offset, Plan), ImportError> {
        incoming.log_dir.get_or_insert_with(|| parent(&self.out).into());
        incoming.start = self.log.log_start_offset();
        let (end, staging) = self.close(end)?;
        Ok((end, installer.install(&incoming, &staging.root().join(STAGED))?))
    }

    fn close(mut self, end: Option<Offset>) -> Result<(Offset, Staging), ImportError> {
        self.flush()?;
        if let Some(end) = end.filter(|end| *end > self.next) {
            let last = Offset::new(end.get() - 1);
            let settings = BatchSettings::new(last);
            self.builder.reset(self.epoch.map_or(settings, |epoch| settings.leader_epoch(epoch)));
            self.builder.append(&SimpleRecord::new())?;
            let header = BatchHeader::parse(self.builder.finish()?, Position::new(0))
                .map_err(|fault| ImportError::Invalid(fault.to_string()))?;
            self.next = write(&self.log, last, header.to_empty().as_bytes())?;
        }
        self.log.close()?;
        Ok((self.next, self.staging))
    }

    fn check(&self, record: &ImportRecord) -> Result<(), ImportError> {
        let (offset, BatchMeta { base_offset, last_offset, .. }) = (record.offset, record.batch);
        let epochs = record.batch.leader_epoch.zip(self.epoch);
        Err(ImportError::Invalid(if offset < self.next {
            format!("offset {offset} is out of order; expected {} or more", self.next)
        } else if offset.max(last_offset) == Offset::MAX {
            format!("offsets must be below {}", Offset::MAX)
        } else if record.batch.magic == 2 && !(base_offset..=last_offset).contains(&offset) {
            format!("offset {offset} is outside its batch ({base_offset}..={last_offset})")
        } else if let Some((epoch, previous)) = epochs.filter(|(new, old)| new < old) {
            format!("leader epoch {epoch} is below the previous epoch {previous}")
        } else {
            return Ok(());
        }))
    }

    fn flush(&mut self) -> Result<(), ImportError> {
        let Some(open) = self.open.take() else { return Ok(()) };
        if open.meta.magic == 2 {
            self.builder.set_last_offset(open.meta.last_offset)?;
        }
        self.next = write(&self.log, open.base, self.builder.finish()?)?;
        Ok(())
    }
}

/// Appends a batch and returns the new log end offset.
fn write(log: &Log, base: Offset, batch: &[u8]) -> Result<Offset, ImportError> {
    let appended = log.append_as_follower(batch, LeaderEpoch::new(i32::MAX));
    appended.map_err(|error| ImportError::Append(base, Box::new(error)))?;
    // Transaction indexes and producer snapshots depend on the high watermark.
    log.update_high_watermark(log.log_end_offset())?;
    Ok(log.log_end_offset())
}

impl ImportRecord {
    /// Returns the settings of this record's batch if it starts at `base`.
    fn settings(&self, base: Offset) -> BatchSettings {
        let meta = &self.batch;
        let mut settings = BatchSettings::new(base).codec(self.codec);
        if let Some(epoch) = meta.leader_epoch {
            settings = settings.leader_epoch(epoch);
        }
        if meta.timestamp_type == Some(TimestampType::LogAppendTime) {
            settings = settings.log_append_time(self.timestamp.unwrap_or(Timestamp::new(-1)));
        }
        if let Some((id, epoch)) = meta.producer_id.zip(meta.producer_epoch) {
            let skipped = base.get().saturating_sub(meta.base_offset.get());
            let skipped = i32::try_from(skipped).unwrap_or(0);
            // Sequence numbers wrap from `i32::MAX` to 0.
            let advance = |it: Sequence| Sequence::new(it.get().wrapping_add(skipped) & i32::MAX);
            settings = settings.producer(id, epoch, meta.base_sequence.map(advance));
        }
        settings.transactional(meta.is_transactional).control(meta.is_control)
    }
}
