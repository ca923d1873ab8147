//! Finds the partitions that requests name, in either mode.

use std::sync::Arc;

use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::Lane;
use alluvium_record_format::Uuid;
use kafka_protocol::ResponseError;

use crate::blocking;
use crate::error::ApiError;
use crate::replicas::{Partition, Share, TopicRef};
use crate::state::{BrokerState, Mode};
use crate::store::Topics;
use crate::topic::Topic;

/// A partition on this broker.
#[derive(Clone, Debug)]
pub(super) enum Local {
    /// The only replica, on a standalone broker: a topic and a partition that it has. A clone of
    /// each log would move its reference counts between the cores with every handover.
    Sole(Arc<Topic>, i32),
    Replica(Arc<Partition>),
}

impl Local {
    pub(super) fn find(
        state: &BrokerState,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Self, ApiError> {
        Self::find_after(&mut None, state, topic, index)
    }

    /// Like [`Self::find`], but reuses the `last` topic, because requests group their partitions.
    pub(super) fn find_after(
        last: &mut Option<Arc<Topic>>,
        state: &BrokerState,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Self, ApiError> {
        last.take_if(|last| match topic {
            TopicRef::Name(name) => *last.name != *name,
            TopicRef::Id(id) => last.id != id,
        });
        let found = match &state.mode {
            Mode::Cluster { replicas, .. } => {
                return Ok(Self::Replica(replicas.find(topic, index)?));
            }
            Mode::Standalone(own) => match last {
                Some(found) => found,
                None => last.insert(find(&own.topics, topic)?),
            },
        };
        found.log(index).ok_or(ResponseError::UnknownTopicOrPartition)?;
        Ok(Self::Sole(Arc::clone(found), index))
    }

    pub(super) fn log(&self) -> &Log {
        match self {
            Self::Sole(topic, index) => topic.log(*index).expect("a topic is immutable"),
            Self::Replica(partition) => &partition.log,
        }
    }

    /// Returns the replica, which only a cluster member has.
    pub(super) fn into_replica(self) -> Result<Arc<Partition>, ApiError> {
        match self {
            Self::Sole(..) => Err(ResponseError::NotLeaderOrFollower.into()),
            Self::Replica(partition) => Ok(partition),
        }
    }

    /// Returns the topic's name and ID.
    pub(super) fn topic(&self) -> (&str, Uuid) {
        match self {
            Self::Sole(topic, _) => (&topic.name, topic.id),
            Self::Replica(partition) => (partition.name.topic(), partition.topic_id),
        }
    }

    /// Replaces the storage error that a standalone log returns once its topic has been deleted.
    pub(super) fn unless_deleted(
        &self,
        state: &BrokerState,
        named: TopicRef<'_>,
        error: ApiError,
    ) -> ApiError {
        match &state.mode {
            Mode::Standalone(own) if own.topics.by_id(self.topic().1).is_none() => {
                named.unknown().into()
            }
            _ => error,
        }
    }
}

pub(super) fn find(topics: &Topics, topic: TopicRef<'_>) -> Result<Arc<Topic>, ResponseError> {
    let found = match topic {
        TopicRef::Name(name) => topics.by_name(name),
        TopicRef::Id(id) => topics.by_id(id),
    };
    found.ok_or_else(|| topic.unknown())
}

/// Runs `work` on each partition that is not an error; see [`blocking::by_disk`].
pub(super) async fn by_disk<I: Send + 'static, T: Send + 'static, E: Send + 'static>(
    state: &BrokerState,
    partitions: Vec<Result<(Local, I), E>>,
    lane: fn(&Log) -> Lane,
    work: impl Fn(Local, I) -> Result<T, E> + Copy + Send + 'static,
) -> Vec<Result<T, E>> {
    let place = |it: (Local, I)| (it.0.log().disk().clone(), lane(it.0.log()), it);
    let inputs = partitions.into_iter().map(|it| it.map(place).map_err(Err)).collect();
    let all = move |all: Vec<_>| all.into_iter().map(|(local, it)| work(local, it)).collect();
    blocking::by_disk(inputs, Some(&state.usage), all).await
}

/// Allows a request to wait. A standalone broker needs no quota, because the request keeps its
/// share of the memory budget.
pub(super) fn admit_wait(state: &BrokerState, partitions: usize) -> Option<Share> {
    state.replicas().map_or_else(|| Some(Share::default()), |it| it.limits.admit_wait(partitions))
}
