//! The task that applies each image to the local logs and reports their directories.

mod leaders;
mod local_logs;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use kafka_protocol::messages::AssignReplicasToDirsRequest;
use kafka_protocol::messages::assign_replicas_to_dirs_request::{
    DirectoryData, PartitionData, TopicData,
};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use self::local_logs::{LocalLogs, Placements};
use crate::blocking::TaskSet;
use crate::cluster::{Cluster, Phase, check, wire_id};
use crate::replicas::Replicas;
use crate::state::BrokerState;

/// The longest time between checks for failed log directories.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Below the controller's limit for one request.
const MAX_PLACEMENTS: usize = 1000;

#[doc(alias = "BrokerMetadataPublisher")]
pub(crate) async fn run(
    broker: Arc<BrokerState>,
    cluster: Arc<Cluster>,
    replicas: Arc<Replicas>,
) -> anyhow::Result<()> {
    let mut metadata = cluster.metadata.clone();
    let at_startup = metadata.borrow().clone();
    let mut logs =
        block_in_place(|| LocalLogs::new(Arc::clone(&broker), Arc::clone(&replicas), &at_startup));
    drop(at_startup);
    // A deposed controller can serve old metadata. An image with this registration is current.
    cluster.reached(Phase::Registered).await;
    metadata.wait_for(|it| cluster.registration(&it.image).is_some()).await?;
    let (mut is_recovered, mut reports) = (false, TaskSet::new());
    loop {
        let current = metadata.borrow_and_update().clone();
        let own = cluster.registration(&current.image);
        let own = own.context("this node was unregistered, or another broker took its id")?;
        if !logs.matches(&current.image) {
            block_in_place(|| logs.apply(&current));
        }
        cluster.applied_end.store(current.end, Ordering::Release);
        if let Some(reported) = reports.try_join_next() {
            logs.forget_placements(&reported?);
        }
        // A slow controller must not delay the next leader change.
        if reports.is_empty() && !logs.placements.is_empty() {
            let batch = logs.placements.iter().take(MAX_PLACEMENTS).map(|(key, dir)| (*key, *dir));
            reports.spawn(report(Arc::clone(&cluster), batch.collect()));
        }
        if !logs.matches(&current.image) {
            tokio::task::yield_now().await;
            continue;
        }
        replicas.created_end.send_replace(current.end);
        if !is_recovered && logs.placements.is_empty() {
            is_recovered = true;
            broker.start_maintenance().context("cannot start the cleaner")?;
            for (_, disk) in broker.manager.disks() {
                replicas.spawn(leaders::run(Arc::clone(&broker), disk, Arc::clone(&logs.offsets)));
            }
            cluster.advance(Phase::Recovered);
        }
        if !own.fenced {
            cluster.advance(Phase::Running);
        }
        tokio::select! {
            changed = timeout(POLL_INTERVAL, metadata.changed()) => changed.unwrap_or(Ok(()))?,
            Some(reported) = reports.join_next() => logs.forget_placements(&reported?),
        }
    }
}

/// Sends `AssignReplicasToDirs`, and returns the placements that need not be sent again.
///
/// An error for one partition means that it was deleted or reassigned, so it is not retried.
async fn report(cluster: Arc<Cluster>, placements: Placements) -> Placements {
    let mut dirs: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
    for (&(topic, index), &dir) in &placements {
        let partition = PartitionData::default().with_partition_index(index);
        dirs.entry(dir).or_default().entry(topic).or_default().push(partition);
    }
    let dirs = dirs.into_iter().map(|(dir, topics)| {
        let topics = topics.into_iter().map(|(id, partitions)| {
            TopicData::default().with_topic_id(wire_id(id)).with_partitions(partitions)
        });
        DirectoryData::default().with_id(wire_id(dir)).with_topics(topics.collect())
    });
    let request = AssignReplicasToDirsRequest::default()
        .with_broker_id(cluster.node_id.into())
        .with_broker_epoch(cluster.broker_epoch())
        .with_directories(dirs.collect());
    let response = cluster.controller.call(0, &request).await;
    let Err(error) = response.and_then(|it| check(it.error_code)) else { return placements };
    tracing::warn!(%error, "cannot report the replicas' log directories; retrying");
    sleep(POLL_INTERVAL).await;
    Placements::new()
}
