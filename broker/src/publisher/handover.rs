//! The calls from the control plane to the data plane.

use std::sync::Arc;

use alluvium_metadata::MetadataImage;
use alluvium_recovery::TopicPartition;

pub(crate) use crate::replicas::Hosted;
use crate::state::Node;

pub(super) fn apply(node: &Arc<Node>, image: &MetadataImage, changed: &[Hosted]) {
    node.replicas.apply(node, image, changed);
    if let Some(tiering) = &node.tiering {
        let replicas = changed.iter().filter_map(|it| node.replicas.partition(&it.partition));
        replicas.for_each(|replica| tiering.update(image, replica));
    }
}

pub(super) fn remove(node: &Node, partitions: &[TopicPartition]) {
    for partition in partitions {
        if let Some((tiering, replica)) =
            node.tiering.as_ref().zip(node.replicas.partition(partition))
        {
            tiering.remove(&replica);
        }
        node.replicas.remove(partition);
    }
}
