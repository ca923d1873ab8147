//! Opens an unreplicated log with a local catalog, and reconciles the two.

use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_record_format::Uuid;
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::PartitionDirName;

use crate::segment::random_id;
use crate::{
    Bucket, Catalog, LocalCatalog, PartitionId, RemoteSegment, Result, SegmentState, TieredError,
    TieredLog,
};

impl TieredLog {
    /// Opens or creates the catalog of an unreplicated log. Sends no request.
    ///
    /// Call this before the first append, and again after truncating the log. Uploaded segments
    /// past the log end are dropped from the catalog, but their objects are kept.
    ///
    /// A new catalog uses `topic_id`, or else the ID in `partition.metadata`, or else a random one.
    ///
    /// # Errors
    ///
    /// Returns `Inconsistent` if the catalog or the local segments have been lost, or if the
    /// catalog is another partition's. Also fails like [`LocalCatalog::open`].
    pub fn standalone(
        log: Log,
        bucket: Bucket,
        catalog_path: impl AsRef<Path>,
        topic_id: Option<Uuid>,
        broker_id: i32,
    ) -> Result<(Self, Arc<LocalCatalog>)> {
        let path = catalog_path.as_ref();
        let catalog = match LocalCatalog::open(path)? {
            Some(catalog) => Arc::new(catalog),
            None => Arc::new(create_catalog(&log, path, topic_id)?),
        };
        let partition = catalog.partition().clone();
        if topic_id.is_some_and(|id| id != partition.topic_id) {
            let reason = format!("{} belongs to topic ID {}", path.display(), partition.topic_id);
            return Err(TieredError::inconsistent(log.name(), reason));
        }
        // A copy of a partition directory would delete the original's objects.
        let PartitionId { topic, partition: index, .. } = &partition;
        let name = PartitionDirName::parse(log.name());
        if name.is_none_or(|it| *it.topic != **topic || it.partition != *index) {
            let reason = format!(
                "{} belongs to {topic}-{index}; a tiered partition cannot be copied or renamed",
                path.display()
            );
            return Err(TieredError::inconsistent(log.name(), reason));
        }
        bucket.expect_segments(&catalog.segments()?);
        forget_truncated(&log, &catalog)?;
        let tiered = Self::new(log, bucket, partition, Arc::clone(&catalog) as _, broker_id);
        let tiered = Self { is_replicated: false, ..tiered };
        // The checkpoint of the log start offset can lag after a crash.
        tiered.raise_log_start(tiered.first_stored()?.min(catalog.expired_until()))?;
        Ok((tiered, catalog))
    }
}

fn create_catalog(log: &Log, path: &Path, topic_id: Option<Uuid>) -> Result<LocalCatalog> {
    let (start, local) = (log.log_start_offset(), log.local_log_start_offset());
    if start < local {
        let reason = format!(
            "offsets {start}..{local} are remote, but the catalog {} is missing; \
             rebuild the partition with `alluvium restore`",
            path.display()
        );
        return Err(TieredError::inconsistent(log.name(), reason));
    }
    let name = PartitionDirName::parse(log.name())
        .filter(|name| alluvium_segment::validate_topic(&name.topic).is_ok())
        .ok_or_else(|| TieredError::inconsistent(log.name(), "its name is not TOPIC-PARTITION"))?;
    let stored = PartitionMetadata::read(log.dir().io(), &log.dir().path())?;
    let topic_id = topic_id.or(stored.map(|it| it.topic_id)).unwrap_or_else(random_id);
    LocalCatalog::create_at(path, PartitionId::new(name.topic, topic_id, name.partition), start)
}

/// Drops the segments past the log end, which would hide new records with the same offsets.
fn forget_truncated(log: &Log, catalog: &LocalCatalog) -> Result<()> {
    let (segments, end) = (catalog.segments()?, log.log_end_offset());
    let is_ahead =
        |it: &&Arc<RemoteSegment>| it.state == SegmentState::CopyFinished && it.end_offset >= end;
    for segment in segments.iter().filter(is_ahead) {
        if end == log.log_start_offset() {
            let reason = format!(
                "the local log is empty, but offset {} was uploaded; \
                 rebuild the partition with `alluvium restore`",
                segment.end_offset
            );
            return Err(TieredError::inconsistent(log.name(), reason));
        }
        let object = segment.key.object(crate::ObjectKind::Log);
        tracing::warn!(log = log.name(), %end, object, "the log was truncated below an upload");
        catalog.record(&RemoteSegment {
            state: SegmentState::DeleteFinished,
            ..(**segment).clone()
        })?;
    }
    Ok(())
}
