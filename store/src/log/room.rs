//! Decides whether a write fits under its log's size cap, and frees space for it.

pub(crate) mod usage;

use std::sync::Arc;

use self::usage::{Room, Waiter};
use super::OpenLog;
use super::consumers::callers::Role;
use super::consumers::slowest;
use super::consumers::workers::Caller;
use super::deletion::Cause;
use crate::disk::partition::second_base;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::limits::{Limits, WhenFull};
use crate::values::units::{from_offset, signed};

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

impl OpenLog {
    /// Returns room for a write, or `None` if the writer must wait for the next generation.
    #[inline]
    pub(crate) fn try_room(&self, need: Need<'_>) -> Result<Option<Room>> {
        if need.bytes == 0 || !self.usage.has_cap() {
            return Ok(Some(Room::default()));
        }
        // Index entries add less than 1%.
        let bytes = signed(need.bytes + need.bytes / 64);
        let room = self.usage.take(bytes, Some(bytes));
        if room.is_some() { Ok(room) } else { self.make_room(bytes, need) }
    }

    /// Like [`try_room`](Self::try_room) for a plain append, which may be moving a job.
    #[inline]
    pub(crate) fn try_room_as(
        &self,
        bytes: usize,
        caller: impl FnOnce() -> Caller,
    ) -> Result<Option<Room>> {
        match self.try_room(Need::of(bytes)) {
            Ok(Some(room)) => Ok(Some(room)),
            Err(error) if error.kind() != ErrorKind::Full => Err(error),
            refused => match self.purpose(caller()) {
                Purpose::Produce => refused,
                purpose => self.try_room(Need { purpose, ..Need::of(bytes) }),
            },
        }
    }

    /// Infers the purpose of a refused write without an acknowledgement from its caller's jobs.
    pub(crate) fn purpose(&self, caller: Caller) -> Purpose {
        let least = match self.usage.limits() {
            Limits { is_queue: true, cap: Some((_, WhenFull::Wait)) } => Role::BetweenJobs,
            Limits { is_queue: true, cap: Some((_, WhenFull::Fail)) } => Role::HoldsJob,
            _ => return Purpose::Produce,
        };
        let closes_cycle = |source: &Arc<Self>| {
            source.usage.has_cap()
                && source.role(caller) >= least
                && self.usage.refuse_forward(&source.usage)
        };
        if self.role(caller) >= least
            || self.siblings.upgrade().is_some_and(|it| it.any(closes_cycle))
        {
            return Purpose::Requeue;
        }
        Purpose::Produce
    }

    /// Blocks until there is room for `bytes`. Without `may_wait`, fails instead.
    #[inline]
    pub(crate) fn wait_for_room(&self, bytes: usize, may_wait: bool) -> Result<Room> {
        let mut waiter = None;

        loop {
            let seen = self.usage.generation();
            match self.try_room_as(bytes, Caller::current)? {
                Some(room) => return Ok(room),
                None if !may_wait || self.is_blocked_by(Caller::current()) => {
                    return Err(waits_for_itself(self));
                }
                None => Waiter::on(&mut waiter, &self.usage).sleep(seen),
            }
        }
    }

    /// Returns whether writers wait for a job that only `caller` can acknowledge.
    pub(crate) fn is_blocked_by(&self, caller: Caller) -> bool {
        matches!(self.usage.limits(), Limits { is_queue: true, cap: Some((_, WhenFull::Wait)) })
            && self.role(caller) == Role::BlocksQueue
    }

    /// Wakes the blocked writers of a queue whose consumers may have finished a segment.
    pub(crate) fn acknowledged(&self) {
        self.touch();
        if self.usage.has_cap() && self.usage.limits().is_queue {
            let slowest = slowest(&self.disk.state.entries(), self.name());
            // The segment can end with a marker.
            if slowest
                .zip(second_base(&self.raw))
                .is_some_and(|(slowest, next)| slowest + 1 >= next)
            {
                self.usage.wake();
            }
        }
    }

    fn make_room(&self, bytes: i64, need: Need<'_>) -> Result<Option<Room>> {
        self.touch();
        let usage = &self.usage;
        loop {
            let (seen, was_busy) = (usage.generation(), usage.is_busy());
            self.raw.hosting().check_open()?;
            let Some((cap, when_full)) = usage.limits().cap else {
                return Ok(Some(Room::default()));
            };
            let drops = self.allows(Cause::SizeCap);
            let headroom = i64::from(self.raw.config().roll_bytes() / 4) * need.purpose as i64;
            let min_free = if drops { bytes } else { bytes - headroom };
            let overdraft =
                || (!drops && (need.may_overdraw)()).then(|| usage.take(bytes, None))?;
            let is_too_large = bytes > signed(cap / 2);
            if !is_too_large && usage.is_refused(min_free) {
                return Ok(overdraft());
            }
            let before = self.raw.segments();
            if let Some(room) = usage.grant(&self.raw, bytes, min_free)? {
                return Ok(Some(room));
            }
            let is_busy = was_busy || usage.is_busy();
            if is_too_large {
                return Err(full(self, "the write needs more than half of that; split it"));
            }
            if self.evict_key_indexes() || usage.generation() != seen {
                continue;
            }
            let _no_snapshot = self.disk.deletions.admit_nested();
            if before.last().is_some_and(|(_, bytes)| *bytes > self.raw.config().roll_bytes()) {
                // The segment predates the cap.
                self.raw.roll()?;
                continue;
            }
            let next = before.get(1).map(|(base, _)| from_offset(*base));
            self.delete_acknowledged(next.unwrap_or(0))?;
            if let Some(next) = next.filter(|_| drops) {
                self.drop_oldest(next)?;
            }
            // After a split and the deletion of its first part, only the first base offset differs.
            let bases = |all: &[(_, u32)]| [0, 1].map(|at| all.get(at).map(|it| it.0));
            if bases(&self.raw.segments()) != bases(&before) || usage.generation() != seen {
                continue;
            }
            if let Some(room) = overdraft() {
                return Ok(Some(room));
            }
            let awaits_writers = match (when_full, next) {
                (WhenFull::Wait, Some(_)) => false,
                _ if is_busy && (drops || when_full == WhenFull::Wait) => true,
                (_, None) => return Err(full(self, "other files in its directory use the space")),
                _ if drops => {
                    return Err(full(self, "an open transaction holds the oldest records"));
                }
                _ => return Err(full(self, "trim it, or let its consumers catch up")),
            };
            if usage.refuse(seen, min_free, awaits_writers) {
                return Ok(None);
            }
        }
    }
}

pub(crate) fn waits_for_itself(log: &OpenLog) -> Error {
    full(log, "this write would wait for itself, so first end the job or transaction that it holds")
}

fn full(log: &OpenLog, reason: &str) -> Error {
    let (name, cap) = (log.name(), log.usage.limits().cap.map_or(0, |it| it.0));
    Error::new(ErrorKind::Full, format!("log `{name}` has no room within {cap} bytes; {reason}"))
}
