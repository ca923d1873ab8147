//! Replication settings, with Kafka's keys and defaults.

use std::time::Duration;

use crate::settings::{Settings, SettingsError};
use alluvium_log_manager::Durability;

const SELECTOR: &str = "replica.selector.class";
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The data plane's static settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSettings {
    pub(super) max_lag: Duration,
    pub(super) acks_durability: Durability,
    pub(super) fetch_wait: Duration,
    pub(super) fetch_backoff: Duration,
    pub(super) socket_timeout: Duration,
    pub(super) fetch_min_bytes: i32,
    pub(super) partition_max_bytes: i32,
    pub(super) response_max_bytes: i32,
    pub(super) max_sessions: usize,
    pub(super) budget_bytes: usize,
    pub(crate) request_timeout: Duration,
    /// Whether consumers are directed to a follower in their rack.
    pub(crate) is_rack_aware: bool,
}

impl ReplicaSettings {
    pub(crate) fn read(settings: &Settings) -> Result<Self, SettingsError> {
        let int = |key| settings.number(key).map(|it| i32::try_from(it).unwrap_or(i32::MAX));
        let time = |key| int(key).map(|ms| Duration::from_millis(ms.unsigned_abs().into()));
        let max_lag = time("replica.lag.time.max.ms")?;
        let max_sessions = int("max.incremental.fetch.session.cache.slots")?;
        let selector = settings.static_config().get(SELECTOR);
        let is_rack_aware = match selector.unwrap_or_default() {
            "" => false,
            RACK_AWARE => true,
            other => {
                tracing::warn!("ignoring `{SELECTOR}={other}`: consumers read from the leader");
                false
            }
        };
        Ok(Self {
            is_rack_aware,
            max_lag,
            acks_durability: settings.acks_durability,
            // A longer wait would let an idle follower fall out of the ISR.
            fetch_wait: time("replica.fetch.wait.max.ms")?.min(max_lag),
            fetch_backoff: time("replica.fetch.backoff.ms")?,
            socket_timeout: time("replica.socket.timeout.ms")?,
            fetch_min_bytes: int("replica.fetch.min.bytes")?,
            partition_max_bytes: int("replica.fetch.max.bytes")?,
            response_max_bytes: int("replica.fetch.response.max.bytes")?,
            max_sessions: usize::try_from(max_sessions).unwrap_or(usize::MAX),
            budget_bytes: usize::try_from(settings.max_in_flight_bytes).unwrap_or(usize::MAX),
            request_timeout: time("request.timeout.ms")?,
        })
    }

    /// Returns the time between checks for lagging followers, which also refresh the gauges.
    pub(super) fn review_interval(&self) -> Duration {
        (self.max_lag / 2).clamp(Duration::from_millis(10), Duration::from_secs(2))
    }

    /// Returns the pause after consecutive failures. It starts short, because after an election
    /// the first fetch often precedes the new leader's own metadata by milliseconds.
    pub(super) fn backoff(&self, failures: u32) -> Duration {
        Duration::from_millis(10 << failures.min(20)).min(self.fetch_backoff)
    }
}
