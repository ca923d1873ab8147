//! Registration, heartbeats and controlled shutdown. Nothing here waits for a disk.

use std::sync::atomic::Ordering;
use std::time::Duration;

use alluvium_log_manager::LogManager;
use alluvium_metadata::BrokerImage;
use alluvium_record_format::Uuid;
use anyhow::bail;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use tokio::time::{Instant, sleep, timeout};

use super::connection::check;
use super::controller::Controller;
use super::{CallError, Cluster, FEATURES, Phase, RETRY_BACKOFF, wire_id};

/// Kafka's default `broker.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(9);

/// Registers, then sends heartbeats until the controller permits a requested shutdown.
#[doc(alias = "BrokerLifecycleManager")]
pub(super) async fn run(cluster: &Cluster, manager: &LogManager) -> anyhow::Result<()> {
    let controller = cluster.controller.separate(SESSION_TIMEOUT);
    let mut phase = cluster.phase.subscribe();
    let request = registration(cluster, manager);
    let epoch = tokio::select! {
        epoch = register(cluster, &controller, &request) => epoch?,
        _ = phase.wait_for(|it| *it >= Phase::Leaving) => return Ok(()),
    };
    cluster.broker_epoch.store(epoch, Ordering::Release);
    let was_clean = request.previous_broker_epoch >= 0;
    tracing::info!(epoch, was_clean, "registered with the controller");
    cluster.advance(Phase::Registered);
    let mut is_fenced = true;
    loop {
        let now = *phase.borrow_and_update();
        let offline = manager.offline_dirs();
        let offline = offline.iter().filter_map(|(dir, _)| manager.directory_id(dir)).map(wire_id);
        let heartbeat = BrokerHeartbeatRequest::default()
            .with_broker_id(cluster.node_id.into())
            .with_broker_epoch(epoch)
            .with_current_metadata_offset(cluster.applied_end.load(Ordering::Acquire) - 1)
            .with_want_fence(now < Phase::Recovered)
            .with_want_shut_down(now >= Phase::Leaving)
            .with_offline_log_dirs(offline.filter(|id| request.log_dirs.contains(id)).collect());
        match controller.call(1, &heartbeat).await.and_then(|it| check(it.error_code).map(|()| it))
        {
            Ok(response) if response.should_shut_down => return Ok(()),
            Ok(response) => {
                if std::mem::replace(&mut is_fenced, response.is_fenced) != is_fenced {
                    tracing::info!(is_fenced, "the controller changed this broker's state");
                }
            }
            Err(CallError::Rejected(
                ResponseError::StaleBrokerEpoch | ResponseError::BrokerIdNotRegistered,
            )) => bail!("node {} was unregistered, or another broker took its id", cluster.node_id),
            Err(error) => tracing::warn!(%error, "heartbeat failed"),
        }
        let is_waiting = now >= Phase::Leaving || (is_fenced && now == Phase::Recovered);
        let pause = if is_waiting { RETRY_BACKOFF } else { cluster.settings.heartbeat_interval };
        timeout(pause, phase.changed()).await.ok();
    }
}

async fn register(
    cluster: &Cluster,
    controller: &Controller,
    request: &BrokerRegistrationRequest,
) -> anyhow::Result<i64> {
    let deadline = Instant::now() + cluster.settings.registration_timeout;
    let mut reported = String::new();
    loop {
        let response = controller.call(4, request).await;
        let reason = match response.and_then(|it| check(it.error_code).map(|()| it.broker_epoch)) {
            Ok(epoch) => return Ok(epoch),
            Err(CallError::Rejected(ResponseError::DuplicateBrokerRegistration)) => {
                format!(
                    "another process with `node.id` {} is running, or the session of the \
                     previous one has not expired yet",
                    cluster.node_id
                )
            }
            // Kafka retries these too, but only an operator can resolve them.
            Err(
                error @ CallError::Rejected(
                    ResponseError::InconsistentClusterId
                    | ResponseError::InvalidRegistration
                    | ResponseError::UnsupportedVersion
                    | ResponseError::ClusterAuthorizationFailed,
                ),
            ) => bail!("cannot register: {error}; see the controller's log"),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            bail!("cannot register within `initial.broker.registration.timeout.ms`: {reason}");
        }
        if reason != reported {
            tracing::info!("waiting to register: {reason}");
            reported = reason;
        }
        sleep(RETRY_BACKOFF * 2).await;
    }
}

fn registration(cluster: &Cluster, manager: &LogManager) -> BrokerRegistrationRequest {
    let listeners = cluster.settings.listeners.iter().map(|it| {
        Listener::default()
            .with_name(it.channel.name.clone().into())
            .with_security_protocol(it.channel.protocol as i16)
            .with_host(it.host.clone().into())
            .with_port(it.port)
    });
    let features = FEATURES.into_iter().chain([(BrokerImage::ALLUVIUM_FEATURE, 0, 1)]);
    let features = features.map(|(name, min, max)| {
        Feature::default()
            .with_name(name.into())
            .with_min_supported_version(min)
            .with_max_supported_version(max)
    });
    let dirs: Vec<Uuid> = super::disk::live_dirs(manager).into_keys().collect();
    BrokerRegistrationRequest::default()
        .with_broker_id(cluster.node_id.into())
        .with_cluster_id(cluster.cluster_id.clone().into())
        .with_incarnation_id(wire_id(cluster.incarnation_id))
        .with_listeners(listeners.collect())
        .with_features(features.collect())
        .with_rack(cluster.settings.rack.clone().map(Into::into))
        .with_log_dirs(dirs.into_iter().map(wire_id).collect())
        .with_previous_broker_epoch(cluster.previous_epoch.get().copied().unwrap_or(-1))
}
