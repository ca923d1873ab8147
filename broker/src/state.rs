//! The state that all connections share.

use std::net::SocketAddr;
use std::sync::Arc;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::LogManager;
use tokio::sync::{Notify, Semaphore};
use tokio::task::block_in_place;

use crate::blocking::Usage;
use crate::cluster::Cluster;
use crate::groups::Coordinator;
use crate::identity::Identity;
use crate::net::Budget;
use crate::replicas::Replicas;
use crate::settings::Settings;
use crate::store::{ProducerIds, Standalone, Topics};
use crate::tiered::Tiering;

const TICK_MS: u64 = 500;

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) settings: Settings,
    pub(crate) identity: Identity,
    /// `None` in standalone mode.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) replicas: Replicas,
    /// `None` unless tiered storage is enabled.
    pub(crate) tiering: Option<Arc<Tiering>>,
    pub(crate) manager: LogManager,
    /// Notified when the last log directory goes offline.
    pub(crate) all_offline: Arc<Notify>,
    /// Compacts topics in the background.
    pub(crate) cleaner: LogCleaner,
    pub(crate) topics: Topics,
    pub(crate) groups: Coordinator,
    pub(crate) offsets_topic: Standalone,
    /// `None` in cluster mode, where the controller allocates them.
    pub(crate) producer_ids: Option<ProducerIds>,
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

impl Node {
    /// Acquires a permit and runs blocking work without stalling other connections.
    pub(crate) async fn run_blocking<T>(&self, permits: &Semaphore, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed, so this cannot fail.
        let _permit = permits.acquire().await.ok();
        self.usage.busy(|| block_in_place(work))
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
        match &self.settings.advertise {
            Some((host, port)) => (host.clone(), i32::from(*port)),
            None => (local.ip().to_string(), i32::from(local.port())),
        }
    }
}
