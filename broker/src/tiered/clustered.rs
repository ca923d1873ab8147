//! Tiering in cluster mode: follows the local replicas, with the metadata topic as their catalog.

use std::sync::Arc;

use alluvium_metadata::MetadataImage;
use alluvium_record_format::Uuid;
use alluvium_tiered::{
    Catalog, PartitionId, RemoteSegment, Result, SegmentSet, TieredError, TieredLog,
};
use tokio::runtime::Handle;

use super::metadata_topic::MetadataTopic;
use super::{Disposal, Mode, Tiering, until_stopped};
use crate::blocking::spawn;
use crate::error::chain;
use crate::replicas::Partition;
use crate::topic::{METADATA_TOPIC, REMOTE_STORAGE, is_internal};

impl Tiering {
    /// Starts, wakes or stops tiering after a replica's role or config has changed.
    pub(crate) fn update(self: &Arc<Self>, image: &MetadataImage, partition: Arc<Partition>) {
        let (key, log) = (partition.key(), &partition.log);
        let Some(topic) = self.metadata.as_ref().filter(|_| log.config().remote_storage()) else {
            return;
        };
        if !is_tiered(image, key.0) {
            self.release(&partition, log.config().tiering().delete_on_disable);
            if let Err(error) = log.tiering().disable_tiering() {
                tracing::error!(log = log.name(), error = chain(&error), "cannot disable tiering");
            }
        } else if let Some(entry) = self.entry(key) {
            entry.wake.notify_one();
        } else {
            let id = PartitionId::new(partition.name.topic(), key.0, key.1);
            let catalog = Arc::new(TopicCatalog { topic: Arc::clone(topic), id: id.clone() });
            let (bucket, shared) = (self.bucket.clone(), Arc::clone(&catalog));
            let log = TieredLog::new(log.clone(), bucket, id, shared, self.node_id);
            self.insert(key, log, Mode::Replica(partition, catalog));
        }
    }

    /// Stops tiering a replica that is about to be removed.
    pub(crate) fn remove(&self, partition: &Partition) {
        let Some(topic) = &self.metadata else { return };
        // An earlier committed image had the topic ID, so its absence proves the deletion.
        self.release(partition, topic.cluster.image().topic_by_id(partition.topic_id).is_none());
    }

    /// Stops tiering. As in Kafka, only the leader deletes obsolete remote segments.
    fn release(&self, partition: &Partition, is_obsolete: bool) {
        let Some(entry) = self.entry(partition.key()) else { return };
        let disposal = match &entry.mode {
            Mode::Replica(_, catalog) if is_obsolete && entry.leadership().is_some() => {
                Disposal::DeleteReplicated(Arc::clone(catalog))
            }
            _ => Disposal::Keep,
        };
        self.retire(partition.key(), disposal);
    }

    pub(super) async fn delete_replicated(
        &self,
        catalog: &Arc<TopicCatalog>,
    ) -> anyhow::Result<()> {
        let (bucket, obsolete) = (self.bucket.clone(), Obsolete(Arc::clone(catalog)));
        if !obsolete.is_tiered_again() {
            catalog.catch_up().await?;
            self.blocking(&self.copiers, move || bucket.delete_all(&obsolete)).await?;
        }
        Ok(())
    }
}

/// Returns whether a topic exists and is tiered. As in Kafka, internal topics never are.
fn is_tiered(image: &MetadataImage, topic_id: Uuid) -> bool {
    image.topic_by_id(topic_id).is_some_and(|topic| {
        let value = image.topic_configs(topic.name()).get(REMOTE_STORAGE);
        value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
            && !is_internal(topic.name())
            && topic.name() != METADATA_TOPIC
    })
}

/// One partition's view of the metadata topic.
#[derive(Debug)]
pub(super) struct TopicCatalog {
    topic: Arc<MetadataTopic>,
    id: PartitionId,
}

impl TopicCatalog {
    pub(super) async fn catch_up(&self) -> Result<()> {
        self.topic.catch_up(&self.id).await.map_err(failed("read"))
    }
}

impl Catalog for TopicCatalog {
    fn segments(&self) -> Result<SegmentSet> {
        self.topic.segments(&self.id).ok_or(TieredError::NotReady)
    }

    fn record(&self, segment: &RemoteSegment) -> Result<()> {
        let (topic, segment) = (Arc::clone(&self.topic), segment.clone());
        let write = async move { topic.record(&segment).await.map_err(failed("write to")) };
        let task = spawn(until_stopped(&self.topic.stopping, write));
        Handle::current().block_on(task).ok().flatten().unwrap_or(Err(TieredError::Closed))
    }
}

fn failed(action: &str) -> impl Fn(anyhow::Error) -> TieredError {
    move |error| TieredError::Catalog(format!("cannot {action} {METADATA_TOPIC}: {error:#}").into())
}

/// A catalog that refuses further deletions once its topic is tiered again.
#[derive(Debug)]
struct Obsolete(Arc<TopicCatalog>);

impl Obsolete {
    fn is_tiered_again(&self) -> bool {
        is_tiered(&self.0.topic.cluster.image(), self.0.id.topic_id)
    }
}

impl Catalog for Obsolete {
    fn segments(&self) -> Result<SegmentSet> {
        self.0.segments()
    }

    fn record(&self, segment: &RemoteSegment) -> Result<()> {
        if self.is_tiered_again() { Err(TieredError::NotReady) } else { self.0.record(segment) }
    }
}
