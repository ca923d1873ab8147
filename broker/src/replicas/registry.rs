//! Lookup of local replicas by topic name or ID.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::{MetadataImage, TopicImage};
use alluvium_record_format::Uuid;
use alluvium_recovery::TopicPartition;
use kafka_protocol::ResponseError;
use tokio::time::timeout;

use super::{Partition, Replicas};

/// A topic as a request names it.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) enum TopicRef<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl TopicRef<'_> {
    /// Returns the error for a topic that does not exist.
    pub(crate) const fn unknown(self) -> ResponseError {
        match self {
            Self::Name(_) => ResponseError::UnknownTopicOrPartition,
            Self::Id(_) => ResponseError::UnknownTopicId,
        }
    }

    pub(crate) fn in_image(self, image: &MetadataImage) -> Option<&TopicImage> {
        match self {
            Self::Name(name) => image.topic(name),
            Self::Id(id) => image.topic_by_id(id),
        }
    }
}

/// How long a request waits for a replica that is being created.
const CREATION_WAIT: Duration = Duration::from_millis(500);

impl Replicas {
    /// Waits briefly if the metadata names this broker as the leader of one of `partitions`, but
    /// the replica does not lead yet. Clients see the metadata before it is applied.
    pub(crate) async fn await_leadership<'a>(
        &self,
        mut partitions: impl Iterator<Item = (TopicRef<'a>, i32)>,
    ) {
        let (image, last_offset) = {
            let latest = self.cluster.metadata.borrow();
            if latest.end <= *self.created_end.borrow() {
                return;
            }
            (Arc::clone(&latest.image), latest.end - 1)
        };
        let is_coming = |(topic, index): (TopicRef<'_>, i32)| {
            let Some(topic) = topic.in_image(&image) else { return false };
            // By ID, because the replica of a deleted topic can still have the name.
            topic.partition(index).is_some_and(|it| it.leader == Some(self.cluster.node_id))
                && !self
                    .find(TopicRef::Id(topic.id()), index)
                    .is_ok_and(|it| it.led_since().is_some())
        };
        if partitions.any(is_coming) {
            let mut created = self.created_end.subscribe();
            timeout(CREATION_WAIT, created.wait_for(|end| *end > last_offset)).await.ok();
        }
    }

    /// Returns a local replica, or the error that tells the client whether it exists elsewhere.
    pub(crate) fn find(
        &self,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, ResponseError> {
        if let Some(partition) = self.registry.read().get(topic, index) {
            return Ok(partition);
        }
        let image = self.cluster.image();
        Err(match topic.in_image(&image).map(|it| it.partition(index)) {
            Some(Some(_)) => ResponseError::NotLeaderOrFollower,
            Some(None) => ResponseError::UnknownTopicOrPartition,
            None => topic.unknown(),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Registry {
    by_name: HashMap<String, BTreeMap<i32, Arc<Partition>>>,
    by_id: HashMap<(Uuid, i32), Arc<Partition>>,
}

impl Registry {
    pub(super) fn get(&self, topic: TopicRef<'_>, index: i32) -> Option<Arc<Partition>> {
        match topic {
            TopicRef::Name(name) => self.by_name.get(name)?.get(&index).cloned(),
            TopicRef::Id(id) => self.by_id.get(&(id, index)).cloned(),
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<Partition>> {
        self.by_name.values().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn insert(&mut self, partition: Arc<Partition>) {
        let topic = self.by_name.entry(partition.name.topic().to_owned()).or_default();
        topic.insert(partition.name.partition(), Arc::clone(&partition));
        self.by_id.insert(partition.key(), partition);
    }

    pub(super) fn remove(&mut self, name: &TopicPartition) -> Option<Arc<Partition>> {
        let topic = self.by_name.get_mut(name.topic())?;
        let partition = topic.remove(&name.partition())?;
        if topic.is_empty() {
            self.by_name.remove(name.topic());
        }
        self.by_id.remove(&partition.key())
    }
}
