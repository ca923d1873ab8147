//! The tiering passes: uploads, retention, and the removal of deleted logs from the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs, io};

use alluvium_log_manager::tasks::{Clock, TaskKind};
use alluvium_log_manager::{LogError, LogManager, Timestamp};
use alluvium_recovery::{TopicPartition, sync_directory};
use alluvium_segment::{Io, files};
use alluvium_tiered::{
    Bucket, Catalog, DeletionGuard, LocalCatalog, SegmentSet, SegmentState, TieredError, TieredLog,
};
use parking_lot::Mutex;

use super::{Delete, WithPermit};
use crate::values::deadlines::{Deadlines, NEVER};
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::options::Options;
use crate::values::units::signed;

/// The longest wait before a failed pass is retried, unless the maintenance interval is longer.
const MAX_BACKOFF_MS: i64 = 30_000;

pub(super) type Entry = (TieredLog, Arc<LocalCatalog>);

/// Locks are taken in field order.
pub(super) struct Worker {
    pub(super) path: PathBuf,
    pub(super) manager: LogManager,
    pub(super) bucket: Bucket,
    period_ms: i64,
    clock: Arc<dyn Clock>,
    with_permit: Arc<WithPermit>,
    /// Held during a pass or a backup.
    pub(super) pass: Mutex<()>,
    /// The logs whose tiering waits for disk space. Held while a log's config changes.
    pub(super) deferred: Mutex<BTreeSet<TopicPartition>>,
    /// Keyed by directory name.
    pub(super) logs: Mutex<BTreeMap<String, Entry>>,
    /// The catalogs of deleted logs, keyed by their files.
    pub(super) deleted: Mutex<BTreeMap<PathBuf, Arc<LocalCatalog>>>,
    /// Keyed by the subject on the task board.
    backoffs: Mutex<BTreeMap<String, Backoff>>,
    /// When each log needs a pass even if it is idle. Keyed by directory name.
    pub(super) deadlines: Mutex<Deadlines>,
}

#[derive(Clone, Copy)]
struct Backoff {
    delay_ms: i64,
    /// The time of the next attempt on the monotonic clock.
    due_ms: i64,
}

/// Asks the store for the permit of the log with this name.
struct Guard(String, Arc<WithPermit>);

impl DeletionGuard for Guard {
    fn permit(&self, delete: Delete<'_>) {
        self.1(&self.0, delete);
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.0).finish_non_exhaustive()
    }
}

impl Worker {
    pub(super) fn new(
        path: &Path,
        manager: &LogManager,
        bucket: Bucket,
        options: &Options,
        with_permit: &Arc<WithPermit>,
    ) -> Result<Self> {
        bucket.remember_in(&path.join(files::BUCKET_IDENTITY))?;
        let mut deleted = BTreeMap::new();
        for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == files::DELETED_CATALOG_EXTENSION)
                && let Some(catalog) = LocalCatalog::open_deleted(&path)?
            {
                bucket.expect_segments(&catalog.segments()?);
                deleted.insert(path, Arc::new(catalog));
            }
        }
        let (pass, deferred, logs, backoffs, deadlines) = Default::default();
        Ok(Self {
            path: path.into(),
            manager: manager.clone(),
            bucket,
            period_ms: signed(options.maintenance_interval.as_millis()),
            clock: Arc::clone(&options.clock.0),
            with_permit: Arc::clone(with_permit),
            pass,
            deferred,
            logs,
            deleted: deleted.into(),
            backoffs,
            deadlines,
        })
    }

    pub(super) fn check_bucket(&self) -> Result<(), TieredError> {
        self.entries().iter().try_for_each(|(log, _)| log.check_bucket())
    }

    /// Returns the number of remote segments that are due for deletion.
    pub(super) fn pending_deletions(&self) -> usize {
        let count =
            |catalog: &Arc<LocalCatalog>| catalog.segments().map_or(0, |it| it.iter().len());
        let of_deleted_logs: usize = self.deleted.lock().values().map(count).sum();
        of_deleted_logs + self.entries().iter().map(expired_count).sum::<usize>()
    }

    /// Runs one pass over all logs, and returns the first failure. With `backs_off`, skips the logs
    /// that failed recently or are idle.
    pub(super) fn run(&self, backs_off: bool) -> Result<()> {
        let _pass = self.pass.lock();
        let now_ms = if backs_off { self.clock.monotonic_ms() } else { i64::MAX };
        let is_due =
            |subject: &str| self.backoffs.lock().get(subject).is_none_or(|it| it.due_ms <= now_ms);
        let mut result = self.enable_deferred();
        let entries = if backs_off { self.due_entries() } else { self.entries() };
        for entry in &entries {
            // First, because the disk must not fill during an outage. A failure recurs below.
            drop(self.guarded(entry).expire_without_upload());
        }
        // A cloud bucket is checked at most once per pass, because an outage makes that slow.
        let mut is_checked = self.bucket.is_directory();
        let mut check_bucket = || {
            if !is_checked {
                // One log's segments also identify the bucket for the logs that have none yet.
                // A log is due until it has passed the check, so the idle ones need none.
                let checked = entries.iter().try_for_each(|(log, _)| log.check_bucket());
                self.explain(checked).inspect_err(|error| self.fail_all(error))?;
                is_checked = true;
            }
            Ok::<_, Error>(())
        };
        for entry in entries.iter().filter(|(log, _)| is_due(log.log().name())) {
            check_bucket()?;
            result = result.and(self.visit(entry));
        }
        let deleted = self.deleted.lock().clone();
        for (path, catalog) in deleted.iter().filter(|(_, it)| is_due(&it.partition().dir())) {
            check_bucket()?;
            result = result.and(self.run_deletion(path, catalog));
        }
        result
    }

    /// Returns the active logs and the idle ones that are due. While a directory bucket is
    /// unavailable, returns all logs, so that each reports it.
    fn due_entries(&self) -> Vec<Entry> {
        if self.bucket.check_available().is_err() {
            return self.entries();
        }
        let active = self.manager.hosting().active_partitions();
        let (logs, mut deadlines) = (self.logs.lock(), self.deadlines.lock());
        let (due, deleted): (Vec<_>, _) =
            deadlines.due(self.clock.now()).into_iter().partition(|name| logs.contains_key(name));
        for name in deleted {
            deadlines.set(&name, NEVER);
        }
        let names: BTreeSet<_> = active.iter().map(ToString::to_string).chain(due).collect();
        names.iter().filter_map(|name| logs.get(name).cloned()).collect()
    }

    fn guarded(&self, (log, catalog): &Entry) -> TieredLog {
        log.guarded_by(Arc::new(Guard(
            catalog.partition().topic.clone(),
            Arc::clone(&self.with_permit),
        )))
    }

    /// Runs one log's pass, and schedules the next one in case the log is idle by then.
    fn visit(&self, entry: &Entry) -> Result<()> {
        let (name, since) = (entry.0.log().name(), self.clock.now());
        // First, so that a request for a visit during this one is kept.
        self.deadlines.lock().set(name, NEVER);
        let passed = self.run_log(entry);
        let due_ms = match passed {
            Ok(false) => {
                entry.0.next_deadline(since).map_or(0, |it| it.map_or(NEVER, Timestamp::get))
            }
            _ => 0,
        };
        self.deadlines.lock().advance(name, due_ms);
        passed.map(drop)
    }

    /// Uploads one log's segments and applies its retention. Returns whether its catalog changed,
    /// which can leave work for another pass.
    fn run_log(&self, entry: &Entry) -> Result<bool> {
        let (tiered, catalog) = entry;
        let (log, before) = (tiered.log(), catalog.segments()?);

        // Local retention can still free space during an outage, so the pass runs regardless.
        let passed = self.guarded(entry).run_leader(&|| true);
        if matches!(passed, Err(TieredError::Log(LogError::Closed { .. }))) {
            self.detach_if_deleted(log);
        }
        let passed = self.bucket.check_available().and(self.explain(passed));
        let passed = match log.config().file_delete_delay_ms() {
            0 => passed.and(log.hosting().delete_pending_files().map_err(TieredError::from)),
            _ => passed,
        };
        let passed = passed.and(self.return_catalog(log, catalog));
        catalog.close_file();
        let is_attached = self.find(log.name(), log.dir()).is_some();
        if !is_attached
            || matches!(
                passed,
                Err(TieredError::Closed | TieredError::Log(LogError::Closed { .. }))
            )
        {
            // The log was deleted or the store closed.
            return Ok(false);
        }
        let after = catalog.segments()?;
        let is_new = |id| before.get(id).is_none();
        let finished = after.iter().filter(|it| it.state == SegmentState::CopyFinished);
        let uploaded = finished.filter(|it| is_new(it.key.id)).count();
        let deleted = before.iter().filter(|it| after.get(it.key.id).is_none()).count();
        let error = passed.as_ref().err();
        self.report(TaskKind::Tiering, log.name(), uploaded, error);
        let deletion_error = error.filter(|_| expired_count(entry) > 0);
        self.report(TaskKind::RemoteDeletion, log.name(), deleted, deletion_error);
        self.back_off(log.name(), error);
        passed?;
        Ok(before.iter().ne(after.iter()))
    }

    /// Deletes the objects of a deleted log, and then its catalog.
    fn run_deletion(&self, path: &Path, catalog: &LocalCatalog) -> Result<()> {
        let (subject, before) = (catalog.partition().dir(), catalog.segments()?.iter().len());
        let remove = || match fs::remove_file(path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(TieredError::Io { action: "remove", path: path.into(), source })
            }
            _ => Ok(()),
        };
        // The log's deletion must be durable, or it could return without its objects.
        let synced = sync_directory(&Io::new(), &self.path).map_err(TieredError::from);
        let result = synced.and_then(|()| self.delete_objects(path, catalog));
        let result = result.and_then(|()| remove());
        if result.is_ok() {
            self.deleted.lock().remove(path);
        }
        if !matches!(result, Err(TieredError::Closed)) {
            let deleted = before.saturating_sub(catalog.segments()?.iter().len());
            self.report(TaskKind::RemoteDeletion, &subject, deleted, result.as_ref().err());
            self.back_off(&subject, result.as_ref().err());
        }
        Ok(result?)
    }

    /// Deletes the objects that the catalog in `path` lists, unless the bucket is another one.
    fn delete_objects(&self, path: &Path, catalog: &LocalCatalog) -> Result<(), TieredError> {
        match self.bucket.check_holds(&catalog.segments()?) {
            // The operator has followed the advice below.
            Err(TieredError::WrongBucket { .. }) if !path.try_exists().unwrap_or(true) => Ok(()),
            Err(TieredError::WrongBucket { .. }) => Err(TieredError::Request {
                object: self.bucket.to_string(),
                reason: format!(
                    "it has no object of the deleted log `{}`; open the store with that log's \
                     bucket, or delete {} if the objects are gone",
                    catalog.partition().topic,
                    path.display()
                ),
            }),
            checked => checked.and_then(|()| self.bucket.delete_all(catalog)),
        }
    }

    /// Replaces `WrongBucket` with `Unavailable` if the whole bucket has disappeared.
    fn explain(&self, result: Result<(), TieredError>) -> Result<(), TieredError> {
        match result {
            Err(TieredError::WrongBucket { .. }) => self.bucket.check_exists().and(result),
            result => result,
        }
    }

    /// Reports a failure that prevents all work on the bucket.
    fn fail_all(&self, error: &TieredError) {
        if matches!(error, TieredError::Closed) {
            return;
        }
        let fail = |kind, subject: &str| {
            self.report(kind, subject, 0, Some(error));
            self.back_off(subject, Some(error));
        };
        for (tiered, _) in self.entries() {
            self.deadlines.lock().set(tiered.log().name(), 0);
            fail(TaskKind::Tiering, tiered.log().name());
        }
        let deleted = self.deleted.lock().clone();
        for catalog in deleted.values() {
            fail(TaskKind::RemoteDeletion, &catalog.partition().dir());
        }
    }

    /// Records a pass that handled `segments` before it ended.
    fn report(&self, kind: TaskKind, subject: &str, segments: usize, error: Option<&TieredError>) {
        let board = self.manager.tasks();
        if segments > 0 || error.is_none() {
            board.succeeded(kind, subject, segments as u64);
        }
        if let Some(error) = error {
            board.failed(kind, subject, error);
        }
    }

    /// Doubles the wait after a failure, up to eight maintenance intervals. A success resets it.
    pub(super) fn back_off(&self, subject: &str, error: Option<&TieredError>) {
        let mut backoffs = self.backoffs.lock();
        let last = backoffs.remove(subject);
        if error.is_some() {
            let delay_ms = last.map_or(self.period_ms, |last| last.delay_ms.saturating_mul(2));
            let delay_ms = delay_ms.min(self.period_ms.saturating_mul(8)).min(MAX_BACKOFF_MS);
            let due_ms = self.clock.monotonic_ms().saturating_add(delay_ms);
            backoffs.insert(subject.into(), Backoff { delay_ms, due_ms });
        }
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.logs.lock().values().cloned().collect()
    }
}

/// Returns the number of a log's remote segments that retention has yet to delete.
fn expired_count((tiered, catalog): &Entry) -> usize {
    let (start, segments) = (tiered.log().log_start_offset(), catalog.segments());
    let segments = segments.iter().flat_map(SegmentSet::iter);
    segments.filter(|it| it.state >= SegmentState::DeleteStarted || it.end_offset < start).count()
}

impl From<TieredError> for Error {
    fn from(error: TieredError) -> Self {
        let kind = match error {
            TieredError::Log(source) => return source.into(),
            TieredError::Request { .. } | TieredError::Timeout { .. } => {
                return Self::new(ErrorKind::Storage, error).context("the bucket is unavailable");
            }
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
