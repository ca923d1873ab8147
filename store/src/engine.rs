//! Starts and stops the log manager, the cleaner and the maintenance thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig};
use alluvium_log_manager::{BrokerConfig, LogManager, ShortagePolicy, StartReport};
use parking_lot::{Mutex, RwLock};

use crate::config::Config;
use crate::directory;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{Durability, Options};
use crate::producers::ProducerPool;
use crate::tiering::{self, Tiering};
use crate::units::signed;

/// The state that all handles of one store share. Locks are taken in field order.
pub(crate) struct Engine {
    pub(crate) path: PathBuf,
    pub(crate) durability: Durability,
    pub(crate) manager: LogManager,
    pub(crate) report: StartReport,
    pub(crate) gate: Arc<CleanerGate>,
    pub(crate) cleaner: LogCleaner,
    pub(crate) tiering: Option<Tiering>,
    /// Dropping the sender stops the thread. `None` once the store is closed.
    maintenance: Mutex<Option<(Sender<()>, JoinHandle<()>)>>,
    /// Excludes retention, log deletion and shutdown while a backup copies segments.
    pub(crate) deletion_lock: Arc<Mutex<()>>,
    /// The producers of each log. The lock also serializes log creation and deletion.
    pub(crate) logs: Mutex<BTreeMap<String, Arc<Mutex<ProducerPool>>>>,
    /// Shared by appends. A backup holds it exclusively to record all log ends at one instant.
    pub(crate) write_barrier: RwLock<()>,
}

impl Engine {
    pub(crate) fn start(path: &Path, options: &Options) -> Result<Self> {
        let path = directory::prepare(path)?;
        let (config, gate) = (broker_config(&path, options)?, CleanerGate::new());
        let (manager, report) = LogManager::options(config.clone())
            .shortage_policy(ShortagePolicy::Retry)
            .keep_corruption(true)
            .cleaning_gate(Arc::clone(&gate) as _)
            .start()?;
        // Before any append. A clean stop spares the next attempt a recovery.
        let tiering = tiering::start(&path, &manager, options)
            .inspect_err(|_| drop(stop_manager(&manager)))?;
        let mut logs = BTreeMap::new();
        for partition in manager.partitions().iter().filter(|it| it.partition() == 0) {
            let producers = ProducerPool::recover(&manager.log(partition)?)?;
            logs.insert(partition.topic().to_owned(), Arc::new(Mutex::new(producers)));
        }
        let cleaner =
            LogCleaner::new(manager.clone(), Arc::clone(&gate), LogCleanerConfig::of(&config));
        cleaner.start_threads()?;
        let deletion_lock = Arc::default();
        let maintenance = spawn_maintenance(manager.clone(), Arc::clone(&deletion_lock), options)?;
        Ok(Self {
            path,
            durability: options.durability,
            manager,
            report,
            gate,
            cleaner,
            tiering,
            maintenance: Mutex::new(Some(maintenance)),
            deletion_lock,
            logs: Mutex::new(logs),
            write_barrier: RwLock::default(),
        })
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        if self.maintenance.lock().is_none() {
            let message = format!("store {} is closed", self.path.display());
            return Err(Error::new(ErrorKind::Closed, message));
        }
        check_online(&self.manager)
    }

    pub(crate) fn stop(&self) -> Result<()> {
        let mut maintenance = self.maintenance.lock();
        let Some((sender, thread)) = maintenance.take() else { return Ok(()) };
        drop(sender);
        if let Some(tiering) = &self.tiering {
            tiering.stop();
        }
        // The panic hook has already reported any panic.
        drop(thread.join());
        let _no_backup = self.deletion_lock.lock();
        self.cleaner.stop();
        stop_manager(&self.manager)
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            tracing::error!(path = %self.path.display(), %error, "cannot close the store");
        }
    }
}

pub(crate) fn broker_config(path: &Path, options: &Options) -> Result<BrokerConfig> {
    let interval_ms = signed(options.maintenance_interval.as_millis()).unsigned_abs();
    let config = BrokerConfig::builder()
        .log_dirs(vec![path.into()])
        .log_defaults(Config::new().build()?)
        .transaction_verification(false)
        .initial_delay_ms(interval_ms)
        .retention_check_interval_ms(interval_ms)
        // Write it once: opening the store moves each high watermark to the log end anyway.
        .high_watermark_interval_ms(0)
        .cleaner_backoff_ms(interval_ms);
    Ok(config.build()?)
}

pub(crate) fn stop_manager(manager: &LogManager) -> Result<()> {
    match manager.stop(None)?.dirs.into_iter().flat_map(|dir| dir.failed).next() {
        Some((_, error)) => Err(error.into()),
        None => check_online(manager),
    }
}

fn check_online(manager: &LogManager) -> Result<()> {
    let Some((path, reason)) = manager.offline_dirs().pop() else { return Ok(()) };
    Err(Error::new(ErrorKind::Storage, format!("store {} is offline: {reason}", path.display())))
}

fn spawn_maintenance(
    manager: LogManager,
    deletion_lock: Arc<Mutex<()>>,
    options: &Options,
) -> Result<(Sender<()>, JoinHandle<()>)> {
    let period = options.maintenance_interval.min(Duration::from_secs(1));
    let (sender, stopped) = mpsc::channel();
    let thread = thread::Builder::new().name("store-maintenance".into()).spawn(move || {
        while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
            let _no_backup = deletion_lock.lock();
            manager.tick();
        }
    })?;
    Ok((sender, thread))
}
