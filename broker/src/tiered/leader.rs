//! A client of one partition's leader, in one leader epoch.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest,
    TopicName,
};

use crate::cluster::{Cluster, Connection};

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
pub(super) const EARLIEST_LOCAL: i64 = -4;

const CONSUMER: BrokerId = BrokerId(-1);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the default time in which the ISR drops a stalled follower.
const COMMIT_TIMEOUT_MS: u16 = 60_000;
const FETCH_BYTES: i32 = 1 << 20;

/// Drop it after an error or a cancelled call.
#[derive(Debug)]
pub(super) struct LeaderClient {
    connection: Connection,
    topic: TopicName,
    index: i32,
    pub(super) epoch: i32,
}

/// Takes the only partition out of a response, and checks its error code.
macro_rules! only {
    ($topics:expr, $partitions:ident) => {{
        let first = $topics.into_iter().flat_map(|topic| topic.$partitions).next();
        let partition = first.context("the response has no partition")?;
        if let Some(error) = ResponseError::try_from_code(partition.error_code) {
            bail!("the leader responded with {error:?}");
        }
        partition
    }};
}

impl LeaderClient {
    pub(super) async fn connect(cluster: &Cluster, topic: &str, index: i32) -> Result<Self> {
        let (address, epoch) = locate(cluster, topic, index)
            .with_context(|| format!("partition {index} has no leader"))?;
        let client_id = format!("broker-{}-tiering", cluster.node_id);
        let connection = cluster.connect(&address, &client_id).await.context(address)?;
        Ok(Self { connection, topic: TopicName(topic.to_owned().into()), index, epoch })
    }

    pub(super) fn is_current(&self, cluster: &Cluster) -> bool {
        locate(cluster, &self.topic, self.index).is_some_and(|(_, epoch)| epoch == self.epoch)
    }

    /// Returns the offset for a `ListOffsets` sentinel, and its leader epoch.
    pub(super) async fn offset(&mut self, sentinel: i64) -> Result<(i64, i32)> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(self.index)
            .with_current_leader_epoch(self.epoch)
            .with_timestamp(sentinel);
        let topic = ListOffsetsTopic::default().with_name(self.topic.clone());
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let found = only!(self.connection.call(8, &request, TIMEOUT).await?.topics, partitions);
        ensure!(found.offset >= 0, "the leader has no offset for timestamp {sentinel}");
        Ok((found.offset, found.leader_epoch))
    }

    /// Returns the end offset and number of the latest epoch that is not after `epoch`.
    pub(super) async fn epoch_end(&mut self, epoch: i32) -> Result<(i64, i32)> {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(self.index)
            .with_current_leader_epoch(self.epoch)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default().with_topic(self.topic.clone());
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let found = only!(self.connection.call(4, &request, TIMEOUT).await?.topics, partitions);
        Ok((found.end_offset, found.leader_epoch))
    }

    /// Fetches committed batches without waiting for new ones.
    pub(super) async fn fetch(&mut self, offset: i64) -> Result<Bytes> {
        let partition = FetchPartition::default()
            .with_partition(self.index)
            .with_current_leader_epoch(self.epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default().with_topic(self.topic.clone());
        let request =
            FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let found = only!(self.connection.call(12, &request, TIMEOUT).await?.responses, partitions);
        Ok(found.records.unwrap_or_default())
    }

    /// Appends a batch with `acks=all`, and returns its offset.
    pub(super) async fn produce(&mut self, batch: Bytes) -> Result<i64> {
        let partition =
            PartitionProduceData::default().with_index(self.index).with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(self.topic.clone());
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(-1)
            .with_timeout_ms(COMMIT_TIMEOUT_MS.into())
            .with_topic_data(vec![topic.with_partition_data(vec![partition])]);
        let limit = Duration::from_millis(COMMIT_TIMEOUT_MS.into());
        let response = self.connection.call(9, &request, limit).await?;
        Ok(only!(response.responses, partition_responses).base_offset)
    }
}

/// Returns the leader's address and epoch.
fn locate(cluster: &Cluster, topic: &str, index: i32) -> Option<(String, i32)> {
    let image = cluster.image();
    let state = image.topic(topic)?.partition(index)?;
    Some((cluster.inter_broker_address(state.leader?)?, state.leader_epoch.get()))
}
