//! Removes the directory of a log whose creation hit a shortage. The next startup would load it
//! without its config.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log::tasks::TaskKind;
use alluvium_recovery::{FileAction, FileError, TopicPartition};
use alluvium_segment::PartitionDirName;

use super::Shared;
use super::data_dir::DataDir;
use super::scope::Scope;

/// A partition directory that this manager created and that never accepted a record.
#[derive(Debug)]
pub(super) struct Unmade {
    pub(super) dir: Arc<DataDir>,
    pub(super) partition: TopicPartition,
    pub(super) path: PathBuf,
}

impl Shared {
    /// Removes the directory now, or on a later tick. The caller holds the `changing` lock.
    pub(super) fn unmake(&self, unmade: Unmade) {
        let Unmade { dir, partition, path } = &unmade;
        let name = PartitionDirName::new(partition.topic(), partition.partition());
        let deleted = path.with_file_name(name.to_delete(self.unique()).to_string());
        // A removal needs no space. It needs a descriptor if the directory has files; a rename does
        // not, but each retry of the creation would then leave one more directory.
        let removed = std::fs::remove_dir(path).or_else(|_| std::fs::remove_dir_all(path));
        let removed = removed.or_else(|_| {
            let renamed = self.pool.io().rename(path, &deleted);
            renamed.map(|()| self.queue_deletion(dir, deleted, Vec::new()))
        });
        match removed.map_err(|error| FileError::io(path, FileAction::Remove, error)) {
            Err(error) if dir.health().tolerates(&error) => {
                self.tasks.failed(TaskKind::Deletion, &path.display().to_string(), &error);
                self.unmade.lock().push(unmade);
            }
            _ => self.tasks.forget(&path.display().to_string()),
        }
    }

    /// Cancels the removal of `path`, because a later creation has succeeded there.
    pub(super) fn keep_unmade(&self, path: &Path) {
        if self.unmade.lock().extract_if(.., |it| it.path == path).count() > 0 {
            self.tasks.forget(&path.display().to_string());
        }
    }

    /// Repeats the failed removals in `dir`, except for partitions that are being changed.
    pub(super) fn retry_unmade(&self, dir: &Arc<DataDir>) {
        let is_in_dir = |it: &Unmade| Arc::ptr_eq(&it.dir, dir);
        let name = |it: &Unmade| is_in_dir(it).then(|| it.partition.clone());
        let partitions: Vec<_> = self.unmade.lock().iter().filter_map(name).collect();
        for partition in partitions {
            if let Some(_changing) = self.changing.try_lock(Scope::partition(&partition))
                && self.check_running().is_ok()
            {
                self.unmake_again(|it| is_in_dir(it) && it.partition == partition);
            }
        }
    }

    /// Repeats the failed removals for which the caller holds the `changing` lock.
    pub(super) fn unmake_again(&self, is_locked: impl Fn(&Unmade) -> bool) {
        let waiting: Vec<_> = self.unmade.lock().extract_if(.., |it| is_locked(it)).collect();
        waiting.into_iter().filter(|it| it.dir.is_live()).for_each(|it| self.unmake(it));
    }
}
