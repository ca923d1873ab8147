//! The state that all connections share.

use std::net::SocketAddr;
use std::sync::Arc;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::LogManager;
use tokio::sync::Notify;

use crate::blocking::{Permits, Usage};
use crate::cluster::Cluster;
use crate::groups::Coordinator;
use crate::identity::Identity;
use crate::net::{Budget, ListenerSecurity};
use crate::replicas::Replicas;
use crate::settings::{Layers, Settings};
use crate::store::Standalone;
use crate::tiered::Tiering;

const TICK_MS: u64 = 500;

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct BrokerState {
    pub(crate) settings: Settings,
    pub(crate) identity: Identity,
    pub(crate) mode: Mode,
    /// `None` unless tiered storage is enabled.
    pub(crate) tiering: Option<Arc<Tiering>>,
    pub(crate) manager: LogManager,
    /// Notified when the last log directory goes offline.
    pub(crate) all_offline: Arc<Notify>,
    /// Compacts topics in the background.
    pub(crate) cleaner: LogCleaner,
    pub(crate) groups: Coordinator,
    pub(crate) budget: Budget,
    pub(crate) usage: Arc<Usage>,
    pub(crate) permits: Permits,
    /// One per listener, in order.
    pub(crate) listeners: Vec<Arc<ListenerSecurity>>,
}

/// The state that only one of the two modes has.
#[derive(Debug)]
pub(crate) enum Mode {
    /// A single node, which stores its own metadata.
    Standalone(Box<Standalone>),
    /// A member of a KRaft cluster.
    Cluster { cluster: Arc<Cluster>, replicas: Arc<Replicas> },
}

impl BrokerState {
    /// Returns the cluster, or `None` in standalone mode.
    pub(crate) const fn cluster(&self) -> Option<&Arc<Cluster>> {
        match &self.mode {
            Mode::Standalone(_) => None,
            Mode::Cluster { cluster, .. } => Some(cluster),
        }
    }

    /// Starts retention, compaction and checkpoints. Every log must have its real config.
    pub(crate) fn start_maintenance(&self) -> std::io::Result<()> {
        if self.settings.logs.cleaner_enable() {
            self.cleaner.start_threads()?;
        }
        self.manager.tick_in_background(TICK_MS);
        Ok(())
    }

    /// Returns the host and port to advertise to a client that connected to `local`.
    pub(crate) fn advertised(&self, local: SocketAddr) -> (String, i32) {
        let listener = self.settings.listeners.iter().find(|it| it.accepts(local));
        let host = listener.map(|it| it.host.clone()).filter(|it| !it.is_empty());
        (
            host.unwrap_or_else(|| local.ip().to_string()),
            listener.map_or(local.port(), |it| it.port).into(),
        )
    }

    /// Calls `read` with the broker's current configs.
    pub(crate) fn with_layers<T>(&self, read: impl FnOnce(Layers<'_>) -> T) -> T {
        let image = self.cluster().map(|it| it.image());
        let [own, cluster] = match &image {
            Some(image) => [image.broker_configs(self.identity.node_id), image.cluster_configs()],
            None => self.settings.disk_configs.each_ref(),
        };
        read(Layers { own, cluster, file: self.settings.static_config() })
    }

    /// Returns the replicas, or `None` in standalone mode.
    pub(crate) fn replicas(&self) -> Option<&Replicas> {
        match &self.mode {
            Mode::Standalone(_) => None,
            Mode::Cluster { replicas, .. } => Some(replicas),
        }
    }
}
