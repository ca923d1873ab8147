//! Finds the standalone broker's topics as requests name them.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use crate::error::ApiError;
use crate::replicas::TopicRef;
use crate::store::Topics;
use crate::topic::Topic;

pub(super) fn find(topics: &Topics, topic: TopicRef<'_>) -> Result<Arc<Topic>, ResponseError> {
    let found = match topic {
        TopicRef::Name(name) => topics.by_name(name),
        TopicRef::Id(id) => topics.by_id(id),
    };
    found.ok_or_else(|| topic.unknown())
}

/// Replaces the storage error that a log returns once `topic` has been deleted.
pub(super) fn unless_deleted(
    topics: &Topics,
    named: TopicRef<'_>,
    topic: &Topic,
    error: ApiError,
) -> ApiError {
    if topics.by_id(topic.id).is_some() { error } else { named.unknown().into() }
}
