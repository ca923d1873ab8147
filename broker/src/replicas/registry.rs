//! Lookup of local replicas by topic name or ID.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use alluvium_metadata::{MetadataImage, TopicImage};
use alluvium_record_format::Uuid;
use alluvium_recovery::TopicPartition;
use kafka_protocol::ResponseError;

use super::{Partition, Replicas};

/// A topic as a request names it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TopicRef<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl TopicRef<'_> {
    pub(crate) fn in_image(self, image: &MetadataImage) -> Option<&TopicImage> {
        match self {
            Self::Name(name) => image.topic(name),
            Self::Id(id) => image.topic_by_id(id),
        }
    }
}

impl Replicas {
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
        Err(match (topic.in_image(&image), topic) {
            (Some(known), _) if known.partition(index).is_some() => {
                ResponseError::NotLeaderOrFollower
            }
            (None, TopicRef::Id(_)) => ResponseError::UnknownTopicId,
            _ => ResponseError::UnknownTopicOrPartition,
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
