//! The maintenance thread, and the work that keeps disk use bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::{Log as RawLog, LogConfig, LogManager, Shortage, TaskKind};
use alluvium_recovery::TopicPartition;
use parking_lot::{Mutex, RwLock};

use crate::atomic::Rounds;
use crate::commit_queue::Queue;
use crate::compaction::Attempts;
use crate::error::Result;
use crate::idle::{Deadlines, IdleList};
use crate::log::{LogState, publish};
use crate::missing::lost_active_segment;
use crate::options::Durability;
use crate::reserve::Reserve;
use crate::state_log::StateLog;
use crate::tiering::Tiering;
use crate::units::{from_offset, to_offset};

/// The bounds on the bytes appended between two checks of a size limit.
const MIN_CHECK_BYTES: u64 = 16 << 10;
const MAX_CHECK_BYTES: u64 = 16 << 20;

/// The state of each log, or `None` until it is loaded.
pub(crate) type Logs = BTreeMap<String, Option<Arc<LogState>>>;

/// The state that the handles share with the maintenance thread. Locks are taken in field order.
pub(crate) struct Core {
    pub(crate) durability: Durability,
    pub(crate) manager: LogManager,
    /// Exclusive during a backup's copy. Shared by the work that cannot preserve segments for it.
    pub(crate) backup_lock: RwLock<()>,
    /// Shared by deletions. Exclusive during a backup's snapshot, a log's deletion and shutdown.
    pub(crate) deletion_lock: RwLock<()>,
    /// The lock also serializes log creation and deletion.
    pub(crate) logs: Mutex<Logs>,
    pub(crate) rounds: Rounds,
    /// Shared by a trim until its start offset is stored. Exclusive during the manager's retention,
    /// which would delete the segments below that offset one at a time.
    pub(crate) start_lock: RwLock<()>,
    pub(crate) reserve: Reserve,
    pub(crate) state: StateLog,
    pub(crate) queue: Arc<Queue>,
    pub(crate) idle_list: Arc<IdleList>,
    pub(crate) deadlines: Mutex<Deadlines>,
    pub(crate) tiering: OnceLock<Arc<Tiering>>,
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
                let logs = core.tick();
                for (_, state) in logs.iter().filter(|(log, state)| state.continue_indexing(log)) {
                    core.touch(state);
                }
                let Some(_no_backup) = core.backup_lock.try_read() else { continue };
                let _no_snapshot = core.deletion_lock.read();
                core.compact_with_reserve(&cleaner, &mut attempts);
                core.release_idle(&logs, &cleaner, interval);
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
    pub(crate) fn tiering(&self) -> Option<&Tiering> {
        self.tiering.get().map(Arc::as_ref)
    }

    /// Applies retention to one log and frees the space. The caller holds the backup lock and the
    /// deletion lock.
    pub(crate) fn retain(&self, log: &RawLog, state: &LogState) -> Result<()> {
        self.note_retention_gaps(log, state)?;
        let no_unstored_trim = state.visibility.raising_start.lock();
        self.reserve.retry_if_full(|| retain(log))?;
        drop(no_unstored_trim);
        state.usage.remeasure(log);
        Ok(())
    }

    /// Applies `retention.bytes` as soon as it allows a deletion, so that a fast writer cannot
    /// outrun the timer. Returns how many more bytes can be appended before the next check.
    pub(crate) fn enforce_size(&self, log: &RawLog, state: &LogState) -> u64 {
        let Some(limit) = log.config().retention_bytes() else { return MAX_CHECK_BYTES };
        // The oldest segment expires once the later ones reach the limit.
        let room = || {
            let later = log.segments().into_iter().skip(1).map(|(_, bytes)| u64::from(bytes));
            limit.saturating_sub(later.sum())
        };
        if room() == 0
            && let Some(_no_backup) = self.backup_lock.try_read()
            && let Some(_no_snapshot) = self.deletion_lock.try_read()
        {
            // The append has succeeded. The log records a failure, and the timers retry.
            drop(self.note_retention_gaps(log, state));
            drop(self.tiering().map(|it| it.expire(log)));
            drop(self.retain(log, state));
        }
        room().clamp(MIN_CHECK_BYTES, MAX_CHECK_BYTES)
    }

    /// Completes a truncation and the transactions that a shortage interrupted.
    pub(crate) fn finish_interrupted(&self, log: &RawLog, state: &LogState) -> Result<()> {
        let has_abandoned = self.write_interrupted(log, state)?;
        // An append can write a missing marker, and then fail without publishing it.
        let is_behind = from_offset(log.last_stable_offset()) < state.visibility.promised_end(log);
        if has_abandoned || is_behind { self.publish_decided(log, state) } else { Ok(()) }
    }

    /// Completes a truncation and writes the missing markers. Returns whether one was missing.
    fn write_interrupted(&self, log: &RawLog, state: &LogState) -> Result<bool> {
        state.settle(self, log)?;
        let has_abandoned = state.producers.lock().has_abandoned();
        if has_abandoned {
            let _gate = state.gate.read();
            self.write_markers(log, state)?;
        }
        Ok(has_abandoned)
    }

    /// Makes the decided records below `end` readable, unless a `Transaction` hides them.
    pub(crate) fn release_readers(&self, log: &RawLog, state: &LogState, end: u64) -> Result<()> {
        self.write_interrupted(log, state)?;
        self.publish_decided(log, state)?;
        if from_offset(log.last_stable_offset()) < end {
            // This also fails for a closed log, which publishes nothing more.
            self.reserve.retry_if_full(|| Ok(log.index_aborts()?))?;
        }
        Ok(())
    }

    fn publish_decided(&self, log: &RawLog, state: &LogState) -> Result<()> {
        let end = to_offset(state.visibility.end(log));
        if log.high_watermark() < end { publish(log, self.durability, end) } else { Ok(()) }
    }

    /// Writes the missing markers, if necessary with the reserve. The caller holds the gate.
    pub(crate) fn write_markers(&self, log: &RawLog, state: &LogState) -> Result<()> {
        let write = || state.end_abandoned(log);
        let admitted = self.reserve.admit_append();
        let first = write();
        drop(admitted);
        match first {
            Err(error) if error.is_storage_full() => self.reserve.lend(write),
            written => written,
        }
    }

    /// Returns the loaded logs.
    pub(crate) fn open_logs(&self) -> Vec<(RawLog, Arc<LogState>)> {
        let with_log = |(name, state): (&String, &Option<Arc<LogState>>)| {
            let state = state.clone()?;
            Some((self.manager.log(&TopicPartition::new(name, 0)).ok()?, state))
        };
        self.logs.lock().iter().filter_map(with_log).collect()
    }

    /// Runs the work that is due. Each step records its own failure on the task board. Returns the
    /// active logs.
    fn tick(&self) -> Vec<(RawLog, Arc<LogState>)> {
        let no_backup = self.backup_lock.try_read();
        let _no_snapshot = self.deletion_lock.read();
        let logs = self.due_logs();
        if no_backup.is_some() {
            for (log, state) in &logs {
                // Retention must run regardless.
                drop(self.note_retention_gaps(log, state));
            }
            let _no_unstored_trim = self.start_lock.write();
            self.manager.tick();
        }
        let [flushes, retention] = [TaskKind::Flush, TaskKind::Retention].map(|it| self.full(it));
        for (log, state) in &logs {
            if no_backup.is_some() && retention.contains(log.name()) {
                drop(self.retain(log, state));
            }
            drop(free_space(log));
            // Appends to a deleted file would be lost too. Once it is sealed, reads report it.
            if lost_active_segment(log, Some(state)).is_some() {
                drop(log.roll());
            }
            // A flush also writes the index entries that readers of a full disk wait for.
            if flushes.contains(log.name()) {
                drop(self.reserve.retry_if_full(|| Ok(log.flush(false)?)));
            }
            if let Err(error) = self.finish_interrupted(log, state) {
                tracing::warn!(log = log.name(), %error, "cannot end a transaction; will retry");
            }
            if let Err(error) = self.delete_acknowledged(log, state, 0) {
                self.manager.tasks().failed(TaskKind::Retention, log.name(), error.get_ref());
            }
            state.usage.remeasure(log);
        }
        if let Err(error) = self.shrink_state() {
            tracing::warn!(%error, "cannot rewrite the state log; will retry");
        }
        self.reserve.try_refill();
        logs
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
