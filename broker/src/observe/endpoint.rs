//! The Prometheus endpoint: the exporter's listener and upkeep, and gauge sampling.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use metrics::gauge;
use metrics_exporter_prometheus::PrometheusBuilder;
use metrics_util::MetricKindMask;
use tokio::sync::Notify;

use super::recorder::Attached;
use super::{IDLE, partitions};
use crate::state::BrokerState;

/// The interval at which process-wide gauges are copied to the exporter.
const TICK: Duration = Duration::from_secs(1);
/// The interval at which the idle fraction and the partitions are sampled.
const SAMPLE_TICKS: u32 = 5;
/// The time after which the exporter drops a gauge that is no longer sampled.
const EXPIRY_TICKS: u32 = 3 * SAMPLE_TICKS;

/// A running endpoint. Dropping it closes the listener and its connections.
///
/// It has its own runtime, because the exporter's tasks cannot be stopped individually.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) addr: SocketAddr,
    sampler: Arc<Sampler>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Sampler {
    exporter: Attached,
    state: OnceLock<Weak<BrokerState>>,
    stop: Notify,
}

impl Endpoint {
    /// Starts serving. Call it in a blocking context and before loading the logs, so that scrapes
    /// show the progress of recovery.
    pub(crate) fn start(addr: SocketAddr) -> io::Result<Self> {
        Self::start_with(addr, TICK)
    }

    fn start_with(addr: SocketAddr, tick: Duration) -> io::Result<Self> {
        // The exporter neither accepts a socket nor reports its port, so port 0 is resolved here.
        // On Linux, this socket can keep the port reserved while the exporter binds it.
        let socket = crate::net::bind(addr, addr.ip() == std::net::Ipv6Addr::UNSPECIFIED)?;
        let addr = socket.local_addr()?;
        let _reserved = cfg!(target_os = "linux").then_some(socket);

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let builder = PrometheusBuilder::new()
            .with_http_listener(addr)
            .idle_timeout(MetricKindMask::GAUGE, Some(tick * EXPIRY_TICKS));
        let (recorder, listener) = {
            let _context = runtime.enter();
            builder.build().map_err(|error| io::Error::other(format!("{addr}: {error}")))?
        };
        runtime.spawn(listener);
        let exporter = Attached::new(recorder);
        super::describe();

        let sampler = Arc::new(Sampler { exporter, state: OnceLock::new(), stop: Notify::new() });
        let shared = Arc::clone(&sampler);
        let serve = move || runtime.block_on(shared.run(tick));
        let thread = thread::Builder::new().name("metrics".into()).spawn(serve)?;
        tracing::info!(metrics = %addr, "serving metrics");
        Ok(Self { addr, sampler, thread: Some(thread) })
    }

    /// Starts sampling the loaded broker.
    pub(crate) fn watch(&self, state: &Arc<BrokerState>) {
        self.sampler.state.get_or_init(|| Arc::downgrade(state));
        self.sampler.sample_state();
        self.sampler.exporter.copy_gauges();
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.sampler.stop.notify_one();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the metrics thread panicked");
        }
    }
}

impl Sampler {
    async fn run(&self, tick: Duration) {
        loop {
            for _ in 0..SAMPLE_TICKS {
                self.exporter.copy_gauges();
                if tokio::time::timeout(tick, self.stop.notified()).await.is_ok() {
                    return;
                }
            }
            self.sample_state();
        }
    }

    fn sample_state(&self) {
        let Some(state) = self.state.get().and_then(Weak::upgrade) else { return };
        gauge!(IDLE).set(state.usage.idle_since_last());
        if state.settings.partition_metrics {
            self.exporter.record(|| partitions::sample(&state.manager));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::Instant;

    use super::*;

    fn start() -> Endpoint {
        Endpoint::start_with(([127, 0, 0, 1], 0).into(), Duration::from_millis(5)).unwrap()
    }

    fn scrape(endpoint: &Endpoint) -> String {
        let (mut socket, mut text) = (TcpStream::connect(endpoint.addr).unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn every_fresh_endpoint_shows_the_counters_of_all_crates() {
        for endpoint in [start(), start()] {
            let shown = scrape(&endpoint);
            for name in ["log_rolls_total", "log_cleaner_failures_total", "net_truncated_total"] {
                assert!(shown.lines().any(|line| line == format!("{name} 0")), "{name}: {shown}");
            }
        }
    }

    #[test]
    fn only_gauges_that_are_no_longer_sampled_expire() {
        let endpoint = start();
        gauge!("constant").set(7.0);
        endpoint.sampler.exporter.copy_gauges();
        endpoint.sampler.exporter.record(|| gauge!("deleted_partition").set(1.0));
        let (mut shown, began) = (scrape(&endpoint), Instant::now());
        assert!(shown.contains("deleted_partition 1"), "{shown}");
        while shown.contains("deleted_partition") || !shown.contains("constant 7") {
            assert!(began.elapsed() < Duration::from_mins(1), "{shown}");
            shown = scrape(&endpoint);
        }
    }
}
