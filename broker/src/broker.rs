//! Broker startup and shutdown.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig};
use alluvium_log_manager::Copies;
use alluvium_log_manager::Durability;
use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::node::NodeKind;
use alluvium_log_manager::tasks::SystemClock;
use alluvium_log_manager::{LogManager, ManagerError, ManagerOptions};
use alluvium_recovery::FileError;
use alluvium_tiered::Bucket;
use tokio::net::TcpSocket;
use tokio::sync::Notify;
use tokio::task::block_in_place;

use crate::blocking::{Permits, TaskSet, Usage};
use crate::cluster::{Cluster, Membership, Phase};
use crate::groups::Coordinator;
use crate::identity::{Identity, IdentityError};
use crate::net::{Budget, ListenerSecurity, bind};
use crate::replicas::{ReplicaSettings, Replicas};
use crate::server::{Admission, Server, reload_stores};
use crate::settings::{Endpoint, Settings, SettingsError, TieredSettings};
use crate::state::{BrokerState, Mode};
use crate::store::{
    ConfigFile, DiskError, OffsetsTopic, PartitionCounts, ProducerIds, Standalone, TopicConfigs,
    TopicError, Topics, inspect,
};
use crate::tiered::Tiering;
use crate::{observe, publisher};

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
    state: Arc<BrokerState>,
    addr: SocketAddr,
    /// One per listener.
    servers: Vec<Server>,
    membership: Option<Membership>,
    metrics: Option<observe::Endpoint>,
    /// Reloads the TLS stores.
    tasks: TaskSet<()>,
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
    Cluster(anyhow::Error),
    #[error(transparent)]
    Tiering(anyhow::Error),
    #[error(transparent)]
    Settings(SettingsError),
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
    #[error("log directory {} failed, so recent records may be lost; check the disk", .0.display())]
    Flush(PathBuf),
    #[error("cannot spawn a thread")]
    Threads(#[source] std::io::Error),
    #[error(transparent)]
    Socket(std::io::Error),
    #[error(transparent)]
    Security(anyhow::Error),
}

fn fail<E>(action: &'static str, reason: fn(E) -> Reason) -> impl FnOnce(E) -> StartError {
    move |error| StartError { action, source: Box::new(reason(error)) }
}

impl Broker {
    /// Loads the logs, recovers them after an unclean shutdown, and starts listening.
    ///
    /// In cluster mode, first fetches the metadata, and then registers in the background; see
    /// [`ready`](Self::ready).
    ///
    /// # Errors
    ///
    /// Fails without writing anything if a socket cannot be bound, the TLS files are invalid, or
    /// the disk has Kafka metadata that the broker cannot honour. Also fails if the logs cannot be
    /// loaded.
    pub async fn start(mut settings: Settings) -> Result<Self, StartError> {
        let socket_error = |action| fail(action, Reason::Socket);
        let sockets =
            block_in_place(|| bind_listeners(&mut settings)).map_err(socket_error("listen"))?;
        let metrics = block_in_place(|| settings.metrics.map(observe::Endpoint::start).transpose())
            .map_err(socket_error("serve metrics"))?;
        let mut membership = None;
        if let Some(cluster) = settings.cluster.clone() {
            let observed = Membership::observe(cluster, &settings).await;
            membership = Some(observed.map_err(fail("join the cluster", Reason::Cluster))?);
        }
        let cluster = membership.as_ref().map(|it| Arc::clone(&it.cluster));
        let state = Arc::new(block_in_place(|| BrokerState::load(settings, cluster))?);
        if let Some(endpoint) = &metrics {
            endpoint.watch(&state);
        }
        match &state.mode {
            Mode::Cluster { cluster, replicas } => {
                let publisher =
                    publisher::run(Arc::clone(&state), Arc::clone(cluster), Arc::clone(replicas));
                if let Some(membership) = &mut membership {
                    membership
                        .start_copy(&state.manager, &state.settings)
                        .map_err(fail("copy the metadata log", Reason::Threads))?;
                    membership.join(state.manager.clone(), publisher);
                }
            }
            Mode::Standalone(own) => {
                state.start_maintenance().map_err(fail("start its cleaner", Reason::Threads))?;
                own.resume_offsets(&state.groups, &state.permits.admin).await;
            }
        }
        let servers =
            (sockets.into_iter().zip(Admission::all(&state)).zip(state.listeners.clone())).map(
                |((socket, admission), security)| {
                    Server::start(socket, Arc::clone(&state), security, admission)
                },
            );
        let servers: Vec<_> = servers.collect::<Result<_, _>>().map_err(socket_error("listen"))?;
        let mut tasks = TaskSet::new();
        tasks.spawn(reload_stores(Arc::clone(&state)));
        Ok(Self {
            addr: state.settings.listeners[0].bind,
            state,
            servers,
            membership,
            metrics,
            tasks,
        })
    }

    /// Waits until the controller has unfenced the broker. A standalone broker is ready at once.
    ///
    /// Never completes if the broker has [`failed`](Self::failed) before that.
    pub async fn ready(&self) {
        if let Some(cluster) = self.state.cluster() {
            cluster.reached(Phase::Running).await;
        }
    }

    /// Waits until the broker can no longer serve, and returns the reason.
    ///
    /// Either [every log directory is offline](Self::all_offline), or the broker cannot stay in its
    /// cluster. The caller should then [`stop`](Self::stop) it.
    pub async fn failed(&self) -> String {
        let left = async { Some(self.state.cluster()?.failed().await) };
        tokio::select! {
            () = self.all_offline() => "every log directory is offline".to_owned(),
            Some(reason) = left => reason,
        }
    }

    /// Returns the address of the first listener.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Iterates over the addresses of all listeners, in the order of `listeners`.
    pub fn addrs(&self) -> impl Iterator<Item = SocketAddr> {
        self.state.settings.listeners.iter().map(|it| it.bind)
    }

    /// Returns the address of the Prometheus endpoint, if enabled.
    #[must_use]
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(|endpoint| endpoint.addr)
    }

    /// Returns the cluster ID.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.state.identity.cluster_id
    }

    /// Waits until every log directory is offline.
    ///
    /// The caller should then exit, as Kafka does, so that the broker does not appear healthy.
    pub async fn all_offline(&self) {
        self.state.all_offline.notified().await;
    }

    /// Closes all connections and logs and writes the clean-shutdown markers.
    ///
    /// A cluster member first asks the controller to move its leaderships.
    /// Returns whether the next startup can skip recovery.
    ///
    /// # Errors
    ///
    /// Fails if the logs are already closed. Also fails, after completing the shutdown, if a log
    /// cannot be flushed, a log directory goes offline during shutdown, or none is online.
    pub async fn stop(mut self) -> Result<bool, StartError> {
        let live_dirs = self.state.manager.live_dirs();
        if let Some(membership) = &mut self.membership {
            membership.leave().await;
        }
        if let Some(tiering) = &self.state.tiering {
            tiering.stop().await;
        }
        for server in self.servers {
            server.stop().await;
        }
        let broker_epoch = match (self.membership, &self.state.mode) {
            (Some(membership), Mode::Cluster { replicas, .. }) => {
                membership.stop(replicas.stop()).await
            }
            _ => None,
        };
        self.tasks.shutdown().await;
        self.state.groups.stop().await;
        block_in_place(|| drop(self.metrics));
        block_in_place(|| self.state.close_logs(&live_dirs, broker_epoch))
    }
}

impl BrokerState {
    /// Closes the logs, and fails if any of `live_dirs` may have lost a write.
    fn close_logs(
        &self,
        live_dirs: &[PathBuf],
        broker_epoch: Option<i64>,
    ) -> Result<bool, StartError> {
        self.cleaner.stop();
        let stopped =
            self.manager.stop(broker_epoch).map_err(fail("close the logs", Reason::Logs))?;
        for (partition, error) in stopped.dirs.iter().flat_map(|dir| &dir.failed) {
            let error = error as &dyn std::error::Error;
            tracing::error!(%partition, error, "failed to close log");
        }
        let still_live = self.manager.live_dirs();
        // An earlier disk failure is not a failed shutdown, unless no other disk remains.
        let mut dirs =
            stopped.dirs.iter().filter(|it| live_dirs.is_empty() || live_dirs.contains(&it.path));
        match dirs.find(|it| !it.failed.is_empty() || !still_live.contains(&it.path)) {
            Some(dir) => Err(fail("close the logs", Reason::Flush)(dir.path.clone())),
            None => Ok(stopped.dirs.iter().all(|dir| dir.is_clean)),
        }
    }

    fn load(mut settings: Settings, cluster: Option<Arc<Cluster>>) -> Result<Self, StartError> {
        let dynamic = cluster.as_ref().map(|it| it.dynamic_configs()).unwrap_or_default();
        let listeners = ListenerSecurity::load_all(&settings, &dynamic)
            .map_err(fail("secure its listeners", Reason::Security))?;
        let bucket = settings.tiered.clone().map(TieredSettings::open).transpose();
        let bucket =
            bucket.map_err(Into::into).map_err(fail("open its bucket", Reason::Tiering))?;
        let gate = CleanerGate::new();
        let all_offline = Arc::new(Notify::new());
        let notifier = Arc::clone(&all_offline);
        let options = LogManager::options(settings.logs.clone())
            // A full config per partition would freeze the defaults and shadow the metadata log.
            .store_configs(false)
            // A request's `acks` decides whether its records need a sync.
            .durability(Durability::PageCache)
            .cleaning_gate(Arc::clone(&gate) as _)
            .when_all_offline(move || notifier.notify_one());
        let Storage { identity, manager, tiering, mode } = match cluster {
            Some(cluster) => Storage::clustered(&mut settings, options, bucket, cluster)?,
            None => Storage::standalone(&mut settings, options, bucket)?,
        };
        let cleaner = LogCleaner::new(manager.clone(), gate, LogCleanerConfig::of(&settings.logs));
        let usage = Arc::new(Usage::new());
        let disks = manager.disks().into_iter().map(|(_, disk)| disk).collect();
        let budget = Budget::new(settings.max_in_flight_bytes).for_disks(disks);
        Ok(Self {
            groups: Coordinator::new(settings.groups.clone()),
            permits: Permits::new(&usage),
            settings,
            identity,
            mode,
            manager,
            tiering,
            all_offline,
            cleaner,
            budget,
            usage,
            listeners,
        })
    }
}

/// The loaded log directories.
struct Storage {
    identity: Identity,
    manager: LogManager,
    tiering: Option<Arc<Tiering>>,
    mode: Mode,
}

impl Storage {
    fn standalone(
        settings: &mut Settings,
        mut options: ManagerOptions,
        bucket: Option<(TieredSettings, Bucket)>,
    ) -> Result<Self, StartError> {
        let dirs = settings.logs.log_dirs();
        let disk_error = || fail("serve this disk", Reason::Disk);
        let file = ConfigFile::read(&dirs).map_err(fail("read topic configs", Reason::Disk))?;
        let disk = inspect(settings).map_err(disk_error())?;
        let metadata_log = disk.metadata_log().map(|log| log.path().to_path_buf());
        // On a Kafka disk, the metadata log has the partition counts.
        let own_dirs = if disk.kind() == NodeKind::Standalone { &dirs[..] } else { &[] };
        let counts = PartitionCounts::read(own_dirs).map_err(disk_error())?;
        let configs = TopicConfigs::resolve(disk, file, &counts, settings).map_err(disk_error())?;
        if configs.is_kafka_disk() {
            settings.distrust_default_offset_retention();
        }
        let by_topic = configs.all().map_err(fail("apply topic configs", Reason::Config))?;
        let first = dirs.first().cloned().unwrap_or_default();
        let producer_ids = ProducerIds::open(&first, &SystemClock)
            .map_err(fail("read the next producer ID", Reason::Store))?;
        // The broker has its own list of disks, once it has formatted them.
        if dirs.iter().all(|dir| !dir.join(alluvium_segment::files::BROKER_LOG_DIRS).exists()) {
            options.check_mounted().map_err(fail("load the logs", Reason::Logs))?;
        }
        // Everything above is read-only.
        let identity = Identity::establish(&dirs, settings.node_id, settings.cluster_id.as_deref())
            .map_err(fail("determine its node ID", Reason::Identity))?;
        crate::store::set_aside_empty_duplicates(own_dirs);
        if let Some(dir) = metadata_log {
            options = options.metadata_log_dir(dir);
        }
        for (topic, config) in by_topic {
            options = options.replaced_topic(topic, config);
        }
        // Kafka may use its disk again, and would not maintain the files of an only copy.
        let copies = if configs.is_kafka_disk() { Copies::Undeclared } else { Copies::Sole };
        options = counts.set_aside_disowned(options.copies(copies).report_lost_logs(false));
        let (manager, report) = options.start().map_err(fail("load the logs", Reason::Logs))?;
        configs.sync();
        let mut topics = Topics::load(manager.clone(), configs, counts)
            .map_err(fail("load its topics", Reason::Topics))?;
        log_report(&report);
        topics
            .settle(&report, settings.recreate_lost_partitions)
            .map_err(fail("record its topics", Reason::Topics))?;
        let tiering = bucket.map(|it| Tiering::new(it, identity.node_id, None));
        if let Some(tiering) = &tiering {
            topics
                .start_tiering(tiering)
                .map_err(fail("load its tiered topics", Reason::Tiering))?;
        }
        if dirs.len() > 1 {
            // The other disks' producers must not wait for the first. Allocation reports an error.
            drop(producer_ids.reserve());
        }
        let producer_ids = Arc::new(producer_ids);
        let own = Standalone {
            topics,
            producer_ids,
            offsets_topic: OffsetsTopic::new(&report, settings.acks_durability),
        };
        Ok(Self { identity, manager, tiering, mode: Mode::Standalone(Box::new(own)) })
    }

    fn clustered(
        settings: &mut Settings,
        options: ManagerOptions,
        bucket: Option<(TieredSettings, Bucket)>,
        cluster: Arc<Cluster>,
    ) -> Result<Self, StartError> {
        let replication =
            ReplicaSettings::read(settings).map_err(fail("apply its config", Reason::Settings))?;
        settings.distrust_default_offset_retention();
        let (manager, report) =
            cluster.load_logs(settings, options).map_err(fail("load the logs", Reason::Cluster))?;
        log_report(&report);
        let tiering = bucket.map(|it| Tiering::new(it, cluster.node_id, Some(&cluster)));
        let remote = tiering.clone().map(|it| it as _);
        let replicas =
            Arc::new(Replicas::new(Arc::clone(&cluster), manager.clone(), remote, replication));
        let identity =
            Identity { cluster_id: cluster.cluster_id.clone(), node_id: cluster.node_id };
        Ok(Self { identity, manager, tiering, mode: Mode::Cluster { cluster, replicas } })
    }
}

/// Binds at least one socket, and completes the advertised addresses.
fn bind_listeners(settings: &mut Settings) -> std::io::Result<Vec<TcpSocket>> {
    let mut sockets = Vec::new();
    settings.listeners = settings.endpoints();
    for listener in &mut settings.listeners {
        let socket = bind(listener.bind, listener.is_dual_stack)?;
        listener.bound(socket.local_addr()?.port());
        let Endpoint { channel, host, port, .. } = &*listener;
        let (address, advertised) = (socket.local_addr()?, format!("{host}:{port}"));
        tracing::info!(listener = channel.name, %address, advertised, "bound");
        sockets.push(socket);
    }
    if let Some(cluster) = &mut settings.cluster {
        cluster.listeners.clone_from(&settings.listeners);
    }
    Ok(sockets)
}

fn log_report(report: &StartReport) {
    for dir in &report.dirs {
        let logs = dir.loaded.len();
        tracing::info!(dir = %dir.path.display(), logs, was_clean = dir.was_clean, "loaded");
        for (partition, reason) in &dir.not_loaded {
            let error = &**reason as &dyn std::error::Error;
            tracing::error!(dir = %dir.path.display(), %partition, error, "failed to load log");
        }
        for name in &dir.foreign {
            tracing::warn!(dir = %dir.path.display(), name, "ignoring a directory that is not a partition");
        }
        for name in &dir.stray {
            tracing::warn!(dir = %dir.path.display(), name, "ignoring a stray partition");
        }
        if let Some(failure) = &dir.failure {
            tracing::error!(dir = %dir.path.display(), failure, "log directory is offline");
        }
    }
}
