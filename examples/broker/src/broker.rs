//! Broker startup and shutdown.

use std::net::SocketAddr;
use std::sync::Arc;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig};
use alluvium_log_manager::{ConfigError, LogManager, ManagerError, StartReport, SystemClock};
use alluvium_recovery::FileError;
use tokio::sync::{Notify, Semaphore};
use tokio::task::block_in_place;

use crate::groups::{Coordinator, Standalone};
use crate::net::{Budget, Server, bind};
use crate::observe::{self, Usage};
use crate::settings::Settings;
use crate::store::{
    ConfigFile, DiskError, Identity, IdentityError, ProducerIds, TopicConfigs, TopicError, Topics,
    inspect,
};

/// A running broker. It requires tokio's multi-threaded runtime.
///
/// # Examples
///
/// ```
/// use alluvium_broker::{Broker, Settings};
/// use alluvium_log_manager::BrokerConfig;
///
/// # #[tokio::main]
/// # async fn main() -> anyhow::Result<()> {
/// let dir = tempfile::tempdir()?;
/// let logs = BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build()?;
/// let broker = Broker::start(Settings::new(logs)).await?;
/// println!("bootstrap.servers={}", broker.addr());
/// assert!(broker.stop().await?);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "BrokerServer")]
#[derive(Debug)]
pub struct Broker {
    node: Arc<Node>,
    server: Server,
    metrics: Option<observe::Endpoint>,
}

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) identity: Identity,
    pub(crate) manager: LogManager,
    /// Notified when the last log directory goes offline.
    all_offline: Arc<Notify>,
    /// Compacts topics in the background.
    cleaner: LogCleaner,
    pub(crate) topics: Topics,
    pub(crate) groups: Coordinator,
    pub(crate) offsets_topic: Standalone,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) budget: Budget,
    pub(crate) usage: Usage,
    /// Limits concurrent large or compressed appends to the number of CPUs.
    pub(crate) append_permits: Semaphore,
    /// Limits producer requests that may wait for the disk, so that they hold no other permit.
    pub(crate) disk_permits: Semaphore,
    /// Limits admin requests that wait for the disk to the number of CPUs.
    pub(crate) admin_permits: Semaphore,
    /// Limits other concurrent blocking requests to the number of CPUs.
    pub(crate) request_permits: Semaphore,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<crate::net::TlsAcceptor>,
}

/// An error during broker startup or shutdown.
#[derive(Debug, thiserror::Error)]
#[error("the broker cannot {action}")]
#[non_exhaustive]
pub struct StartError {
    action: &'static str,
    source: Box<Reason>,
}

#[derive(Debug, thiserror::Error)]
enum Reason {
    #[error(transparent)]
    Identity(IdentityError),
    #[error(transparent)]
    Store(FileError),
    #[error(transparent)]
    Disk(DiskError),
    #[error(transparent)]
    Config(ConfigError),
    #[error(transparent)]
    Logs(ManagerError),
    #[error(transparent)]
    Topics(TopicError),
    #[error("cannot spawn a thread")]
    Threads(#[source] std::io::Error),
    #[error(transparent)]
    Socket(std::io::Error),
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(crate::net::TlsError),
}

fn fail<E>(action: &'static str, reason: fn(E) -> Reason) -> impl FnOnce(E) -> StartError {
    move |error| StartError { action, source: Box::new(reason(error)) }
}

impl Broker {
    /// Loads the logs, recovers them after an unclean shutdown, and starts listening.
    ///
    /// # Errors
    ///
    /// Fails without writing anything if a socket cannot be bound, the TLS files are invalid, or
    /// the disk has Kafka metadata that the broker cannot honour. Also fails if the logs cannot be
    /// loaded.
    pub async fn start(settings: Settings) -> Result<Self, StartError> {
        let socket_error = |action| fail(action, Reason::Socket);
        let socket = bind(settings.listen).map_err(socket_error("listen"))?;
        let metrics = block_in_place(|| settings.metrics.map(observe::Endpoint::start).transpose())
            .map_err(socket_error("serve metrics"))?;
        let node = Arc::new(block_in_place(|| Node::load(settings))?);
        if let Some(endpoint) = &metrics {
            endpoint.watch(&node);
        }
        node.offsets_topic.resume(&node).await;
        let server = Server::start(socket, Arc::clone(&node)).map_err(socket_error("listen"))?;
        Ok(Self { node, server, metrics })
    }

    /// Returns the address that the broker listens on.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.server.addr
    }

    /// Returns the address of the Prometheus endpoint, if enabled.
    #[must_use]
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(|endpoint| endpoint.addr)
    }

    /// Returns the cluster ID.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.node.identity.cluster_id
    }

    /// Waits until every log directory is offline.
    ///
    /// The caller should then exit, as Kafka does, so that the broker does not appear healthy.
    pub async fn all_offline(&self) {
        self.node.all_offline.notified().await;
    }

    /// Closes all connections and logs and writes the clean-shutdown markers.
    ///
    /// Returns whether the next startup can skip recovery.
    ///
    /// # Errors
    ///
    /// Fails if the logs are already closed.
    pub async fn stop(self) -> Result<bool, StartError> {
        self.server.stop().await;
        self.node.groups.stop().await;
        block_in_place(|| drop(self.metrics));
        let stop = || {
            self.node.cleaner.stop();
            self.node.manager.stop(None)
        };
        let stopped =
            tokio::task::block_in_place(stop).map_err(fail("close the logs", Reason::Logs))?;
        for dir in &stopped.dirs {
            for (partition, error) in &dir.failed {
                let error = error as &dyn std::error::Error;
                tracing::error!(%partition, error, "failed to close log");
            }
        }
        Ok(stopped.dirs.iter().all(|dir| dir.is_clean))
    }
}

impl Node {
    /// Acquires a permit and runs blocking work without stalling other connections.
    pub(crate) async fn run_blocking<T>(&self, permits: &Semaphore, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed, so this cannot fail.
        let _permit = permits.acquire().await.ok();
        self.usage.busy(|| block_in_place(work))
    }

    fn load(mut settings: Settings) -> Result<Self, StartError> {
        #[cfg(feature = "tls")]
        let tls = match &settings.tls {
            Some((cert, key)) => Some(
                crate::net::tls_acceptor(cert, key, settings.kernel_tls)
                    .map_err(fail("set up TLS", Reason::Tls))?,
            ),
            None => None,
        };
        let dirs = settings.logs.log_dirs();
        let disk_error = || fail("serve this disk", Reason::Disk);
        let file = ConfigFile::read(&dirs).map_err(fail("read topic configs", Reason::Disk))?;
        let disk = inspect(&mut settings).map_err(disk_error())?;
        let metadata_log = disk.metadata_log().map(|log| log.path().to_path_buf());
        let configs = TopicConfigs::resolve(disk, file, &settings).map_err(disk_error())?;
        if configs.is_kafka_disk() {
            settings.distrust_default_offset_retention();
        }
        let by_topic = configs.all().map_err(fail("apply topic configs", Reason::Config))?;
        let first = dirs.first().cloned().unwrap_or_default();
        let producer_ids = ProducerIds::open(&first, &SystemClock)
            .map_err(fail("read the next producer ID", Reason::Store))?;
        if settings.min_in_sync_replicas > 1 {
            tracing::warn!("`min.insync.replicas` is above 1, so requests with acks=all will fail");
        }

        // Everything above is read-only.
        let identity = Identity::establish(&dirs, settings.node_id, settings.cluster_id.as_deref())
            .map_err(fail("determine its node ID", Reason::Identity))?;
        let gate = CleanerGate::new();
        let all_offline = Arc::new(Notify::new());
        let notifier = Arc::clone(&all_offline);
        let mut options = LogManager::options(settings.logs.clone())
            // A full config per partition would freeze the defaults and shadow the metadata log.
            .store_configs(false)
            .cleaning_gate(Arc::clone(&gate) as _)
            .when_all_offline(move || notifier.notify_one());
        if let Some(dir) = metadata_log {
            options = options.metadata_log_dir(dir);
        }
        for (topic, config) in by_topic {
            options = options.topic(topic, config);
        }
        let (manager, report) = options.start().map_err(fail("load the logs", Reason::Logs))?;
        log_report(&report);
        configs.sync();
        let cleaner = LogCleaner::new(manager.clone(), gate, LogCleanerConfig::of(&settings.logs));
        if settings.logs.cleaner_enable() {
            cleaner.start_threads().map_err(fail("start its cleaner", Reason::Threads))?;
        }
        manager.tick_in_background(TICK_MS);
        let topics = Topics::load(manager.clone(), configs)
            .map_err(fail("load its topics", Reason::Topics))?;
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let budget = Budget::new(settings.max_in_flight_bytes);
        Ok(Self {
            groups: Coordinator::new(settings.groups.clone()),
            offsets_topic: Standalone::new(&report),
            settings,
            identity,
            manager,
            all_offline,
            cleaner,
            topics,
            producer_ids,
            budget,
            usage: Usage::new(),
            append_permits: Semaphore::new(threads),
            disk_permits: Semaphore::new(threads.max(MIN_DISK_PERMITS)),
            admin_permits: Semaphore::new(threads),
            request_permits: Semaphore::new(threads),
            #[cfg(feature = "tls")]
            tls,
        })
    }

    /// Returns the host and port to advertise to a client that connected to `local`.
    pub(crate) fn advertised(&self, local: SocketAddr) -> (String, i32) {
        match &self.settings.advertise {
            Some((host, port)) => (host.clone(), i32::from(*port)),
            None => (local.ip().to_string(), i32::from(local.port())),
        }
    }
}

fn log_report(report: &StartReport) {
    for dir in &report.dirs {
        let logs = dir.loaded.len();
        tracing::info!(dir = %dir.path.display(), logs, was_clean = dir.was_clean, "loaded");
        for (partition, reason) in &dir.not_loaded {
            let error = &**reason as &dyn std::error::Error;
            tracing::error!(dir = %dir.path.display(), %partition, error, "failed to load log");
        }
        if let Some(failure) = &dir.failure {
            tracing::error!(dir = %dir.path.display(), failure, "log directory is offline");
        }
    }
}

/// The default of `num.io.threads` in Kafka.
const MIN_DISK_PERMITS: usize = 8;
const TICK_MS: u64 = 500;
