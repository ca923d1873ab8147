//! Decides whether a write fits under its log's size cap, and frees space for it.

mod usage;

use std::sync::Arc;

use alluvium_log_manager::Log as RawLog;

pub(crate) use self::usage::{Room, Usage, Waiter};
use crate::consumer::{Caller, Role, slowest};
use crate::error::{Error, ErrorKind, Result};
use crate::limits::{Limits, WhenFull};
use crate::log::LogState;
use crate::maintenance::Core;
use crate::units::{from_offset, signed};

/// Producers leave two segments of the cap free. The value is how many quarters of a segment a
/// write may use of those. Space returns once a consumer has moved a whole segment of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Produce = 0,
    Forward = 5,
    Requeue = 7,
}

#[derive(Clone, Copy)]
pub(crate) struct Need<'a> {
    pub(crate) bytes: usize,
    pub(crate) purpose: Purpose,
    /// Returns whether the write must proceed even above the cap.
    pub(crate) may_overdraw: &'a dyn Fn() -> bool,
}

impl Need<'_> {
    pub(crate) const fn of(bytes: usize) -> Self {
        Self { bytes, purpose: Purpose::Produce, may_overdraw: &|| false }
    }
}

impl Core {
    /// Returns room for a write, or `None` if the writer must wait for the next generation.
    #[inline]
    pub(crate) fn try_room(
        &self,
        log: &RawLog,
        state: &LogState,
        need: Need<'_>,
    ) -> Result<Option<Room>> {
        if need.bytes == 0 || !state.usage.has_cap() {
            return Ok(Some(Room::default()));
        }
        // Index entries add less than 1%.
        let bytes = signed(need.bytes + need.bytes / 64);
        let room = state.usage.take(bytes, Some(bytes));
        if room.is_some() { Ok(room) } else { self.make_room(log, state, bytes, need) }
    }

    /// Like [`try_room`](Self::try_room) for a plain append, which may be moving a job.
    #[inline]
    pub(crate) fn try_room_as(
        &self,
        log: &RawLog,
        state: &LogState,
        bytes: usize,
        caller: impl FnOnce() -> Caller,
    ) -> Result<Option<Room>> {
        match self.try_room(log, state, Need::of(bytes)) {
            Ok(Some(room)) => Ok(Some(room)),
            Err(error) if error.kind() != ErrorKind::Full => Err(error),
            refused => match self.purpose(state, caller()) {
                Purpose::Produce => refused,
                purpose => self.try_room(log, state, Need { purpose, ..Need::of(bytes) }),
            },
        }
    }

    /// Infers the purpose of a refused write without an acknowledgement from its caller's jobs.
    pub(crate) fn purpose(&self, log: &LogState, caller: Caller) -> Purpose {
        let least = match log.usage.limits() {
            Limits { is_queue: true, cap: Some((_, WhenFull::Wait)) } => Role::BetweenJobs,
            Limits { is_queue: true, cap: Some((_, WhenFull::Fail)) } => Role::HoldsJob,
            _ => return Purpose::Produce,
        };
        let closes_cycle = |source: &Arc<LogState>| {
            source.usage.has_cap()
                && self.role(source, caller) >= least
                && log.usage.refuse_forward(&source.usage)
        };
        if self.role(log, caller) >= least || self.logs.lock().values().flatten().any(closes_cycle)
        {
            return Purpose::Requeue;
        }
        Purpose::Produce
    }

    /// Blocks until there is room for `bytes`. Without `may_wait`, fails instead.
    #[inline]
    pub(crate) fn wait_for_room(
        &self,
        log: &RawLog,
        state: &LogState,
        bytes: usize,
        may_wait: bool,
    ) -> Result<Room> {
        let mut waiter = None;
        let blocks_queue = || {
            matches!(
                state.usage.limits(),
                Limits { is_queue: true, cap: Some((_, WhenFull::Wait)) }
            ) && self.role(state, Caller::current()) == Role::BlocksQueue
        };
        loop {
            let seen = state.usage.generation();
            match self.try_room_as(log, state, bytes, Caller::current)? {
                Some(room) => return Ok(room),
                None if !may_wait || blocks_queue() => return Err(waits_for_itself(state)),
                None => Waiter::on(&mut waiter, &state.usage).sleep(seen),
            }
        }
    }

    /// Wakes the blocked writers of a queue whose consumers may have finished a segment.
    pub(crate) fn acknowledged(&self, log: &RawLog, state: &LogState) {
        self.touch(state);
        if state.usage.has_cap() && state.usage.limits().is_queue {
            let slowest = slowest(&self.state.entries(), state.name());
            // The segment can end with a marker.
            if slowest.zip(second_base(log)).is_some_and(|(slowest, next)| slowest + 1 >= next) {
                state.usage.wake();
            }
        }
    }

    fn make_room(
        &self,
        log: &RawLog,
        state: &LogState,
        bytes: i64,
        need: Need<'_>,
    ) -> Result<Option<Room>> {
        self.touch(state);
        let usage = &state.usage;
        loop {
            let (seen, was_busy) = (usage.generation(), usage.is_busy());
            log.check_open()?;
            let Some((cap, when_full)) = usage.limits().cap else {
                return Ok(Some(Room::default()));
            };
            let drops = self.may_drop(state);
            let headroom = i64::from(log.config().roll_bytes() / 4) * need.purpose as i64;
            let min_free = if drops { bytes } else { bytes - headroom };
            let overdraft =
                || (!drops && (need.may_overdraw)()).then(|| usage.take(bytes, None))?;
            let is_too_large = bytes > signed(cap / 2);
            if !is_too_large && usage.is_refused(min_free) {
                return Ok(overdraft());
            }
            let before = log.segments();
            if let Some(room) = usage.grant(log, bytes, min_free)? {
                return Ok(Some(room));
            }
            let is_busy = was_busy || usage.is_busy();
            if is_too_large {
                return Err(full(state, "the write needs more than half of that; split it"));
            }
            if state.evict_key_indexes(log) || usage.generation() != seen {
                continue;
            }
            let _no_snapshot = self.deletion_lock.read_recursive();
            if before.last().is_some_and(|(_, bytes)| *bytes > log.config().roll_bytes()) {
                // The segment predates the cap.
                log.roll()?;
                continue;
            }
            let next = before.get(1).map(|(base, _)| from_offset(*base));
            self.delete_acknowledged(log, state, next.unwrap_or(0))?;
            if let Some(next) = next.filter(|_| drops) {
                self.drop_oldest(log, state, next)?;
            }
            // After a split and the deletion of its first part, only the first base offset differs.
            let bases = |all: &[(_, u32)]| [0, 1].map(|at| all.get(at).map(|it| it.0));
            if bases(&log.segments()) != bases(&before) || usage.generation() != seen {
                continue;
            }
            if let Some(room) = overdraft() {
                return Ok(Some(room));
            }
            let awaits_writers = match (when_full, next) {
                (WhenFull::Wait, Some(_)) => false,
                _ if is_busy && (drops || when_full == WhenFull::Wait) => true,
                (_, None) => return Err(full(state, "other files in its directory use the space")),
                _ if drops => {
                    return Err(full(state, "an open transaction holds the oldest records"));
                }
                _ => return Err(full(state, "trim it, or let its consumers catch up")),
            };
            if usage.refuse(seen, min_free, awaits_writers) {
                return Ok(None);
            }
        }
    }
}

/// Returns the offset after the first segment, unless that is the active one.
pub(crate) fn second_base(log: &RawLog) -> Option<u64> {
    log.segments().get(1).map(|(base, _)| from_offset(*base))
}

pub(crate) fn waits_for_itself(state: &LogState) -> Error {
    full(state, "this write would wait for itself")
}

fn full(state: &LogState, reason: &str) -> Error {
    let (name, cap) = (state.name(), state.usage.limits().cap.map_or(0, |it| it.0));
    Error::new(ErrorKind::Full, format!("log `{name}` has no room within {cap} bytes; {reason}"))
}
