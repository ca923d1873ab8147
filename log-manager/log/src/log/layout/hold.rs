//! Keeps tombstones and transaction markers until every copy of the log has them.

use alluvium_record_format::Offset;

use crate::hosting::{Cleaning, Hosting};
use crate::log::{Log, Shared};
use crate::sync::Mutex;
use crate::trace;

/// How often the warning about a long hold is repeated.
const WARNING_INTERVAL_MS: u64 = 86_400_000;

/// The tombstones and transaction markers that compaction keeps for another copy of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TombstoneHold {
    /// The first offset that the copy may lack.
    pub from: Offset,
    /// Milliseconds since `from` last changed.
    pub age_ms: u64,
}

/// The holds of one log. No other lock of the log is taken under this one.
#[derive(Debug, Default)]
pub(super) struct Holds(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    replicas_from: Option<Offset>,
    /// Whether the log is the source or the destination of a move between log directories.
    is_moving: bool,
    /// When [`Self::from`] last changed, on the monotonic clock.
    since_ms: i64,
    /// The age at the last warning.
    warned_at_ms: Option<u64>,
}

impl State {
    fn from(&self) -> Option<Offset> {
        // A crash can shorten a future replica, so its end offset is no bound.
        if self.is_moving { Some(Offset::new(0)) } else { self.replicas_from }
    }
}

impl Log {
    /// Makes compaction keep the tombstones and transaction markers at and after `from`, because
    /// another replica may lack them. `None` ends the hold, and each call replaces the last one.
    ///
    /// A replica that misses a tombstone keeps the deleted key, and one that misses a marker can
    /// read an aborted record as committed. Call this on every replica, before its high watermark
    /// passes another one. If that replica's durable offset is unknown, pass offset 0.
    /// `alluvium-replication` makes these calls for you.
    ///
    /// Old values are still compacted, and retention still applies. `delete.retention.ms` starts
    /// for a held record at the first compaction after the hold. The log warns of a hold that has
    /// not advanced for that long.
    ///
    /// The hold is not stored. After opening the log, set it again before compaction starts. A
    /// promoted future replica inherits it; make later calls on that log.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_log::{Log, LogConfig, Offset};
    ///
    /// let disk = tempfile::tempdir()?;
    /// let config = LogConfig::from_properties([("cleanup.policy", "compact")])?;
    /// let log = Log::open(disk.path().join("users-0"), config)?;
    /// log.hold_tombstones(Some(Offset::new(0))); // A replica is offline.
    /// log.hold_tombstones(None); // It has caught up.
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn hold_tombstones(&self, from: Option<Offset>) {
        self.shared.change_hold(|state| state.replicas_from = from);
    }

    fn hold_of(&self, state: &State) -> Option<TombstoneHold> {
        let from = state.from().filter(|from| *from < self.high_watermark())?;
        let age_ms = self.shared.clock.monotonic_ms().saturating_sub(state.since_ms);
        let hold = TombstoneHold { from, age_ms: age_ms.try_into().unwrap_or(0) };
        self.config().cleanup_policy().compacts().then_some(hold)
    }
}

impl Hosting<'_> {
    /// Returns the hold of a replica or a move, if the log is compacted and the hold covers a
    /// committed offset.
    #[must_use]
    pub fn tombstone_hold(self) -> Option<TombstoneHold> {
        self.log.hold_of(&self.log.shared.layout.holds.0.lock())
    }

    /// Holds all tombstones and markers while the log has, or is, a future replica. This is
    /// independent of [`hold_tombstones`](Log::hold_tombstones).
    pub fn hold_for_move(self, is_moving: bool) {
        self.log.shared.change_hold(|state| state.is_moving = is_moving);
    }

    /// Takes over the replicas' hold from the log that this future replica replaces.
    pub fn inherit_hold(self, old: &Log) {
        let from = old.shared.layout.holds.0.lock().replicas_from;
        self.log.hold_tombstones(from);
    }
}

impl Cleaning<'_> {
    /// Warns once a hold has lasted for `delete.retention.ms`, and then once a day.
    pub fn warn_of_long_hold(self) {
        let mut state = self.log.shared.layout.holds.0.lock();
        let Some(TombstoneHold { from, age_ms }) = self.log.hold_of(&state) else { return };
        let repeat_at_ms = state.warned_at_ms.map(|it| it.saturating_add(WARNING_INTERVAL_MS));
        if age_ms <= repeat_at_ms.unwrap_or_else(|| self.log.config().delete_retention_ms()) {
            return;
        }
        state.warned_at_ms = Some(age_ms);
        let remedy = if state.is_moving {
            "finish or cancel the move between log directories"
        } else {
            "bring the lagging replica back in sync, or reassign it"
        };
        drop(state);
        trace::warn!(
            log = self.log.name(),
            from = from.get(),
            age_ms,
            "compaction holds tombstones and markers past delete.retention.ms; {remedy}"
        );
    }
}

impl Shared {
    fn change_hold(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.layout.holds.0.lock();
        let before = state.from();
        change(&mut state);
        if state.from() != before {
            state.since_ms = self.clock.monotonic_ms();
            state.warned_at_ms = None;
            self.dir.set_tombstones_held_from(state.from());
            self.notifier.wake_watcher();
        }
    }
}
