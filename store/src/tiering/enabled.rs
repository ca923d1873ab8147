//! Connects the store's logs to a bucket, and owns the thread that waits for it.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_log_manager::{
    CleaningView, Log as RawLog, LogManager, PartitionDir, ReadOptions, RecordReader, StoredConfig,
};
use alluvium_tiered::{Bucket, Catalog, LocalCatalog, TieredError, TieredLog};
use parking_lot::{Mutex, MutexGuard};

use super::worker::Worker;
use crate::error::{Error, ErrorKind, Result};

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
        period: Duration,
    ) -> Result<Self> {
        let tiering =
            Self { worker: Arc::new(Worker::new(path, bucket)?), thread: Mutex::default() };
        for partition in manager.partitions() {
            let log = manager.log(&partition)?;
            check_config(&log)?;
            if log.config().remote_storage() {
                tiering.attach(&log)?;
            }
            if manager.unknown_config(&partition).is_some() {
                continue;
            }
            let config = super::configure(log.config(), true, Some(&log))?;
            if config.remote_storage() {
                tiering.attach(&log)?;
                manager.try_set_topic_config(partition.topic(), config)?;
            }
        }
        let worker = Arc::clone(&tiering.worker);
        let ((stop, stopped), (report, checked)) = (mpsc::channel(), mpsc::channel());
        let thread = thread::Builder::new().name("store-tiering".into()).spawn(move || {
            drop(report.send(worker.check_bucket()));
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = worker.run() {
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

    /// Opens or creates a log's catalog. This precedes enabling tiering in its config.
    pub(crate) fn attach(&self, log: &RawLog) -> Result<()> {
        if self.find(log.name(), log.dir()).is_none() {
            let (bucket, path) =
                (self.worker.bucket.clone(), log.dir().path().join(LocalCatalog::FILE_NAME));
            let entry = TieredLog::standalone(log.clone(), bucket, path, None, 0)?;
            self.worker.logs.lock().insert(log.name().into(), entry);
        }
        Ok(())
    }

    /// Schedules the removal of a deleted log's objects.
    pub(crate) fn detach(&self, dir_name: &str) -> Result<()> {
        let entry = self.worker.logs.lock().remove(dir_name);
        entry.map_or(Ok(()), |(_, catalog)| self.worker.schedule_deletion(&catalog))
    }

    pub(crate) fn reader(&self, log: &RawLog, options: ReadOptions) -> RecordReader {
        match self.find(log.name(), log.dir()) {
            Some(tiered) => tiered.reader(options),
            None => log.reader(options),
        }
    }

    pub(crate) fn run(&self) -> Result<()> {
        self.worker.run()
    }

    /// Keeps segments from moving between the tiers.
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
        let (first, mut offset, mut sizes) = (&view.segments[0], view.log_start_offset, Vec::new());
        while offset < first.base_offset() {
            let deleted = || Error::new(ErrorKind::Closed, format!("{dir_name} has been deleted"));
            let log = self.find(dir_name, first.dir()).ok_or_else(deleted)?;
            let span = log.lineage()?.spans_from(offset).first().cloned();
            let span =
                span.ok_or_else(|| TieredError::Gap { partition: dir_name.into(), offset })?;
            let path = to.join(format!("{dir_name}/{:020}.log", span.segment.key.start_offset));
            let failed = Error::io("download a segment to", &path);
            let (mut file, mut size) = (File::create_new(&path).map_err(&failed)?, 0);
            file.set_permissions(first.log_file()?.metadata()?.permissions()).map_err(&failed)?;
            while offset < span.end {
                let batches = self.worker.bucket.read(&span.segment, offset, 4 << 20)?;
                file.write_all(&batches.bytes).map_err(&failed)?;
                (offset, size) = (batches.next_offset, size + batches.bytes.len());
            }
            file.sync_all().map_err(&failed)?;
            sizes.push(u32::try_from(size).unwrap_or(u32::MAX));
        }
        alluvium_recovery::sync_directory(first.dir().io(), &to.join(dir_name))?;
        Ok(sizes)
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
        self.worker.logs.lock().clear();
    }

    /// Compares the directory too, because a deleted log's name can be reused.
    fn find(&self, dir_name: &str, dir: &Arc<PartitionDir>) -> Option<TieredLog> {
        let logs = self.worker.logs.lock();
        logs.get(dir_name).map(|(it, _)| it).filter(|it| Arc::ptr_eq(it.log().dir(), dir)).cloned()
    }
}

impl Drop for Tiering {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Refuses a log with remote segments whose stored config is lost or corrupt.
fn check_config(log: &RawLog) -> Result<()> {
    let dir = log.dir().path();
    let stored = StoredConfig::read(log.dir().io(), &dir).ok().flatten();
    if stored.is_none_or(|config| !config.remote_storage())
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

impl From<TieredError> for Error {
    fn from(error: TieredError) -> Self {
        let kind = match error {
            TieredError::Log(source) => return source.into(),
            TieredError::Url { .. } | TieredError::WrongBucket { .. } => ErrorKind::InvalidInput,
            TieredError::Missing { .. }
            | TieredError::Corrupt { .. }
            | TieredError::Gap { .. }
            | TieredError::Inconsistent { .. } => ErrorKind::Corrupt,
            TieredError::Closed => ErrorKind::Closed,
            _ => ErrorKind::Storage,
        };
        Self::new(kind, error)
    }
}
