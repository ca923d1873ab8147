//! The limits that Kafka's topic config cannot express: queue deletion and the size cap.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use alluvium_log_manager::Log as RawLog;
use parking_lot::Mutex;

use crate::error::{Error, ErrorKind, Result};
use crate::health::used_bytes;
use crate::log::{LogState, sync};
use crate::maintenance::Core;
use crate::state_log::{Change, Entries, key};
use crate::units::from_offset;

/// How often a waiting append checks for room.
pub(crate) const ROOM_POLL: Duration = Duration::from_millis(10);

const QUEUE: &str = "queue";
const CAP: &str = "max.bytes";

/// What an append does when its log has reached [`Config::max_bytes`](crate::Config::max_bytes).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WhenFull {
    /// Waits until a trim, retention or the consumers of a queue have freed a segment.
    Wait,
    /// Fails with [`ErrorKind::Full`] and writes nothing.
    Fail,
    /// Deletes the oldest segment, even if a consumer has not read it.
    DropOldest,
}

impl WhenFull {
    const NAMES: [(Self, &'static str); 3] =
        [(Self::Wait, "wait"), (Self::Fail, "fail"), (Self::DropOldest, "drop")];
}

/// The limits of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) is_queue: bool,
    pub(crate) cap: Option<(u64, WhenFull)>,
}

impl Limits {
    pub(crate) fn read(entries: &Entries, log: &str) -> Self {
        let cap = entries.get(&key::limit(log, CAP)).and_then(|value| {
            let (bytes, name) = str::from_utf8(value).ok()?.split_once(' ')?;
            let known = WhenFull::NAMES.into_iter().find(|it| it.1 == name);
            Some((bytes.parse().ok()?, known.map_or(WhenFull::Fail, |it| it.0)))
        });
        Self { is_queue: entries.get(&key::limit(log, QUEUE)).is_some(), cap }
    }

    /// Returns the changes that store these limits.
    pub(crate) fn changes(self, entries: &Entries, log: &str) -> Vec<Change> {
        let cap = self.cap.and_then(|(bytes, when_full)| {
            let (_, name) = WhenFull::NAMES.into_iter().find(|it| it.0 == when_full)?;
            Some(format!("{bytes} {name}").into_bytes())
        });
        let all = [(QUEUE, self.is_queue.then(|| b"true".to_vec())), (CAP, cap)];
        let all = all.into_iter().map(|(name, value)| (key::limit(log, name), value));
        all.filter(|(key, value)| entries.get(key) != value.as_deref()).collect()
    }
}

/// A log's limits, and its disk use as far as they need it.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    has_cap: AtomicBool,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    limits: Limits,
    /// The bytes that can be granted before the directory is measured again.
    free: u64,
    /// The bytes that were granted and may not be written yet.
    granted: u64,
}

/// The permission to write some bytes. Drop it after the write.
#[derive(Debug)]
pub(crate) struct Room<'a>(Option<(&'a Usage, u64)>);

impl Drop for Room<'_> {
    fn drop(&mut self) {
        if let Some((usage, bytes)) = self.0 {
            usage.counts.lock().granted -= bytes;
        }
    }
}

impl Usage {
    pub(crate) fn limits(&self) -> Limits {
        self.counts.lock().limits
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        let mut counts = self.counts.lock();
        (counts.limits, counts.free) = (limits, 0);
        self.has_cap.store(limits.cap.is_some(), Ordering::Release);
    }

    /// Makes the next append measure the directory, which a roll or a marker may have grown.
    pub(crate) fn remeasure(&self) {
        self.counts.lock().free = 0;
    }

    /// Grants `bytes` of the space that is known to be free.
    fn take(&self, counts: &mut Counts, bytes: u64) -> Option<Room<'_>> {
        counts.free = counts.free.checked_sub(bytes)?;
        counts.granted += bytes;
        Some(Room(Some((self, bytes))))
    }

    /// Like [`take`](Self::take), but measures the directory before it refuses.
    fn grant(&self, log: &RawLog, bytes: u64) -> Result<Option<Room<'_>>> {
        let mut counts = self.counts.lock();
        let Some((cap, _)) = counts.limits.cap else { return Ok(Some(Room(None))) };
        if counts.free < bytes {
            log.delete_pending_files()?;
            let dir = log.dir().path();
            let used = used_bytes(&dir, 0).map_err(Error::io("measure", &dir))?;
            // After the measurement, XFS can preallocate up to twice the size of a segment.
            let margin = 2 * u64::from(log.config().roll_bytes());
            counts.free = cap.saturating_sub(used + margin + counts.granted);
        }
        Ok(self.take(&mut counts, bytes))
    }
}

impl Core {
    /// Returns room for a write of `bytes`, or `None` if the writer must wait.
    #[inline]
    pub(crate) fn try_room<'a>(
        &self,
        log: &RawLog,
        state: &'a LogState,
        bytes: usize,
    ) -> Result<Option<Room<'a>>> {
        if bytes == 0 || !state.usage.has_cap.load(Ordering::Acquire) {
            return Ok(Some(Room(None)));
        }
        // Index entries add less than 1%.
        let bytes = (bytes + bytes / 64) as u64;
        let room = state.usage.take(&mut state.usage.counts.lock(), bytes);
        if room.is_some() { Ok(room) } else { self.make_room(log, state, bytes) }
    }

    /// Blocks until there is room for `bytes`. Without `may_wait`, fails instead.
    #[inline]
    pub(crate) fn wait_for_room<'a>(
        &self,
        log: &RawLog,
        state: &'a LogState,
        bytes: usize,
        may_wait: bool,
    ) -> Result<Room<'a>> {
        loop {
            match self.try_room(log, state, bytes)? {
                Some(room) => return Ok(room),
                None if may_wait => {
                    _ = log.wait_for_change(log.version(), Instant::now().checked_add(ROOM_POLL));
                }
                None => return Err(full(state, "this write would wait for itself")),
            }
        }
    }

    fn make_room<'a>(
        &self,
        log: &RawLog,
        state: &'a LogState,
        bytes: u64,
    ) -> Result<Option<Room<'a>>> {
        loop {
            let before = log.segments();
            if let Some(room) = state.usage.grant(log, bytes)? {
                return Ok(Some(room));
            }
            let limits = state.usage.limits();
            let Some((cap, when_full)) = limits.cap else { continue };
            if bytes > cap / 2 {
                return Err(full(state, "the write needs more than half of that; split it"));
            }
            let drops =
                when_full == WhenFull::DropOldest && self.state.entries().check_complete().is_ok();
            // A backup or a close holds the lock.
            let Some(_no_backup) = self.deletion_lock.try_read() else {
                return if drops || when_full == WhenFull::Wait {
                    Ok(None)
                } else {
                    Err(full(state, "a backup delays deletion"))
                };
            };
            if before.last().is_some_and(|(_, bytes)| *bytes > log.config().roll_bytes()) {
                // The segment predates the cap.
                log.roll()?;
                continue;
            }
            let next = before.get(1).map(|(base, _)| from_offset(*base));
            self.delete_acknowledged(log, state, next.unwrap_or(0))?;
            if let Some(next) = next.filter(|_| drops) {
                sync(log, log.log_end_offset())?;
                state.settle(self, log)?;
                let _trimming = state.trimming.lock();
                self.trim(log, next.min(from_offset(log.last_stable_offset())), u32::MAX)?;
            }
            if log.segments().first().map(|it| it.0) != before.first().map(|it| it.0) {
                continue;
            }
            let is_busy = state.usage.counts.lock().granted > 0;
            return match (when_full, next) {
                (WhenFull::Wait, Some(_)) => Ok(None),
                (WhenFull::Wait, None) if is_busy => Ok(None),
                _ if drops && is_busy => Ok(None),
                (_, None) => Err(full(state, "other files in its directory use the space")),
                _ if drops => Err(full(state, "an open transaction holds the oldest records")),
                _ => Err(full(state, "trim it, or let its consumers catch up")),
            };
        }
    }
}

fn full(state: &LogState, reason: &str) -> Error {
    let (name, cap) = (state.name(), state.usage.limits().cap.map_or(0, |it| it.0));
    Error::new(ErrorKind::Full, format!("log `{name}` has no room within {cap} bytes; {reason}"))
}
