//! The maintenance thread, and the work that keeps disk use bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::{Log as RawLog, LogConfig, LogManager, Shortage, TaskKind};
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, RwLock};

use crate::compaction::Attempts;
use crate::error::Result;
use crate::log::{LogState, publish};
use crate::missing::lost_active_segment;
use crate::options::Durability;
use crate::reserve::Reserve;
use crate::state_log::StateLog;
use crate::tiering::Tiering;

/// The bounds on the bytes appended between two checks of a size limit.
const MIN_CHECK_BYTES: u64 = 16 << 10;
const MAX_CHECK_BYTES: u64 = 16 << 20;

/// The state that the handles share with the maintenance thread. Locks are taken in field order.
pub(crate) struct Core {
    pub(crate) durability: Durability,
    pub(crate) manager: LogManager,
    /// Shared by retention. Exclusive during a backup's copy, a log's deletion and shutdown.
    pub(crate) deletion_lock: RwLock<()>,
    /// The lock also serializes log creation and deletion.
    pub(crate) logs: Mutex<BTreeMap<String, Arc<LogState>>>,
    pub(crate) reserve: Reserve,
    pub(crate) state: StateLog,
}

/// The maintenance thread. Dropping the sender stops it.
pub(crate) struct Maintenance(Sender<()>, JoinHandle<()>);

impl Maintenance {
    pub(crate) fn start(
        core: Arc<Core>,
        cleaner: Arc<LogCleaner>,
        interval: Duration,
    ) -> Result<Self> {
        let period = interval.min(Duration::from_secs(1));
        let (sender, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("store-maintenance".into()).spawn(move || {
            let mut attempts = Attempts::default();
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                core.tick();
                let _no_backup = core.deletion_lock.read();
                core.compact_with_reserve(&cleaner, &mut attempts);
            }
        })?;
        Ok(Self(sender, thread))
    }

    /// Signals the thread to stop, and returns its handle.
    pub(crate) fn signal(self) -> JoinHandle<()> {
        drop(self.0);
        self.1
    }
}

impl Core {
    /// Applies retention to one log and frees the space. The caller holds the deletion lock.
    pub(crate) fn retain(&self, log: &RawLog) -> Result<()> {
        self.reserve.retry_if_full(|| retain(log))
    }

    /// Applies `retention.bytes` as soon as it allows a deletion, so that a fast writer cannot
    /// outrun the timer. Returns how many more bytes can be appended before the next check.
    pub(crate) fn enforce_size(&self, log: &RawLog, tiering: Option<&Tiering>) -> u64 {
        let Some(limit) = log.config().retention_bytes() else { return MAX_CHECK_BYTES };
        // The oldest segment expires once the later ones reach the limit.
        let room = || {
            let later = log.segments().into_iter().skip(1).map(|(_, bytes)| u64::from(bytes));
            limit.saturating_sub(later.sum())
        };
        if room() == 0
            && let Some(_no_backup) = self.deletion_lock.try_read()
        {
            // The append has succeeded. The log records a failure, and the timers retry.
            drop(tiering.map(|it| it.expire(log)));
            drop(self.retain(log));
        }
        room().clamp(MIN_CHECK_BYTES, MAX_CHECK_BYTES)
    }

    /// Completes a truncation and the transactions that a shortage interrupted.
    pub(crate) fn finish_interrupted(&self, log: &RawLog, state: &LogState) -> Result<()> {
        state.settle(self, log)?;
        if !state.producers.lock().has_abandoned() {
            return Ok(());
        }
        let _gate = state.gate.read();
        let abort = || state.producers.lock().end_abandoned(log);
        let admitted = self.reserve.admit_append();
        let first = abort();
        drop(admitted);
        match first {
            Err(error) if error.is_storage_full() => self.reserve.lend(abort)?,
            aborted => aborted?,
        }
        publish(log, self.durability, log.log_end_offset())
    }

    /// Returns the open logs.
    pub(crate) fn open_logs(&self) -> Vec<(RawLog, Arc<LogState>)> {
        let with_log = |(name, state): (&String, &Arc<LogState>)| {
            Some((self.manager.log(&TopicPartition::new(name, 0)).ok()?, Arc::clone(state)))
        };
        self.logs.lock().iter().filter_map(with_log).collect()
    }

    /// Runs the work that is due. Each step records its own failure on the task board.
    fn tick(&self) {
        let _no_backup = self.deletion_lock.read();
        self.manager.tick();
        let [flushes, retention] = [TaskKind::Flush, TaskKind::Retention].map(|it| self.full(it));
        for (log, state) in self.open_logs() {
            if retention.contains(log.name()) {
                drop(self.retain(&log));
            }
            drop(free_space(&log));
            // Appends to a deleted file would be lost too. Once it is sealed, reads report it.
            if lost_active_segment(&log, Some(&state)).is_some() {
                drop(log.roll());
            }
            // A flush also writes the index entries that readers of a full disk wait for.
            if flushes.contains(log.name()) {
                drop(self.reserve.retry_if_full(|| Ok(log.flush(false)?)));
            }
            if let Err(error) = self.finish_interrupted(&log, &state) {
                tracing::warn!(log = log.name(), %error, "cannot end a transaction; will retry");
            }
            if let Err(error) = self.delete_acknowledged(&log, &state, 0) {
                self.manager.tasks().failed(TaskKind::Retention, log.name(), error.get_ref());
            }
            state.usage.remeasure();
        }
        if let Err(error) = self.shrink_state() {
            tracing::warn!(%error, "cannot rewrite the state log; will retry");
        }
        self.reserve.try_refill();
    }

    /// Returns the logs on which a task is failing, if it last failed on a full disk.
    fn full(&self, kind: TaskKind) -> BTreeSet<String> {
        let status = self.manager.tasks().status(kind);
        let shortage = status.last_failure.and_then(|failure| failure.shortage);
        if shortage.is_some_and(Shortage::is_storage) { status.failing } else { BTreeSet::new() }
    }
}

fn retain(log: &RawLog) -> Result<()> {
    // A pass that fails can still have deleted some segments.
    let deleted = log.delete_old_segments();
    let freed = free_space(log);
    deleted?;
    freed
}

/// Unlinks the log's deleted segments, unless its config asks for a delay.
pub(crate) fn free_space(log: &RawLog) -> Result<()> {
    // Earlier releases stored Kafka's default of one minute in every config.
    if [0, LogConfig::default().file_delete_delay_ms()]
        .contains(&log.config().file_delete_delay_ms())
    {
        log.delete_pending_files()?;
    }
    Ok(())
}
