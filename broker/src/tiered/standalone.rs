//! Tiering in standalone mode, where each partition directory has its own catalog.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{Io, files};
use alluvium_tiered::{LocalCatalog, PartitionId, Result, TieredLog};

use super::{Disposal, Key, Mode, Tiering, until_stopped};
use crate::blocking::spawn;
use crate::topic::Topic;

/// The catalog of a deleted partition, and its file.
#[derive(Clone, Debug)]
pub(crate) struct Deletion(Arc<LocalCatalog>, PathBuf);

impl Tiering {
    /// Opens or creates the catalogs of a tiered topic's new partitions.
    pub(crate) fn attach(self: &Arc<Self>, topic: &Topic) -> Result<()> {
        for (index, log) in topic.partitions() {
            let key = (topic.id, index);
            let is_new = |log: &&Log| log.config().remote_storage() && self.entry(key).is_none();
            let Some(log) = log.filter(is_new) else { continue };
            let path = log.dir().path().join(LocalCatalog::FILE_NAME);
            if !path.exists() {
                correct_log_start(log, &TopicPartition::new(&*topic.name, index))?;
            }
            let (log, bucket) = (log.clone(), self.bucket.clone());
            // An existing catalog keeps its ID, because `store` may have chosen it.
            let (log, catalog) = TieredLog::standalone(log, bucket, path, None, self.node_id)?;
            self.insert(key, log, Mode::Standalone(catalog));
        }
        Ok(())
    }

    /// Moves the catalog out of a partition directory that is about to be deleted.
    pub(crate) fn prepare_deletion(&self, key: Key) -> Result<Option<Deletion>> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        let Mode::Standalone(catalog) = &entry.mode else { return Ok(None) };
        let name = format!("alluvium-{}-{}.{}", key.0, key.1, files::DELETED_CATALOG_EXTENSION);
        let path = entry.log.log().dir().path().with_file_name(name);
        catalog.move_to(&path)?;
        Ok(Some(Deletion(Arc::clone(catalog), path)))
    }

    /// Starts deleting the remote segments of a partition whose directory has been deleted.
    pub(crate) fn commit_deletion(&self, key: Key, deletion: Deletion) {
        deletion.0.mark_deleted();
        self.retire(key, Disposal::DeleteStandalone(deletion));
    }

    /// Continues the interrupted deletions in a log directory. Call this before `attach`.
    pub(crate) fn resume_deletions(self: &Arc<Self>, dir: &Path) -> anyhow::Result<()> {
        for file in fs::read_dir(dir)? {
            let path = file?.path();
            if path.extension().is_none_or(|it| it != files::DELETED_CATALOG_EXTENSION) {
                continue;
            }
            let Some(catalog) = LocalCatalog::open_deleted(&path)? else { continue };
            let PartitionId { topic, partition, .. } = catalog.partition();
            let name = format!("{topic}-{partition}");
            let disposal = Disposal::DeleteStandalone(Deletion(Arc::new(catalog), path));
            let tiering = Arc::clone(self);
            let task = async move { tiering.dispose(&name, &disposal).await };
            spawn(until_stopped(&self.stopping, task));
        }
        Ok(())
    }

    pub(super) async fn delete_standalone(&self, deletion: &Deletion) -> anyhow::Result<()> {
        let (bucket, Deletion(catalog, path)) = (self.bucket.clone(), deletion.clone());
        let work = move || bucket.delete_all(&*catalog).map(|()| fs::remove_file(path));
        Ok(self.blocking(&self.copiers, work).await??)
    }
}

/// Starts a log at its first segment if it has never been tiered. Loading assumes offset 0 for a
/// tiered log without a checkpoint entry, which would look like a lost catalog.
fn correct_log_start(log: &Log, name: &TopicPartition) -> Result<()> {
    let (path, local) = (log.dir().path(), log.local_log_start_offset());
    if let Some(dir) = path.parent().filter(|_| log.log_start_offset() < local)
        && OffsetCheckpoint::read(&Io::new(), CheckpointKind::LogStart, dir)?.offset(name).is_none()
    {
        log.increment_log_start_offset(local)?;
    }
    Ok(())
}
