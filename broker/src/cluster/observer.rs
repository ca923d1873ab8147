//! Follows the metadata log across controller failovers, and publishes each committed image.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::{MetadataError, MetadataImage};
use alluvium_record_format::Uuid;
use anyhow::anyhow;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, DescribeAclsRequest, DescribeClusterRequest,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::connection::check;
use super::controller::Active;
use super::log_client::LogClient;
use super::replay::{End, Replay};
use super::support::{self, Refusal};
use super::{CLIENT_ID, CallError, Connection, RETRY_BACKOFF};
use crate::security::ClientSecurity;
use crate::settings::ClusterSettings;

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
    /// The leader epoch of the last record.
    pub(super) epoch: i32,
    /// The value of `end` when the image last changed.
    pub(super) changed_end: i64,
    /// Whether a dynamic quorum has this node's ID among its voters.
    pub(super) is_voter: bool,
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
    client: LogClient,
}

impl Observer {
    pub(super) fn new(settings: ClusterSettings, security: Arc<ClientSecurity>) -> Self {
        Self {
            client: LogClient::new(&settings),
            settings,
            security,
            last_error: Arc::default(),
            active: watch::Sender::default(),
            metadata: watch::Sender::default(),
            replay: Replay::default(),
        }
    }

    /// Runs until the cluster is one that this broker must not serve.
    pub(super) async fn run(&mut self) -> Refusal {
        let mut known: Vec<_> = self.settings.controllers.iter().map(|it| it.1.clone()).collect();
        let mut next_warning = Instant::now();
        loop {
            let address = self.client.hint.take().unwrap_or_else(|| known[0].clone());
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
                Err(error) if self.client.hint.is_none() && Instant::now() >= next_warning => {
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
            timeout(self.client.limit, Connection::open(&self.security, address, CLIENT_ID)).await;
        let mut connection = opened.map_err(|_elapsed| CallError::TimedOut)??;
        let controller = Arc::new(self.handshake(&mut connection, address).await?);
        let (mut high_watermark, mut unannounced) = (-1, Some(Arc::clone(&controller)));
        loop {
            let end = self.replay.end();
            let fetched =
                self.client.fetch(&mut connection, &controller, end, high_watermark).await?;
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
        let versions = connection.call(3, &request, self.client.limit).await?;
        check(versions.error_code)?;
        if !versions.api_keys.iter().any(|it| it.api_key == ApiKey::BrokerHeartbeat as i16) {
            return Err(CallError::from(anyhow!("this is not a controller listener")).into());
        }
        if self.settings.authorizer.is_none() {
            self.check_no_authorizer(connection).await?;
        }
        let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
        let cluster = connection.call(1, &request, self.client.limit).await?;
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
        match check(connection.call(2, &request, self.client.limit).await?.error_code) {
            Err(CallError::Rejected(ResponseError::SecurityDisabled)) => Ok(()),
            Ok(()) | Err(CallError::Rejected(ResponseError::ClusterAuthorizationFailed)) => {
                Err(Refusal::Authorizer.into())
            }
            Err(other) => Err(other.into()),
        }
    }

    /// Redirects the controller channels. Calls in flight restart only if the address changed.
    fn announce(&self, controller: Arc<Active>) {
        let (address, epoch) = (controller.address.clone(), self.client.leader_epoch);
        tracing::info!(controller = address, epoch, "following the active controller");
        self.active.send_if_modified(|active| {
            active.replace(controller).is_none_or(|previous| previous.address != address)
        });
    }

    async fn fetch_snapshot(&self, connection: &mut Connection, end: End) -> Result<Replay, Ended> {
        let (mut replay, mut position) = (Replay::default(), 0);
        loop {
            let (bytes, next) = self.client.snapshot_chunk(connection, end, position).await?;
            replay.snapshot_chunk(&bytes).map_err(|error| {
                // The record passed its CRC check, so a retry would fail too.
                if error.is::<MetadataError>() {
                    Ended::Refused(Refusal::Unreadable(format!("{error:#}")))
                } else {
                    Ended::Retry(error.into())
                }
            })?;
            let Some(next) = next else {
                let bytes = position.saturating_add_unsigned(bytes.len() as u64);
                tracing::info!(offset = end.offset, bytes, "loaded a metadata snapshot");
                return Ok(replay.finish_snapshot(end).map_err(CallError::from)?);
            };
            position = next;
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
            next.changed_end = end;
        }
        let removed = std::mem::take(&mut self.replay.removed);
        if next.end == 0 {
            next.removed = Arc::new(removed);
        }
        if next.end != end {
            let is_voter = self.replay.voters.contains(&self.settings.node_id);
            let epoch = self.replay.committed.epoch;
            self.metadata.send_replace(Metadata { end, epoch, is_voter, ..next });
        }
        Ok(())
    }
}
