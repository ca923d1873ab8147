//! The identity, object keys and metadata of a remote segment.

use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, Uuid};
use alluvium_recovery::EpochEntry;

/// A partition of one incarnation of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[doc(alias = "TopicIdPartition")]
pub struct PartitionId {
    /// The topic name.
    pub topic: String,
    /// The topic ID.
    pub topic_id: Uuid,
    /// The partition number.
    pub partition: i32,
}

impl PartitionId {
    /// Creates an ID.
    pub fn new(topic: impl Into<String>, topic_id: Uuid, partition: i32) -> Self {
        Self { topic: topic.into(), topic_id, partition }
    }

    /// Returns the name of the partition's local directory: `TOPIC-PARTITION`.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Returns the directory of the partition's objects: `TOPIC-ID/PARTITION`.
    #[must_use]
    pub fn dir(&self) -> String {
        format!("{}-{}/{}", self.topic, self.topic_id, self.partition)
    }

    pub(crate) fn parse(dir: &str) -> Option<Self> {
        let (topic, partition) = dir.split_once('/')?;
        let (topic, id) = split_id(topic)?;
        alluvium_segment::validate_topic(topic).ok()?;
        Some(Self::new(topic, id, partition.parse().ok().filter(|number| *number >= 0)?))
    }
}

/// One of the three objects of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ObjectKind {
    /// The record batches.
    Log,
    /// The indexes, the producer snapshot and the leader epochs.
    Indexes,
    /// The description of the other two. It is written last and deleted first.
    Manifest,
}

impl ObjectKind {
    /// All kinds, in deletion order.
    pub(crate) const ALL: [Self; 3] = [Self::Manifest, Self::Indexes, Self::Log];

    const fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Indexes => "indexes",
            Self::Manifest => "rsm-manifest",
        }
    }
}

/// Identifies one upload attempt of a segment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct SegmentKey {
    /// The partition.
    pub partition: PartitionId,
    /// The segment's base offset.
    pub start_offset: Offset,
    /// The ID of the attempt.
    pub id: Uuid,
    /// The key prefix that the plugin recorded in Kafka's custom metadata. It replaces the
    /// bucket's. Manifests and local catalogs do not store it.
    pub prefix: Option<Arc<str>>,
}

impl SegmentKey {
    /// Creates a key.
    #[must_use]
    pub const fn new(partition: PartitionId, start_offset: Offset, id: Uuid) -> Self {
        Self { partition, start_offset, id, prefix: None }
    }

    /// Creates the key of a new attempt.
    #[must_use]
    pub fn random(partition: PartitionId, start_offset: Offset) -> Self {
        Self::new(partition, start_offset, random_id())
    }

    /// Parses the result of [`object`](Self::object). Returns `None` for any other text.
    #[must_use]
    pub fn parse(object: &str) -> Option<(Self, ObjectKind)> {
        let (dir, name) = object.rsplit_once('/')?;
        let (start, id) = split_id(name.split_once('.')?.0)?;
        let start = Offset::new(start.parse().ok().filter(|start| *start >= 0)?);
        let key = Self::new(PartitionId::parse(dir)?, start, id);
        let kind = ObjectKind::ALL.into_iter().find(|kind| key.object(*kind) == object)?;
        Some((key, kind))
    }

    /// Returns an object's key, relative to the bucket's URL and key prefix.
    #[must_use]
    pub fn object(&self, kind: ObjectKind) -> String {
        let (dir, start) = (self.partition.dir(), self.start_offset.get());
        format!("{dir}/{start:020}-{}.{}", self.id, kind.extension())
    }
}

/// Splits `NAME-ID`. Both parts can contain dashes.
fn split_id(text: &str) -> Option<(&str, Uuid)> {
    let (name, id) = text.split_at_checked(text.len().checked_sub(22)?)?;
    Some((name.strip_suffix('-')?, Uuid::parse(id)?))
}

pub(crate) fn random_id() -> Uuid {
    Uuid::from_bytes(uuid::Uuid::new_v4().into_bytes())
}

/// The lifecycle of a remote segment, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum SegmentState {
    /// Some objects may exist.
    CopyStarted,
    /// All objects are durable. Only this state is readable.
    CopyFinished,
    /// Some objects may remain.
    DeleteStarted,
    /// No objects remain.
    DeleteFinished,
}

impl SegmentState {
    /// Returns Kafka's number for the state.
    #[must_use]
    pub const fn id(self) -> i8 {
        self as i8
    }

    /// Converts Kafka's number.
    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        let all =
            [Self::CopyStarted, Self::CopyFinished, Self::DeleteStarted, Self::DeleteFinished];
        all.into_iter().find(|state| state.id() == id)
    }
}

/// The metadata of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "RemoteLogSegmentMetadata")]
pub struct RemoteSegment {
    /// The partition, base offset and ID.
    pub key: SegmentKey,
    /// The last offset, inclusive.
    pub end_offset: Offset,
    /// The size of the original `.log` file.
    pub size_bytes: u32,
    /// The largest record timestamp.
    pub max_timestamp: Timestamp,
    /// The broker that made the change.
    pub broker_id: i32,
    /// The time of the change.
    pub event_timestamp: Timestamp,
    /// The leader epochs within the segment, oldest first.
    pub epochs: Vec<EpochEntry>,
    /// False if the segment is known to contain no abort marker.
    pub has_txn_index: bool,
    /// The lifecycle state.
    pub state: SegmentState,
    /// The CRC-32C of the `.indexes` object. Kafka's metadata and manifests do not store it.
    pub indexes_crc: Option<u32>,
}

impl RemoteSegment {
    /// Creates the metadata of a started copy in epoch 0, without timestamps or a broker.
    #[must_use]
    pub fn new(key: SegmentKey, end_offset: Offset, size_bytes: u32) -> Self {
        Self {
            epochs: vec![EpochEntry::new(LeaderEpoch::new(0), key.start_offset)],
            key,
            end_offset,
            size_bytes,
            max_timestamp: Timestamp::new(-1),
            broker_id: -1,
            event_timestamp: Timestamp::new(-1),
            has_txn_index: true,
            state: SegmentState::CopyStarted,
            indexes_crc: None,
        }
    }

    /// Returns the offset after the segment.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        Offset::new(self.end_offset.get().saturating_add(1))
    }

    /// Sets [`epochs`](Self::epochs) to the segment's part of a log's epoch history.
    pub fn set_epochs(&mut self, history: &[EpochEntry]) {
        let first =
            EpochEntry::new(epoch_at(history, self.key.start_offset), self.key.start_offset);
        let is_later =
            |it: &&EpochEntry| it.epoch > first.epoch && it.start_offset <= self.end_offset;
        self.epochs = [first].iter().chain(history.iter().filter(is_later)).copied().collect();
    }
}

/// Returns the epoch of `offset`. An offset before the history counts as its first epoch, or as 0.
pub(crate) fn epoch_at(history: &[EpochEntry], offset: Offset) -> LeaderEpoch {
    let after = history.partition_point(|entry| entry.start_offset <= offset);
    history.get(after.saturating_sub(1)).map_or(LeaderEpoch::new(0), |entry| entry.epoch)
}
