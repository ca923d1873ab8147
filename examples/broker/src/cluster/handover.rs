//! The calls from the control plane to the data plane.

use std::sync::Arc;

use alluvium_metadata::MetadataImage;
use alluvium_recovery::TopicPartition;

use crate::broker::Node;
pub(crate) use crate::replicas::Hosted;

pub(super) fn apply(node: &Arc<Node>, image: &MetadataImage, changed: &[Hosted]) {
    node.replicas.apply(node, image, changed);
}

pub(super) fn remove(node: &Node, partitions: &[TopicPartition]) {
    for partition in partitions {
        node.replicas.remove(partition);
    }
}

pub(super) async fn stop(node: &Node) {
    node.replicas.stop().await;
}
