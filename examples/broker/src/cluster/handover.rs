//! The calls from the control plane to the data plane.

use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_metadata::{MetadataImage, PartitionImage};
use alluvium_record_format::Uuid;
use alluvium_recovery::TopicPartition;

use crate::broker::Node;

/// A local replica and its committed state.
#[derive(Debug)]
pub(crate) struct Hosted {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: Uuid,
    pub(crate) log: Log,
    pub(crate) state: PartitionImage,
    pub(crate) min_in_sync: u32,
}

pub(super) fn apply(_node: &Arc<Node>, _image: &MetadataImage, _changed: &[Hosted]) {}

pub(super) fn remove(_node: &Node, _partitions: &[TopicPartition]) {}

pub(super) async fn stop(_node: &Node) {}
