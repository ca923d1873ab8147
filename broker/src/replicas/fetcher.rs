//! The follower's fetch loop: one task and one connection per leader.

mod offsets;
mod response;
mod session;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use alluvium_replication::{FetchOutcome, FetchResponse};
use anyhow::Context;
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::{ApiKey, BrokerId};
use kafka_protocol::protocol::Encodable;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{block_in_place, yield_now};
use tokio::time::{Instant, sleep_until, timeout};

use self::response::Response;
use self::session::Session;
use super::partition::Key;
use super::throttle::Quota;
use super::{Partition, RemoteTier, ReplicaSettings, Replicas, metrics};
use crate::cluster::{Cluster, Connection, check};
use crate::error::code_name;

/// The first Fetch version that carries the follower's broker epoch.
const VERSION: i16 = 15;
/// How long a new partition waits for an idle long poll before the fetcher abandons the poll.
const NEW_PARTITION_WAIT: Duration = Duration::from_millis(50);
/// Appended bytes after which the fetcher yields its runtime thread.
const MAX_TURN_BYTES: usize = 1 << 20;

/// Replicates from `leader`. `updates` delivers the partitions that it gained or lost.
pub(super) async fn run(
    replicas: Arc<Replicas>,
    leader: i32,
    updates: UnboundedReceiver<Arc<Partition>>,
) {
    let Replicas { cluster, manager, tiering, quotas, .. } = &*replicas;
    let settings = replicas.settings;
    let session = Session::new(leader, settings);
    let mut fetcher = Fetcher {
        cluster,
        quota: &quotas.follower,
        tiering: tiering.as_deref(),
        leader,
        settings,
        updates,
        session,
        received: Vec::new(),
        request: Vec::new(),
        is_idle: true,
    };
    let (mut connection, mut failures, mut offline_dirs) = (None, 0_u32, 0);
    loop {
        fetcher.take_updates();
        // One more fetch for a replica on a failed disk could return it to the ISR.
        let offline_now = manager.offline_dirs().len();
        if std::mem::replace(&mut offline_dirs, offline_now) != offline_now {
            block_in_place(|| fetcher.session.retain(|it| manager.log(&it.name).is_ok()));
        }
        if !fetcher.session.has_work(fetcher.quota) {
            let retry = fetcher.session.next_retry();
            connection = connection.filter(|_| retry.is_some());
            fetcher.pause(retry).await;
            continue;
        }
        match fetcher.fetch(connection.take()).await {
            Ok(kept) => (connection, failures) = (kept, 0),
            Err(error) => {
                failures = failures.saturating_add(1);
                metrics::fetch_failed();
                if failures.is_power_of_two() {
                    tracing::warn!(leader, failures, "cannot fetch from the leader: {error:#}");
                }
                fetcher.pause(Some(Instant::now() + settings.backoff(failures))).await;
            }
        }
    }
}

struct Fetcher<'a> {
    cluster: &'a Cluster,
    quota: &'a Quota,
    tiering: Option<&'a dyn RemoteTier>,
    leader: i32,
    settings: ReplicaSettings,
    updates: UnboundedReceiver<Arc<Partition>>,
    /// Updates to apply before the next request.
    received: Vec<Arc<Partition>>,
    session: Session,
    /// The encoded request, kept for its capacity.
    request: Vec<u8>,
    /// Whether the last response had no records.
    is_idle: bool,
}

impl Fetcher<'_> {
    fn take_updates(&mut self) {
        let queued = std::iter::from_fn(|| self.updates.try_recv().ok());
        self.received.drain(..).chain(queued).for_each(|partition| self.session.update(partition));
    }

    /// Waits until `until`, if given, or for an update.
    async fn pause(&mut self, until: Option<Instant>) {
        tokio::select! {
            Some(partition) = self.updates.recv() => self.received.push(partition),
            () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
            else => std::future::pending().await,
        }
    }

    /// Sends one fetch and applies the response. Returns the connection if it is still usable.
    async fn fetch(
        &mut self,
        connection: Option<Connection>,
    ) -> anyhow::Result<Option<Connection>> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let Some(body) = self.exchange(&mut connection).await? else { return Ok(None) };
        let response = Response::read(&body).context("malformed response")?;
        check(response.error_code)?;
        let (mut out_of_range, mut turn_bytes) = (Vec::new(), 0);
        self.is_idle = true;
        for (key, result) in response.partitions {
            if self.apply(key, result) == Some(FetchOutcome::OutOfRange) {
                out_of_range.extend(self.session.sent(key));
            }
            if let FetchResponse::Records { batches, high_watermark, .. } = result {
                self.session.count(key, (batches.len(), high_watermark), self.quota);
            }
            if let FetchResponse::Records { batches: batches @ [_, ..], .. } = result {
                self.is_idle = false;
                self.session.note_served(key);
                turn_bytes += batches.len();
            }
            if turn_bytes > MAX_TURN_BYTES {
                turn_bytes = 0;
                yield_now().await;
            }
        }
        if !out_of_range.is_empty() {
            let (node_id, limit) = (self.cluster.node_id, self.settings.socket_timeout);
            for (key, range) in
                offsets::list(&mut connection, node_id, &out_of_range, limit).await?
            {
                self.apply(key, range);
            }
        }
        self.session.advance(response.session_id);
        Ok(Some(connection))
    }

    async fn connect(&mut self) -> anyhow::Result<Connection> {
        self.session.restart();
        let address = self
            .cluster
            .inter_broker_address(self.leader)
            .context("the leader has no inter-broker listener")?;
        let client_id = format!("broker-{}-fetcher", self.cluster.node_id);
        Ok(self.cluster.connect(&address, &client_id).await?)
    }

    /// Returns the response body, or `None` if the request was abandoned for a new partition.
    async fn exchange(&mut self, connection: &mut Connection) -> anyhow::Result<Option<Bytes>> {
        let replica = ReplicaState::default()
            .with_replica_id(BrokerId(self.cluster.node_id))
            .with_replica_epoch(self.cluster.broker_epoch());
        self.request.clear();
        self.session
            .next_request()
            .with_replica_state(replica)
            .encode(&mut self.request, VERSION)?;
        let limit = self.settings.socket_timeout + self.settings.fetch_wait;
        let mut response = pin!(connection.exchange(ApiKey::Fetch, VERSION, &self.request, limit));
        loop {
            let partition = tokio::select! {
                biased;
                body = &mut response => return Ok(Some(body?)),
                Some(partition) = self.updates.recv() => partition,
            };
            let is_new = partition.followed().is_some_and(|(leader, _)| leader == self.leader);
            self.received.push(partition);
            // The new partition's producers wait for this follower's first fetch.
            if is_new && self.is_idle {
                return Ok(timeout(NEW_PARTITION_WAIT, response).await.ok().transpose()?);
            }
        }
    }

    /// Applies one partition's result and schedules its next fetch.
    fn apply(&mut self, key: Key, result: FetchResponse<'_>) -> Option<FetchOutcome> {
        let (partition, sent) = self.session.sent(key)?;
        let handle = || partition.replica.handle_fetch_response(&sent, result);
        // Truncating or moving the log start offset may wait for the disk or the cleaner.
        let outcome = match result {
            FetchResponse::Records { log_start_offset, .. }
                if log_start_offset <= sent.log_start_offset =>
            {
                handle()
            }
            FetchResponse::Error(_) => handle(),
            _ => block_in_place(handle),
        };
        let outcome = outcome.map_err(|error| partition.fail_over(error));
        partition.publish();
        if let (Ok(FetchOutcome::MovedToTieredStorage), Some(tiering)) = (&outcome, self.tiering) {
            tiering.offset_moved(&partition, sent);
        }
        match &outcome {
            Ok(FetchOutcome::Appended | FetchOutcome::Truncated | FetchOutcome::Stale) => {
                self.session.proceed(key);
            }
            Ok(FetchOutcome::OutOfRange) => {}
            failed => {
                metrics::fetch_failed();
                let failures = self.session.back_off(key);
                match failed {
                    Err(error) if failures.is_power_of_two() => {
                        partition.report("replicate", error);
                    }
                    // A few failures are normal while metadata propagates.
                    Ok(_) if failures >= 8 && failures.is_power_of_two() => {
                        let error = match result {
                            FetchResponse::Error(code) => code_name(code),
                            other => format!("{other:?}"),
                        };
                        tracing::warn!(partition = %partition.name, error, "cannot fetch");
                    }
                    _ => {}
                }
            }
        }
        outcome.ok()
    }
}
