//! Follows the metadata log across controller failovers, and publishes each committed image.
//!
//! Fetches carry no replica id. With the id of a voter, by mistake, they would count towards the
//! quorum's high watermark.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::{MetadataError, MetadataImage};
use alluvium_record_format::Uuid;
use anyhow::anyhow;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::fetch_snapshot_request::{
    PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, DescribeAclsRequest, DescribeClusterRequest, FetchRequest,
    FetchSnapshotRequest, TopicName,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::connection::{address, check};
use super::controller::Active;
use super::replay::{End, Replay};
use super::support::{self, Refusal};
use super::{CLIENT_ID, CallError, Connection, RETRY_BACKOFF};
use crate::security::ClientSecurity;
use crate::settings::ClusterSettings;

const MAX_WAIT_MS: u16 = 500;
const MAX_FETCH_BYTES: i32 = 1 << 20;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Kafka's `EndpointType` ID for controllers.
const CONTROLLERS: i8 = 2;
/// The wildcard of each enum in an ACL filter.
const ANY: i8 = 1;

/// Committed metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    pub(crate) image: Arc<MetadataImage>,
    /// The offset after the last record. It is 0 until the observer has caught up.
    pub(crate) end: i64,
    /// The topics whose removal the observer replayed while it caught up.
    pub(crate) removed: Arc<HashSet<Uuid>>,
}

/// The reason that a connection ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Retry(#[from] CallError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

#[derive(Debug)]
pub(super) struct Observer {
    settings: ClusterSettings,
    security: Arc<ClientSecurity>,
    /// The reason that the last connection ended.
    pub(super) last_error: Arc<Mutex<String>>,
    pub(super) active: watch::Sender<Option<Arc<Active>>>,
    pub(super) metadata: watch::Sender<Metadata>,
    replay: Replay,
    leader_epoch: i32,
    /// The address of the leader that the last response named.
    hint: Option<String>,
    limit: Duration,
}

impl Observer {
    pub(super) fn new(settings: ClusterSettings, security: Arc<ClientSecurity>) -> Self {
        Self {
            limit: settings.quorum_timeout + Duration::from_millis(MAX_WAIT_MS.into()),
            settings,
            security,
            last_error: Arc::default(),
            active: watch::Sender::default(),
            metadata: watch::Sender::default(),
            replay: Replay::default(),
            leader_epoch: 0,
            hint: None,
        }
    }

    /// Runs until the cluster is one that this broker must not serve.
    pub(super) async fn run(&mut self) -> Refusal {
        let mut known: Vec<_> = self.settings.controllers.iter().map(|it| it.1.clone()).collect();
        let mut next_warning = Instant::now();
        loop {
            let address = self.hint.take().unwrap_or_else(|| known[0].clone());
            // The least recently tried controller is first.
            known.retain(|other| *other != address);
            known.push(address.clone());
            match self.follow(&address).await {
                Err(Ended::Refused(refusal)) => return refusal,
                // As in Kafka, this is fatal. The broker would keep applying revoked ACLs.
                Err(Ended::Retry(CallError::Rejected(
                    ResponseError::ClusterAuthorizationFailed,
                ))) => {
                    return Refusal::Unauthorized;
                }
                Err(error) if self.hint.is_none() && Instant::now() >= next_warning => {
                    tracing::warn!(controller = address, %error, "cannot fetch metadata; retrying");
                    *self.last_error.lock() = format!("{address}: {error}");
                    next_warning = Instant::now() + WARNING_INTERVAL;
                }
                Err(error) => tracing::debug!(controller = address, %error, "metadata fetch"),
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn follow(&mut self, address: &str) -> Result<Infallible, Ended> {
        let opened =
            timeout(self.limit, Connection::open(&self.security, address, CLIENT_ID)).await;
        let mut connection = opened.map_err(|_elapsed| CallError::TimedOut)??;
        let controller = Arc::new(self.handshake(&mut connection, address).await?);
        let fetch =
            controller.versions.api_keys.iter().find(|it| it.api_key == ApiKey::Fetch as i16);
        let version = fetch.map_or(0, |it| it.max_version).clamp(17, 18);
        let mut high_watermark = -1;
        let (cluster_id, mut unannounced) = (controller.cluster_id.clone(), Some(controller));
        loop {
            let fetched =
                self.fetch(&mut connection, (version, &cluster_id), high_watermark).await?;
            if let Some(controller) = unannounced.take() {
                self.announce(controller);
            }
            let snapshot = &fetched.snapshot_id;
            if snapshot.end_offset >= 0 {
                let end = End { offset: snapshot.end_offset, epoch: snapshot.epoch };
                if end.offset < self.replay.committed.offset {
                    return Err(Refusal::Diverged.into());
                }
                self.replay = self.fetch_snapshot(&mut connection, end).await?;
            } else if fetched.diverging_epoch.end_offset >= 0 {
                if !self.replay.truncate() {
                    return Err(Refusal::Diverged.into());
                }
            } else {
                high_watermark = fetched.high_watermark;
                self.replay.append(fetched.records.unwrap_or_default()).map_err(CallError::from)?;
                let committed = self.replay.commit(high_watermark);
                committed.map_err(|error| Refusal::Unreadable(format!("{error:#}")))?;
                self.publish(high_watermark)?;
            }
        }
    }

    /// Checks a controller's features, authorizer and cluster id. They change only on a restart.
    async fn handshake(&self, connection: &mut Connection, address: &str) -> Result<Active, Ended> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(CLIENT_ID.into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into());
        let versions = connection.call(3, &request, self.limit).await?;
        check(versions.error_code)?;
        if !versions.api_keys.iter().any(|it| it.api_key == ApiKey::BrokerHeartbeat as i16) {
            return Err(CallError::from(anyhow!("this is not a controller listener")).into());
        }
        if self.settings.authorizer.is_none() {
            self.check_no_authorizer(connection).await?;
        }
        let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
        let cluster = connection.call(1, &request, self.limit).await?;
        let cluster_id = match check(cluster.error_code) {
            // This needs more permissions than a broker does. Each fetch verifies the ID instead.
            Err(CallError::Rejected(ResponseError::ClusterAuthorizationFailed)) => {
                let known = self.active.borrow().as_ref().map(|it| it.cluster_id.clone());
                known
                    .or_else(|| self.settings.cluster_id.clone())
                    .ok_or(Refusal::HiddenClusterId)?
            }
            result => result.map(|()| cluster.cluster_id.to_string())?,
        };
        if self.active.borrow().as_ref().is_some_and(|it| it.cluster_id != cluster_id) {
            return Err(CallError::Rejected(ResponseError::InconsistentClusterId).into());
        }
        // Before 4.4, a controller reports a placeholder until it has loaded its log (KAFKA-19964).
        let is_loaded = versions.finalized_features_epoch >= 0;
        for feature in versions.finalized_features.iter().filter(|_| is_loaded) {
            support::check_feature(&feature.name, feature.max_version_level)?;
        }
        let local_ip = connection.local_addr.ip();
        Ok(Active { address: address.to_owned(), cluster_id, local_ip, versions })
    }

    async fn check_no_authorizer(&self, connection: &mut Connection) -> Result<(), Ended> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_pattern_type_filter(ANY)
            .with_operation(ANY)
            .with_permission_type(ANY);
        match check(connection.call(2, &request, self.limit).await?.error_code) {
            Err(CallError::Rejected(ResponseError::SecurityDisabled)) => Ok(()),
            Ok(()) | Err(CallError::Rejected(ResponseError::ClusterAuthorizationFailed)) => {
                Err(Refusal::Authorizer.into())
            }
            Err(other) => Err(other.into()),
        }
    }

    /// Redirects the controller channels. Calls in flight restart only if the address changed.
    fn announce(&self, controller: Arc<Active>) {
        let (address, epoch) = (controller.address.clone(), self.leader_epoch);
        tracing::info!(controller = address, epoch, "following the active controller");
        self.active.send_if_modified(|active| {
            active.replace(controller).is_none_or(|previous| previous.address != address)
        });
    }

    async fn fetch(
        &mut self,
        connection: &mut Connection,
        (version, cluster_id): (i16, &str),
        high_watermark: i64,
    ) -> Result<PartitionData, CallError> {
        let end = self.replay.end();
        let partition = FetchPartition::default()
            .with_current_leader_epoch(self.leader_epoch)
            .with_fetch_offset(end.offset)
            .with_last_fetched_epoch(end.epoch)
            .with_partition_max_bytes(MAX_FETCH_BYTES)
            .with_high_watermark(if version >= 18 { high_watermark } else { i64::MAX });
        let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_u128(1));
        let request = FetchRequest::default()
            .with_cluster_id(Some(cluster_id.to_owned().into()))
            .with_max_wait_ms(MAX_WAIT_MS.into())
            .with_max_bytes(MAX_FETCH_BYTES)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let mut response = connection.call(version, &request, self.limit).await?;
        check(response.error_code)?;
        let fetched = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
        let fetched = fetched.ok_or(CallError::Frame)?;
        let leader = &fetched.current_leader;
        if fetched.error_code != 0 && leader.leader_epoch >= self.leader_epoch {
            self.leader_epoch = leader.leader_epoch;
            let id = leader.leader_id;
            let voter = self.settings.controllers.iter().find(|it| it.0 == Some(id.0));
            let named = response.node_endpoints.iter().find(|it| it.node_id == id);
            self.hint = voter.map(|it| it.1.clone()).or(named.map(|it| address(&it.host, it.port)));
        }
        check(fetched.error_code)?;
        Ok(fetched)
    }

    async fn fetch_snapshot(&self, connection: &mut Connection, end: End) -> Result<Replay, Ended> {
        let id = SnapshotId::default().with_end_offset(end.offset).with_epoch(end.epoch);
        let topic = TopicSnapshot::default().with_name(TopicName("__cluster_metadata".into()));
        let (mut replay, mut position) = (Replay::default(), 0);
        loop {
            let partition = PartitionSnapshot::default()
                .with_current_leader_epoch(self.leader_epoch)
                .with_snapshot_id(id.clone())
                .with_position(position);
            let request = FetchSnapshotRequest::default()
                .with_max_bytes(MAX_FETCH_BYTES)
                .with_topics(vec![topic.clone().with_partitions(vec![partition])]);
            let mut response = connection.call(1, &request, self.limit).await?;
            check(response.error_code)?;
            let chunk = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
            let chunk = chunk.ok_or(CallError::Frame)?;
            check(chunk.error_code)?;
            let bytes = chunk.unaligned_records;
            if chunk.position != position || bytes.is_empty() {
                return Err(CallError::Frame.into());
            }
            replay.snapshot_chunk(&bytes).map_err(|error| {
                // The record passed its CRC check, so a retry would fail too.
                if error.is::<MetadataError>() {
                    Ended::Refused(Refusal::Unreadable(format!("{error:#}")))
                } else {
                    Ended::Retry(error.into())
                }
            })?;
            position += i64::try_from(bytes.len()).map_err(|_range| CallError::Frame)?;
            if position >= chunk.size {
                tracing::info!(offset = end.offset, bytes = position, "loaded a metadata snapshot");
                return Ok(replay.finish_snapshot(end).map_err(CallError::from)?);
            }
            // Heartbeats share this thread.
            tokio::task::yield_now().await;
        }
    }

    /// Publishes the image once it has reached the high watermark, so that the broker never acts on
    /// a config or an assignment that is known to be superseded.
    fn publish(&mut self, high_watermark: i64) -> Result<(), Refusal> {
        let (image, end) = (self.replay.image(), self.replay.committed.offset);
        if !(1..=end).contains(&high_watermark) || image.feature("metadata.version").is_none() {
            return Ok(());
        }
        let mut next = self.metadata.borrow().clone();
        if *next.image != *image {
            support::check_cluster(image, self.settings.authorizer.is_some())?;
            next.image = Arc::new(image.clone());
        }
        let removed = std::mem::take(&mut self.replay.removed);
        if next.end == 0 {
            next.removed = Arc::new(removed);
        }
        if next.end != end {
            self.metadata.send_replace(Metadata { end, ..next });
        }
        Ok(())
    }
}
