//! Connects the store's logs to a bucket, and owns the thread that waits for it.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_key_index::{ReadAt, SegmentStamp};
use alluvium_log_manager::hosting::CleaningView;
use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{
    Log as RawLog, LogConfig, LogManager, Offset, ReadOptions, RecordReader,
};
use alluvium_recovery::TopicPartition;
use alluvium_tiered::{Bucket, Catalog, LocalCatalog, RemoteSegment, Span, TieredError};
use parking_lot::{Mutex, MutexGuard};

use super::WithPermit;
use super::catalogs::{ConfigChange, Deletion, topic_config};
use super::download::download;
use super::uploaded::Uploaded;
use super::worker::Worker;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::options::Options;
use crate::values::units::from_offset;

/// How long opening a store waits for the bucket check. After that it continues in the background.
const CHECK_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Tiering {
    worker: Arc<Worker>,

    thread: Mutex<Option<(Sender<()>, JoinHandle<()>)>>,
}

impl Tiering {
    pub(super) fn start(
        path: &Path,
        manager: &LogManager,
        bucket: Bucket,
        options: &Options,
        with_permit: &Arc<WithPermit>,
    ) -> Result<Self> {
        let period = options.maintenance_interval;
        let worker = Arc::new(Worker::new(path, manager, bucket, options, with_permit)?);
        let tiering = Self { worker, thread: Mutex::default() };
        for partition in manager.partitions() {
            let log = manager.log(&partition)?;
            check_config(&log)?;
            tiering.worker.enable_or_defer(&partition, &log)?;
        }
        let worker = Arc::clone(&tiering.worker);
        let ((stop, stopped), (report, checked)) = (mpsc::channel(), mpsc::channel());
        let thread = thread::Builder::new().name("store-tiering".into()).spawn(move || {
            drop(report.send(worker.check_bucket()));
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = worker.run(true) {
                    tracing::warn!(%error, "tiering failed and will be retried");
                }
            }
        })?;
        *tiering.thread.lock() = Some((stop, thread));
        match checked.recv_timeout(CHECK_WAIT) {
            Ok(Err(error @ TieredError::WrongBucket { .. })) => Err(error.into()),
            // An outage must not prevent appends.
            _ => Ok(tiering),
        }
    }

    /// Prepares a log for `config`. Hold the guard until the config is set or has failed.
    pub(crate) fn prepare_config(
        &self,
        log: &RawLog,
        config: &LogConfig,
    ) -> Result<ConfigChange<'_>> {
        self.worker.prepare_config(log, config)
    }

    /// Creates the catalog of a new log, now or in a later pass.
    pub(crate) fn attach_new(&self, partition: &TopicPartition, log: &RawLog) {
        self.worker.attach_new(partition, log);
    }

    /// Secures the catalog of a log that is about to be deleted. Changes nothing if it fails. Hold
    /// the guard until the log manager has deleted the log or has failed to.
    pub(crate) fn prepare_deletion(&self, partition: &TopicPartition) -> Result<Deletion<'_>> {
        self.worker.prepare_deletion(partition)
    }

    /// Includes a log in the next pass, which may otherwise miss its last changes before it
    /// became idle.
    pub(crate) fn visit_once(&self, log: &RawLog) {
        if self.worker.find(log.name(), log.dir()).is_some() {
            self.worker.deadlines.lock().set(log.name(), 0);
        }
    }

    /// Returns the number of remote segments that are due for deletion.
    pub(crate) fn pending_deletions(&self) -> usize {
        self.worker.pending_deletions()
    }

    pub(crate) fn reader(&self, log: &RawLog, options: ReadOptions) -> RecordReader {
        match self.worker.find(log.name(), log.dir()) {
            Some(tiered) => tiered.reader(options),
            None => log.reader(options),
        }
    }

    /// Returns the remote segments that end after the offset `from`, in order. Sends no request.
    pub(crate) fn uploaded(&self, log: &RawLog, from: u64) -> Vec<Uploaded> {
        let lineage = self.worker.find(log.name(), log.dir()).and_then(|it| it.lineage().ok());
        let spans = lineage.as_ref().map_or(&[][..], |it| it.spans());
        let describe = |Span { segment, .. }: &Span| {
            let (key, size_bytes) = (&segment.key, segment.size_bytes);
            Uploaded {
                base: from_offset(key.start_offset),
                last: from_offset(segment.end_offset),
                size_bytes,
                stamp: SegmentStamp::of_object(key.start_offset, size_bytes, key.id.into_bytes()),
                batches: Arc::new(Object(self.worker.bucket.clone(), Arc::clone(segment))),
            }
        };
        spans[spans.partition_point(|it| from_offset(it.end) <= from)..]
            .iter()
            .map(describe)
            .collect()
    }

    /// Returns the losses below a log's local segments.
    pub(crate) fn missing_offsets(&self, log: &RawLog) -> Result<Vec<MissingOffsets>> {
        let tiered = self.worker.find(log.name(), log.dir());
        Ok(tiered.map_or(Ok(Vec::new()), |it| it.missing_offsets())?)
    }

    /// Returns the losses below a log's local segments that are known without a request.
    pub(crate) fn known_missing(&self, log: &RawLog) -> Vec<Range<Offset>> {
        self.worker.find(log.name(), log.dir()).map_or_else(Vec::new, |it| it.known_missing())
    }

    /// Applies a tiered log's total retention without waiting for the bucket. The caller deletes
    /// the local segments.
    pub(crate) fn expire(&self, log: &RawLog) -> Result<()> {
        let tiered = self.worker.find(log.name(), log.dir());
        Ok(tiered.map_or(Ok(()), |it| it.expire_without_upload())?)
    }

    /// Runs a pass now, including the work that waits for a retry.
    pub(crate) fn run(&self) -> Result<()> {
        self.worker.run(false)
    }

    /// Keeps segments from moving between the tiers, and from expiring.
    pub(crate) fn pause(&self) -> MutexGuard<'_, ()> {
        self.worker.pass.lock()
    }

    /// Writes the segments that precede those of `view` into the store `to`. Returns their sizes.
    pub(crate) fn download(
        &self,
        dir_name: &str,
        view: &CleaningView,
        to: &Path,
    ) -> Result<Vec<u32>> {
        let first = &view.segments[0];
        if view.log_start_offset >= first.base_offset() {
            return Ok(Vec::new());
        }
        let deleted = || Error::new(ErrorKind::Closed, format!("{dir_name} has been deleted"));
        let log = self.worker.find(dir_name, first.dir()).ok_or_else(deleted)?;
        download((&log, &self.worker.bucket), view, &to.join(dir_name))
    }

    /// Cancels pending requests and waits for the thread.
    pub(crate) fn stop(&self) {
        self.worker.bucket.close();
        if let Some((stop, thread)) = self.thread.lock().take() {
            drop(stop);
            // The panic hook has already reported any panic.
            drop(thread.join());
        }
        // A pass on another thread must not write to a catalog after the store is unlocked.
        let _no_pass = self.pause();
        for (tiered, catalog) in self.worker.entries() {
            if let Err(error) = self.worker.return_catalog(tiered.log(), &catalog) {
                tracing::warn!(log = tiered.log().name(), %error, "cannot restore the catalog");
            }
        }
        self.worker.logs.lock().clear();
    }
}

impl Drop for Tiering {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The batches of a remote segment.
struct Object(Bucket, Arc<RemoteSegment>);

impl ReadAt for Object {
    fn fill_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let narrow = |it| u32::try_from(it).map_err(io::Error::other);
        let range = narrow(position)?..narrow(position + buffer.len() as u64)?;
        let bytes = self.0.read_range(&self.1.key, range).map_err(io::Error::other)?;
        io::Read::read_exact(&mut &bytes[..], buffer)
    }
}

/// Refuses a log with remote segments whose stored config is lost or corrupt.
fn check_config(log: &RawLog) -> Result<()> {
    let dir = log.dir().path();
    let tiering = topic_config(&dir)?.tiering();
    if tiering.has_catalog
        && tiering.stated_by.is_none()
        && let Some(catalog) = LocalCatalog::open(dir.join(LocalCatalog::FILE_NAME))?
        && !catalog.segments()?.is_empty()
    {
        let message = format!(
            "{} has remote segments; restore {} with `remote.storage.enable=true`",
            log.name(),
            dir.join(StoredConfig::FILE_NAME).display()
        );
        return Err(Error::new(ErrorKind::Corrupt, message));
    }
    Ok(())
}
