//! The requests that read the metadata log and its snapshots from a controller.
//!
//! Fetches carry no replica id. With the id of a voter, by mistake, they would count towards the
//! quorum's high watermark.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::fetch_snapshot_request::{
    PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchSnapshotRequest, TopicName};

use super::connection::{address, check};
use super::controller::Active;
use super::replay::End;
use super::{CallError, Connection};
use crate::settings::ClusterSettings;

const MAX_WAIT_MS: u16 = 500;
const MAX_FETCH_BYTES: i32 = 1 << 20;

#[derive(Debug)]
pub(super) struct LogClient {
    controllers: Vec<(Option<i32>, String)>,
    pub(super) leader_epoch: i32,
    /// The address of the leader that the last response named.
    pub(super) hint: Option<String>,
    pub(super) limit: Duration,
}

impl LogClient {
    pub(super) fn new(settings: &ClusterSettings) -> Self {
        let limit = settings.quorum_timeout + Duration::from_millis(MAX_WAIT_MS.into());
        Self { controllers: settings.controllers.clone(), leader_epoch: 0, hint: None, limit }
    }

    pub(super) async fn fetch(
        &mut self,
        connection: &mut Connection,
        active: &Active,
        end: End,
        high_watermark: i64,
    ) -> Result<PartitionData, CallError> {
        let partition = FetchPartition::default()
            .with_fetch_offset(end.offset)
            .with_last_fetched_epoch(end.epoch)
            .with_partition_max_bytes(MAX_FETCH_BYTES)
            .with_high_watermark(if version(active) >= 18 { high_watermark } else { i64::MAX });
        self.send(connection, active, partition).await
    }

    /// Returns the end of the controller's latest snapshot, or offset 0 if it has none.
    pub(super) async fn latest_snapshot(
        &mut self,
        connection: &mut Connection,
        active: &Active,
    ) -> Result<End, CallError> {
        // A controller answers a fetch at offset 0 with that snapshot, even if it has the batches.
        let first =
            FetchPartition::default().with_last_fetched_epoch(0).with_partition_max_bytes(1);
        let id = self.send(connection, active, first).await?.snapshot_id;
        let end = End { offset: id.end_offset, epoch: id.epoch };
        Ok(if end.offset > 0 { end } else { End::default() })
    }

    async fn send(
        &mut self,
        connection: &mut Connection,
        active: &Active,
        partition: FetchPartition,
    ) -> Result<PartitionData, CallError> {
        let partition = partition.with_current_leader_epoch(self.leader_epoch);
        let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_u128(1));
        let request = FetchRequest::default()
            .with_cluster_id(Some(active.cluster_id.clone().into()))
            .with_max_wait_ms(MAX_WAIT_MS.into())
            .with_max_bytes(partition.partition_max_bytes)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let mut response = connection.call(version(active), &request, self.limit).await?;
        check(response.error_code)?;
        let fetched = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let fetched = fetched.ok_or(CallError::Frame)?;
        let leader = &fetched.current_leader;
        if fetched.error_code != 0 && leader.leader_epoch >= self.leader_epoch {
            self.leader_epoch = leader.leader_epoch;
            let id = leader.leader_id;
            let voter = self.controllers.iter().find(|it| it.0 == Some(id.0));
            let named = response.node_endpoints.iter().find(|it| it.node_id == id);
            self.hint = voter.map(|it| it.1.clone()).or(named.map(|it| address(&it.host, it.port)));
        }
        check(fetched.error_code)?;
        Ok(fetched)
    }

    /// Returns a part of a snapshot, and the position of the next part if there is one.
    pub(super) async fn snapshot_chunk(
        &self,
        connection: &mut Connection,
        end: End,
        position: i64,
    ) -> Result<(Bytes, Option<i64>), CallError> {
        let id = SnapshotId::default().with_end_offset(end.offset).with_epoch(end.epoch);
        let topic = TopicSnapshot::default().with_name(TopicName("__cluster_metadata".into()));
        let partition = PartitionSnapshot::default()
            .with_current_leader_epoch(self.leader_epoch)
            .with_snapshot_id(id)
            .with_position(position);
        let request = FetchSnapshotRequest::default()
            .with_max_bytes(MAX_FETCH_BYTES)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let mut response = connection.call(1, &request, self.limit).await?;
        check(response.error_code)?;
        let chunk = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
        let chunk = chunk.ok_or(CallError::Frame)?;
        check(chunk.error_code)?;
        let bytes = chunk.unaligned_records;
        if chunk.position != position || bytes.is_empty() {
            return Err(CallError::Frame);
        }
        let next = position.saturating_add_unsigned(bytes.len() as u64);
        Ok((bytes, (next < chunk.size).then_some(next)))
    }
}

fn version(active: &Active) -> i16 {
    let fetch = active.versions.api_keys.iter().find(|it| it.api_key == ApiKey::Fetch as i16);
    fetch.map_or(0, |it| it.max_version).clamp(17, 18)
}
