//! The tiering passes: uploads, retention, and the removal of deleted logs from the bucket.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_tiered::{Bucket, LocalCatalog, TieredError, TieredLog};
use parking_lot::Mutex;

use crate::error::{Error, ErrorKind, Result};

/// The extension of a deleted log's catalog, which stays in the store until its objects are gone.
const DELETED: &str = "remote-delete";

pub(super) struct Worker {
    path: PathBuf,
    pub(super) bucket: Bucket,
    /// Keyed by directory name.
    pub(super) logs: Mutex<BTreeMap<String, (TieredLog, Arc<LocalCatalog>)>>,
    deleted: Mutex<BTreeMap<PathBuf, Arc<LocalCatalog>>>,
    /// Held during a pass or a backup.
    pub(super) pass: Mutex<()>,
}

impl Worker {
    pub(super) fn new(path: &Path, bucket: Bucket) -> Result<Self> {
        let mut deleted = BTreeMap::new();
        for entry in fs::read_dir(path).map_err(Error::io("list", path))? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == DELETED)
                && let Some(catalog) = LocalCatalog::open_deleted(&path)?
            {
                deleted.insert(path, Arc::new(catalog));
            }
        }
        let (logs, pass) = Default::default();
        Ok(Self { path: path.into(), bucket, logs, deleted: deleted.into(), pass })
    }

    pub(super) fn schedule_deletion(&self, catalog: &Arc<LocalCatalog>) -> Result<()> {
        let path = self.path.join(format!("{}.{DELETED}", catalog.partition().topic_id));
        // If the disk is full, the next pass writes the file.
        let moved = catalog.move_to(&path);
        self.deleted.lock().insert(path, Arc::clone(catalog));
        Ok(moved?)
    }

    pub(super) fn check_bucket(&self) -> Result<(), TieredError> {
        self.tiered_logs().iter().try_for_each(TieredLog::check_bucket)
    }

    /// Runs one pass over all logs, and returns the first failure.
    pub(super) fn run(&self) -> Result<()> {
        let _pass = self.pass.lock();
        // One log's segments also identify the bucket for the logs that have none yet.
        self.check_bucket()?;
        let mut result = Ok(());
        for log in self.tiered_logs() {
            match log.run_leader(&|| true).map_err(Error::from) {
                // The log was deleted or the store closed.
                Err(error) if error.kind() == ErrorKind::Closed => {}
                done => result = result.and(done),
            }
        }
        let deleted = self.deleted.lock().clone();
        let deletions = deleted.iter().map(|(path, catalog)| {
            self.bucket.delete_all(&**catalog)?;
            self.deleted.lock().remove(path);
            fs::remove_file(path).map_err(Error::io("remove", path))
        });
        deletions.fold(result, Result::and)
    }

    fn tiered_logs(&self) -> Vec<TieredLog> {
        self.logs.lock().values().map(|(log, _)| log.clone()).collect()
    }
}
