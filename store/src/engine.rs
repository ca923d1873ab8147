//! Starts and stops the log manager, the cleaner and the maintenance thread.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig};
use alluvium_log_manager::{
    BrokerConfig, CleanShutdown, Copies, LogManager, ShortagePolicy, StartReport,
};
use parking_lot::{Mutex, RwLock};

use crate::atomic::{self, Rounds};
use crate::commit_queue::CommitQueue;
use crate::config::Config;
use crate::directory;
use crate::error::{Error, ErrorKind, Result};
use crate::idle::IdleList;
use crate::journal::Journal;
use crate::maintenance::{Core, Maintenance};
use crate::options::{Durability, Options};
use crate::reserve::Reserve;
use crate::state_log::StateLog;
use crate::tiering;
use crate::units::signed;

/// The state that all handles of one store share. `maintenance` is locked before the core's locks.
pub(crate) struct Engine {
    pub(crate) path: PathBuf,
    pub(crate) core: Arc<Core>,
    pub(crate) report: StartReport,
    pub(crate) gate: Arc<CleanerGate>,
    pub(crate) cleaner: Arc<LogCleaner>,
    pub(crate) commits: CommitQueue,
    /// `None` once the store is closed.
    maintenance: Mutex<Option<Maintenance>>,
}

impl Engine {
    pub(crate) fn start(path: &Path, options: &Options) -> Result<Self> {
        #[cfg(feature = "tokio")]
        crate::unblocked::await_cancelled_calls(path);
        match Self::try_start(path, options, false) {
            Err(error) if error.is_storage_full() => Self::try_start(path, options, true),
            started => started,
        }
    }

    fn try_start(path: &Path, options: &Options, is_full: bool) -> Result<Self> {
        let (path, lock) = directory::prepare(path)?;
        let reserve = Reserve::new(&path);
        // Recovery makes do without space, but then leaves work for later.
        if is_full || (reserve.is_disk_full() && !path.join(CleanShutdown::FILE_NAME).exists()) {
            reserve.release();
        }
        let idle_list = Arc::new(IdleList::read(&path));
        drop(lock);
        // Tiering needs every log.
        let listed = (!options.has_bucket()).then(|| Arc::clone(&idle_list));
        let (gate, is_synced) = (CleanerGate::new(), options.durability == Durability::Synced);
        let (manager, report) = LogManager::options(broker_config(&path, options)?)
            .shortage_policy(ShortagePolicy::Retry)
            .copies(Copies::Sole)
            .known_end_offsets(idle_list.end_offsets())
            .defer_when(move |partition, dir| listed.as_ref()?.unchanged(partition.topic(), dir))
            .journal(move |disk, background| Journal::new(disk, background, is_synced))
            .cleaning_gate(Arc::clone(&gate) as _)
            .start()?;
        // A short process never reaches the timer. The task board has any failure.
        drop(manager.remove_deleted_logs());
        let state = StateLog::load(&manager).inspect_err(|_| drop(stop_manager(&manager)))?;
        let core = Arc::new(Core {
            durability: options.durability,
            manager: manager.clone(),
            backup_lock: RwLock::default(),
            rounds: Rounds::default(),
            queue: Arc::default(),
            deletion_lock: RwLock::default(),
            start_lock: RwLock::default(),
            logs: Mutex::default(),
            reserve,
            idle_list,
            deadlines: Mutex::default(),
            tiering: OnceLock::new(),
            state,
        });
        // A clean stop spares the next attempt a recovery.
        Self::start_tasks(path, core, (report, gate), options)
            .inspect_err(|_| drop(stop_manager(&manager)))
    }

    fn start_tasks(
        path: PathBuf,
        core: Arc<Core>,
        (report, gate): (StartReport, Arc<CleanerGate>),
        options: &Options,
    ) -> Result<Self> {
        let manager = &core.manager;
        // Before any append.
        if let Some(tiering) = tiering::start(&path, manager, options)? {
            core.tiering.get_or_init(|| Arc::new(tiering));
        }
        atomic::recover(&core)?;
        core.register_logs(report.dirs.iter().all(|it| it.was_clean))?;
        core.reserve.try_refill();
        let config = LogCleanerConfig::of(manager.config());
        let cleaner = Arc::new(LogCleaner::new(manager.clone(), Arc::clone(&gate), config));
        cleaner.start_threads()?;
        let maintenance = Maintenance::start(
            Arc::clone(&core),
            Arc::clone(&cleaner),
            options.maintenance_interval,
        )?;
        Ok(Self {
            commits: CommitQueue::new(Arc::clone(&core)),
            path,
            core,
            report,
            gate,
            cleaner,
            maintenance: Some(maintenance).into(),
        })
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        if self.maintenance.lock().is_none() {
            let message = format!("store {} is closed", self.path.display());
            return Err(Error::new(ErrorKind::Closed, message));
        }
        check_online(&self.core.manager)
    }

    pub(crate) fn stop(&self) -> Result<()> {
        let stopped = self.stop_tasks_and_logs();
        self.core.logs.lock().values().flatten().for_each(|log| log.usage.wake());
        stopped
    }

    fn stop_tasks_and_logs(&self) -> Result<()> {
        self.commits.stop();
        let mut maintenance = self.maintenance.lock();
        let Some(thread) = maintenance.take().map(Maintenance::signal) else { return Ok(()) };
        if let Some(tiering) = self.core.tiering() {
            tiering.stop();
        }
        // The panic hook has already reported any panic.
        drop(thread.join());
        let core = &self.core;
        let _no_backup = core.backup_lock.read();
        let _no_deletion = core.deletion_lock.write();
        self.cleaner.stop();
        core.load_unclosed();
        // A log keeps the directory locked until the reserve is restored.
        let logs = core.open_logs();
        for (log, state) in &logs {
            state.finish_indexing(log);
        }
        let is_listed = core.has_many_logs();
        let _no_round = core.rounds.running.lock();
        // After a failure, the next open confirms the last atomic write.
        drop(core.write_state(|_| Ok(Vec::new())));
        if !logs.is_empty() && core.reserve.is_disk_full() {
            return core.reserve.lend(|| stop_manager(&core.manager));
        }
        let listed = logs.into_iter().filter(|_| is_listed);
        let listed: Vec<_> = listed
            .map(|it| (it.0.log_end_offset(), core.due_ms(&it.0, &it.1, &self.cleaner), it))
            .collect();
        stop_manager(&core.manager)?;
        if is_listed && self.path.join(CleanShutdown::FILE_NAME).exists() {
            // A concurrent append outdates the deadline.
            let unchanged = listed.iter().filter(|(end, _, (log, _))| *end == log.log_end_offset());
            let entries = unchanged
                .filter_map(|(_, due_ms, (log, state))| core.list_entry(log, state, *due_ms, true));
            core.idle_list.add(entries.collect());
        }
        Ok(())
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
    // These threads load and close the logs. At least two, because each also waits for the disk.
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    let threads = u32::try_from(cores).unwrap_or(u32::MAX).clamp(2, 8);
    let config = BrokerConfig::builder()
        .log_dirs(vec![path.into()])
        .log_defaults(Config::new().build()?)
        .transaction_verification(false)
        .recovery_threads(threads)
        .recovery_budget_bytes(options.recovery_budget_bytes)
        .recovery_full_scan(options.full_scan)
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
    let Some(dir) = manager.dir_health().pop() else { return Ok(()) };
    let Some(reason) = dir.failure() else { return Ok(()) };
    let message = format!("store {} is offline", dir.dir().display());
    Err(Error::caused(message, Arc::clone(reason)).needing_reopen(true))
}
