//! Moves the coordinator topics to the Java brokers, which run the coordinators.
//!
//! With too few of them, Alluvium brokers remain as followers and hand the leadership back.

use std::collections::HashMap;
use std::time::Duration;

use alluvium_metadata::{BrokerImage, MetadataImage, TopicImage};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, TopicName,
};
use tokio::time::{sleep, timeout};

use super::connection::check;
use super::{CallError, Cluster, Phase};
use crate::topic::OFFSETS_TOPIC;

pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";
const SHARE_TOPIC: &str = "__share_group_state";
/// The coordinator topics, indexed by the key type of `FindCoordinator`.
pub(crate) const INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_TOPIC];

/// The time for a reassignment to appear in the metadata before it is requested again.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The longest wait after the controller has denied a move.
const DENIED_RETRY: Duration = Duration::from_mins(1);

/// The reassignment of one partition.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) partition: i32,
    /// `None` cancels the running reassignment.
    pub(super) to: Option<Vec<i32>>,
}

/// Returns the registered Java brokers. A broker that is down counts until it is unregistered.
pub(crate) fn java_brokers(image: &MetadataImage) -> impl Iterator<Item = &BrokerImage> {
    image.brokers().filter(|broker| !broker.is_alluvium())
}

pub(super) const fn is_active(broker: &BrokerImage) -> bool {
    !broker.fenced && !broker.in_controlled_shutdown
}

fn is_alluvium(image: &MetadataImage, id: i32) -> bool {
    image.broker(id).is_some_and(BrokerImage::is_alluvium)
}

pub(super) async fn run(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.reached(Phase::Running).await;
    let mut metadata = cluster.metadata.clone();
    let mut warned = Vec::new();
    loop {
        let image = metadata.borrow_and_update().image.clone();
        let current = warnings(&image, cluster.settings.offsets_topic.replication_factor);
        for warning in current.iter().filter(|it| !warned.contains(*it)) {
            tracing::warn!(target: "alluvium_broker::cluster", "{warning}");
        }
        warned = current;
        // One broker acts for all, so that their requests do not replace each other.
        let first = image.brokers().find(|it| it.is_alluvium() && is_active(it));
        let is_first = first.is_some_and(|it| it.id == cluster.node_id);
        let (mut is_settled, mut is_denied) = (true, false);
        for topic in INTERNAL_TOPICS.into_iter().filter(|_| is_first) {
            let Some(state) = image.topic(topic) else { continue };
            let (moves, electable) = (plan(&image, state), electable(&image, state));
            is_settled &= moves.is_empty() && electable.is_empty();
            let elected = elect(cluster, topic, electable).await;
            match reassign(cluster, topic, &moves).await.and(elected) {
                Ok(()) => {}
                Err(CallError::Rejected(ResponseError::ClusterAuthorizationFailed)) => {
                    tracing::warn!(
                        topic,
                        "cannot move an internal topic; grant this broker's principal `Alter` on \
                         the cluster"
                    );
                    is_denied = true;
                }
                Err(error) => {
                    tracing::warn!(topic, %error, "cannot move an internal topic; retrying");
                }
            }
        }
        let changed = metadata.wait_for(|it| !std::sync::Arc::ptr_eq(&it.image, &image));
        if is_settled {
            changed.await?;
        } else if is_denied {
            // A new ACL changes the image. The controller's `super.users` does not.
            sleep(SETTLE_TIME).await;
            timeout(DENIED_RETRY, changed).await.ok().transpose()?;
        } else {
            sleep(SETTLE_TIME).await;
        }
    }
}

/// Describes the lasting conditions that only an operator can repair.
pub(super) fn warnings(image: &MetadataImage, configured_factor: i16) -> Vec<String> {
    let mut warnings = Vec::new();
    let offsets = image.topic(OFFSETS_TOPIC).into_iter().flat_map(TopicImage::partitions);
    if let Some(factor) = offsets.map(|(_, state)| state.replicas.len()).min()
        && usize::try_from(configured_factor).is_ok_and(|configured| factor < configured)
    {
        warnings.push(format!(
            "the replication factor of {OFFSETS_TOPIC} is {factor}, but \
             `offsets.topic.replication.factor` is {configured_factor}; reassign the internal \
             topics to more brokers"
        ));
    }
    if image.topic(SHARE_TOPIC).is_some() {
        warnings.push(
            "the cluster has share groups, whose consumers fail on the partitions that this \
             broker leads; keep their topics on Java brokers"
                .to_owned(),
        );
    }
    let java: Vec<_> = java_brokers(image).map(|it| it.id).collect();
    if !java.is_empty() && !java_brokers(image).any(is_active) {
        warnings.push(format!(
            "groups and transactions have no coordinator until one of the Java brokers {java:?} is \
             running"
        ));
    }
    let stranded = image.topics().find_map(|topic| {
        let (index, _) = topic.partitions().find(|(_, it)| {
            it.isr.is_empty() && it.elr.is_empty() && it.last_known_elr.is_empty()
        })?;
        Some(format!(
            "{}-{index} has no replica that is known to have every acknowledged record, and stays \
             offline until an unclean election; back up its replicas, and elect the one with the \
             highest leader epoch and end offset in `alluvium epochs`",
            topic.name()
        ))
    });
    warnings.extend(stranded);
    warnings
}

/// Replaces each Alluvium replica with a Java broker, for as long as an unused one is registered.
/// The remaining ones go to the end of the list.
pub(super) fn plan(image: &MetadataImage, topic: &TopicImage) -> Vec<Move> {
    let is_java = |id: &i32| image.broker(*id).is_some_and(|it| !it.is_alluvium());
    let is_running = |id: &i32| image.broker(*id).is_some_and(is_active);
    let rack = |id: &i32| image.broker(*id).and_then(|it| it.rack.as_ref());
    let mut load: HashMap<i32, usize> = HashMap::new();
    for id in topic.partitions().flat_map(|(_, state)| &state.replicas) {
        *load.entry(*id).or_default() += 1;
    }
    let mut moves = Vec::new();
    for (partition, state) in topic.partitions() {
        if !state.replicas.iter().any(|id| is_alluvium(image, *id)) {
            continue;
        }
        let mut from = state.replicas.clone();
        from.retain(|id| !state.removing_replicas.contains(id));
        // The controller rejects an unregistered broker, and a running move would wait for it.
        let mut to: Vec<_> = from.iter().copied().filter(is_java).collect();
        while to.len() < from.len() {
            let unused = java_brokers(image).filter(|it| !to.contains(&it.id));
            let best = unused.min_by_key(|it| {
                let shares_rack = to.iter().any(|id| rack(id) == it.rack.as_ref());
                // Prefer a running broker, and then an unused rack.
                (!is_active(it), shares_rack, load.get(&it.id).copied())
            });
            let Some(best) = best else { break };
            *load.entry(best.id).or_default() += 1;
            to.push(best.id);
        }
        if !to.iter().any(is_running) {
            continue;
        }
        if state.leader.is_some_and(|id| is_alluvium(image, id)) {
            to.sort_by_key(|id| (!is_running(id), !state.isr.contains(id)));
        }
        let missing = from.len() - to.len();
        let own = from.iter().copied().filter(|id| is_alluvium(image, *id));
        let mut own: Vec<_> = own.collect();
        if own.len() > missing {
            own.sort_by_key(|id| !state.isr.contains(id));
        }
        // These replace unregistered brokers.
        let spare = image.brokers().filter(|it| it.is_alluvium() && !from.contains(&it.id));
        to.extend(own.into_iter().chain(spare.map(|it| it.id)).take(missing));
        // A request that adds no replica leaves the controller waiting for the earlier additions.
        let adding = &state.adding_replicas;
        let must_cancel = adding.iter().any(|id| !to.contains(id))
            && to.iter().all(|id| state.replicas.contains(id));
        // Without an original replica in sync, cancelling could cause an unclean election.
        if must_cancel && state.isr.iter().any(|id| !adding.contains(id)) {
            moves.push(Move { partition, to: None });
        } else if !must_cancel && to != from {
            moves.push(Move { partition, to: Some(to) });
        }
    }
    moves
}

/// Returns the partitions that Alluvium leads although their preferred Java replica is in sync.
///
/// They have no coordinator, and their move waits for every target broker that is down.
fn electable(image: &MetadataImage, topic: &TopicImage) -> Vec<i32> {
    let partitions = topic.partitions().filter(|(_, state)| {
        let is_ready = |id: &i32| state.isr.contains(id) && !is_alluvium(image, *id);
        state.leader.is_some_and(|id| is_alluvium(image, id))
            && state.replicas.first().is_some_and(is_ready)
    });
    partitions.map(|(index, _)| index).collect()
}

/// Requests a preferred leader election. The next image shows the result for each partition.
async fn elect(cluster: &Cluster, topic: &'static str, indexes: Vec<i32>) -> Result<(), CallError> {
    if indexes.is_empty() {
        return Ok(());
    }
    tracing::info!(topic, partitions = indexes.len(), "electing Java brokers as leaders");
    let topic = TopicPartitions::default().with_topic(TopicName(topic.into()));
    let request = ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![topic.with_partitions(indexes)]));
    check(cluster.forwarder.call(2, &request).await?.error_code)
}

async fn reassign(cluster: &Cluster, topic: &'static str, moves: &[Move]) -> Result<(), CallError> {
    if moves.is_empty() {
        return Ok(());
    }
    tracing::info!(
        topic,
        partitions = moves.len(),
        "moving internal partitions to the Java brokers"
    );
    if moves.iter().any(|it| it.to.is_none()) {
        tracing::warn!(topic, "cancelling a reassignment to an Alluvium or unregistered broker");
    }
    let partitions = moves.iter().map(|it| {
        ReassignablePartition::default()
            .with_partition_index(it.partition)
            .with_replicas(it.to.as_ref().map(|to| to.iter().copied().map(BrokerId).collect()))
    });
    let topic = ReassignableTopic::default().with_name(TopicName(topic.into()));
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![topic.with_partitions(partitions.collect())]);
    let response = cluster.forwarder.call(0, &request).await?;
    check(response.error_code)?;
    response.responses.iter().flat_map(|it| &it.partitions).try_for_each(|it| check(it.error_code))
}
