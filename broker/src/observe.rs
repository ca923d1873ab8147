//! Broker metrics and the Prometheus endpoint.

mod endpoint;
mod partitions;
mod recorder;

use metrics::{counter, describe_counter, describe_gauge, gauge};

pub(crate) use self::endpoint::Endpoint;

/// Idle fraction of the request handler threads: `RequestHandlerAvgIdlePercent` in Kafka.
const IDLE: &str = "broker_request_handler_idle_percent";
const REQUESTS: &str = "broker_requests_total";
const CONNECTIONS: &str = "broker_connections";

/// An open connection, counted until it is dropped.
#[derive(Debug)]
pub(crate) struct Open(());

impl Open {
    pub(crate) fn count() -> Self {
        gauge!(CONNECTIONS).increment(1.0);
        Self(())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        gauge!(CONNECTIONS).decrement(1.0);
    }
}

/// Increments the request counter for an API.
pub(crate) fn requested(key: kafka_protocol::messages::ApiKey) {
    counter!(REQUESTS, "api" => format!("{key:?}")).increment(1);
}

/// Describes the metrics of all crates and initializes their counters.
fn describe() {
    alluvium_log_manager::metrics::describe_metrics();
    alluvium_cleaner::metrics::describe_metrics();
    alluvium_zerocopy_net::describe_metrics();
    partitions::describe();
    crate::replicas::metrics::describe();
    crate::tiered::metrics::describe();
    describe_gauge!(IDLE, "Idle fraction of the request handler threads, from 0 to 1");
    describe_counter!(REQUESTS, "Requests received, by API");
    describe_gauge!(CONNECTIONS, "Open client connections");
}
