//! Broker metrics and the Prometheus endpoint.

mod endpoint;
mod partitions;
mod recorder;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use metrics::{counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;

pub(crate) use self::endpoint::Endpoint;

/// Idle fraction of the request handler threads: `RequestHandlerAvgIdlePercent` in Kafka.
const IDLE: &str = "broker_request_handler_idle_percent";
const REQUESTS: &str = "broker_requests_total";
const CONNECTIONS: &str = "broker_connections";

/// Tracks the time spent handling requests.
#[derive(Debug)]
pub(crate) struct Usage {
    busy_ns: AtomicU64,
    threads: u32,
    last: Mutex<(Instant, u64)>,
}

impl Usage {
    pub(crate) fn new() -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            busy_ns: AtomicU64::new(0),
            threads: u32::try_from(threads).unwrap_or(1),
            last: Mutex::new((Instant::now(), 0)),
        }
    }

    /// Runs `work` and counts its duration as busy time.
    pub(crate) fn busy<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let done = work();
        let took = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.busy_ns.fetch_add(took, Ordering::Relaxed);
        done
    }

    /// Returns the handlers' idle fraction since the last call, from 0 to 1.
    fn idle_since_last(&self) -> f64 {
        let (now, busy) = (Instant::now(), self.busy_ns.load(Ordering::Relaxed));
        let mut last = self.last.lock();
        let (then, before) = std::mem::replace(&mut *last, (now, busy));
        let spent = Duration::from_nanos(busy.saturating_sub(before)).as_secs_f64();
        let all = now.duration_since(then).as_secs_f64() * f64::from(self.threads);
        if all > 0.0 { (1.0 - spent / all).clamp(0.0, 1.0) } else { 1.0 }
    }
}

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
