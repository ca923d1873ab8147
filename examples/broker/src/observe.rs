//! Broker metrics and the Prometheus endpoint.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use metrics::{counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::broker::Node;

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

/// A minimal HTTP endpoint that returns the metrics for any request.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) addr: SocketAddr,
    serving: JoinHandle<()>,
}

impl Endpoint {
    pub(crate) fn start(socket: TcpSocket, node: Arc<Node>) -> io::Result<Self> {
        let handle = recorder();
        let listener = socket.listen(crate::net::BACKLOG)?;
        let addr = listener.local_addr()?;
        let serving = tokio::spawn(async move {
            loop {
                if let Ok((socket, _peer)) = listener.accept().await {
                    gauge!(IDLE).set(node.usage.idle_since_last());
                    handle.run_upkeep();
                    // Ignore errors: the scraper retries.
                    timeout(SCRAPE_TIMEOUT, respond(socket, handle.render())).await.ok();
                }
            }
        });
        Ok(Self { addr, serving })
    }

    pub(crate) fn stop(self) {
        self.serving.abort();
    }
}

async fn respond(mut socket: TcpStream, body: String) -> io::Result<()> {
    let mut request = [0; 1024];
    let read = socket.read(&mut request).await?;
    if read == 0 {
        return Ok(());
    }
    let head = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain; version=0.0.4\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n",
        body.len()
    );
    socket.write_all(head.as_bytes()).await?;
    socket.write_all(body.as_bytes()).await?;
    socket.shutdown().await
}

/// Returns the process-wide recorder, installing it on first use.
fn recorder() -> &'static PrometheusHandle {
    static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();
    HANDLE.get_or_init(|| {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        if metrics::set_global_recorder(recorder).is_err() {
            tracing::warn!("another metrics recorder is installed; the endpoint will be empty");
        }
        alluvium_log_manager::metrics::describe_metrics();
        alluvium_cleaner::metrics::describe_metrics();
        alluvium_zerocopy_net::describe_metrics();
        describe_gauge!(IDLE, "Idle fraction of the request handler threads, from 0 to 1");
        describe_counter!(REQUESTS, "Requests received, by API");
        describe_gauge!(CONNECTIONS, "Open client connections");
        handle
    })
}

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fresh_broker_shows_the_counters_of_all_its_crates() {
        let shown = recorder().render();
        for name in ["log_rolls_total", "log_cleaner_failures_total", "net_truncated_total"] {
            assert!(shown.lines().any(|line| line == format!("{name} 0")), "{name}: {shown}");
        }
    }
}
