//! Keeps the records that readers, consumers and a backup still need from compaction.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use alluvium_log_manager::Isolation;
use alluvium_log_manager::Log as RawLog;
use alluvium_log_manager::hosting::{CompactionGuard, TableRead};
use alluvium_platform::file::disk_space;
use alluvium_record_format::{Offset, Timestamp};
use parking_lot::Mutex;

use crate::disk::entries::{Entries, key, set};
use crate::log::OpenLog;
use crate::log::backup_copy::{LogCopy, Threat};
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::units::{committed, from_offset, to_offset};

/// The bytes that a reader may keep from compaction, if the disk has as many free.
const MAX_HELD_BYTES: u64 = 256 << 20;

/// What one iterator or tail needs.
#[derive(Debug)]
pub(crate) struct Hold {
    /// A record at or after this offset is outside the read, and must not supersede one inside it.
    end: Offset,
    position: AtomicU64,
    /// A tombstone below this offset deletes no value that the reader can have seen.
    first_tombstone: AtomicU64,
    is_revoked: AtomicBool,
    /// Set once the start of the read is checked.
    read: OnceLock<TableRead>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.read.get().inspect(|it| it.stop_at(to_offset(self.position.load(Ordering::Relaxed))));
    }
}

impl Hold {
    #[inline]
    pub(crate) fn advance(&self, position: u64) {
        self.position.store(position, Ordering::Relaxed);
    }

    /// Checks once that a read of `offsets` has missed no tombstone before it was registered.
    pub(crate) fn check_start(
        &self,
        log: &RawLog,
        from: Option<u64>,
        end: Option<u64>,
    ) -> Result<()> {
        if self.read.get().is_none() {
            let mut read = TableRead::default();
            log.serving().check_deletes(&mut read, to_offset(from.unwrap_or(0)))?;
            // The next page can also start at the end of the range.
            end.inspect(|it| read.stop_at(to_offset(*it)));
            self.read.get_or_init(|| read);
        }
        Ok(())
    }

    /// Records that the reader continues an earlier read.
    pub(crate) fn need_all_tombstones(&self) {
        self.first_tombstone.store(0, Ordering::Relaxed);
    }

    /// Returns whether compaction no longer respects the hold. Call this after each read.
    #[inline]
    pub(crate) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::SeqCst)
    }

    fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
    }

    fn tombstones_from(&self) -> u64 {
        self.position.load(Ordering::Relaxed).max(self.first_tombstone.load(Ordering::Relaxed))
    }
}

/// The readers and the backup of one log.
#[derive(Debug, Default)]
pub(crate) struct Holds(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    readers: Vec<Weak<Hold>>,
    backup: Weak<LogCopy>,
    /// An offset below which each key has at most one record.
    first_dirty: u64,
    /// The end of the last batch whose expired tombstones this run has kept, and their total size.
    kept: (u64, u64),
    /// The offset after the last batch whose tombstones the cleaner was allowed to remove.
    removed_below: u64,
}

impl Holds {
    pub(crate) fn set_backup(&self, copy: &Arc<LogCopy>) {
        self.0.lock().backup = Arc::downgrade(copy);
    }

    /// Keeps the bytes that a running backup has yet to copy.
    pub(crate) fn preserve(&self, threat: Threat) {
        let copy = self.0.lock().backup.upgrade();
        copy.inspect(|copy| copy.preserve(threat));
    }

    pub(crate) fn truncated(&self) {
        let state = &mut *self.0.lock();
        (state.first_dirty, state.removed_below) = (0, 0);
    }

    /// Returns whether compaction can become due without a change to the log.
    pub(crate) fn delays_compaction(&self) -> bool {
        self.readers().iter().any(|it| it.end < Offset::MAX)
    }

    pub(crate) fn removed_below(&self) -> u64 {
        self.0.lock().removed_below
    }

    fn readers(&self) -> Vec<Arc<Hold>> {
        self.0
            .lock()
            .readers
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| !it.is_revoked())
            .collect()
    }

    fn begin_run(&self, first_dirty: u64) {
        let state = &mut *self.0.lock();
        (state.first_dirty, state.kept) = (first_dirty, (0, 0));
    }

    fn note_removal(&self, end: u64) {
        let removed = &mut self.0.lock().removed_below;
        *removed = end.max(*removed);
    }

    /// Adds a batch to the kept tombstones, and returns their size. The cleaner can ask about a
    /// batch again, which counts once.
    fn count_kept(&self, offset: u64, bytes: u64) -> u64 {
        let kept = &mut self.0.lock().kept;
        if offset >= kept.0 {
            *kept = (offset + 1, kept.1 + bytes);
        }
        kept.1
    }
}

/// Returns the keys and positions of the consumers that have missed no tombstone.
pub(crate) fn protected_consumers(entries: &Entries, log: &str) -> Vec<(String, u64)> {
    let all = entries.offsets(key::consumer(log, ""));
    all.filter(|it| entries.get(&key::missed_delete(it.0)).is_none())
        .map(|(key, position)| (key.clone(), position))
        .collect()
}

impl OpenLog {
    /// Registers a reader that begins at `from`. With `has_end`, it returns no later appends.
    pub(crate) fn hold(&self, from: Option<u64>, has_end: bool) -> Arc<Hold> {
        let is_fresh = from.is_none_or(|it| it <= from_offset(self.raw.log_start_offset()));
        let state = &mut *self.holds.0.lock();
        let hold = Arc::new(Hold {
            end: if has_end { self.raw.last_stable_offset() } else { Offset::MAX },
            position: from.unwrap_or(0).into(),
            first_tombstone: if is_fresh { state.first_dirty } else { 0 }.into(),
            is_revoked: false.into(),
            read: OnceLock::new(),
        });
        if state.readers.len() == state.readers.capacity() {
            state.readers.retain(|it| it.strong_count() > 0);
            state.readers.reserve(state.readers.len());
        }
        state.readers.push(Arc::downgrade(&hold));
        hold
    }

    /// Returns the offset from which no expired tombstone is removed, or about to be.
    pub(crate) fn tombstones_kept_from(&self) -> u64 {
        self.holds.removed_below().max(from_offset(self.raw.hosting().tombstones_kept_from()))
    }

    /// Returns whether each offset from `offset` to [`Self::tombstones_kept_from`] has a record,
    /// other than a tombstone that the cleaner may be removing. Reads up to the first gap.
    pub(crate) fn keeps_all_from(&self, offset: u64) -> Result<bool> {
        let (released, end) = (self.holds.removed_below(), self.tombstones_kept_from());
        if offset >= end {
            return Ok(true);
        }
        let options = committed(&(offset..end)).isolation(Isolation::LogEnd).control_records(true);
        let mut next = offset;
        let read = self.source().reader(options)?.visit(|record| {
            if from_offset(record.offset) != next || (next < released && record.value.is_none()) {
                return ControlFlow::Break(());
            }
            next += 1;
            ControlFlow::Continue(())
        });
        match read.map_err(Error::from) {
            Err(error) if !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::OutOfRange) => {
                Err(error)
            }
            _ => Ok(next == end),
        }
    }

    /// Returns whether a reader may keep `bytes`. It may always keep `allowance`, if there is room.
    fn may_hold(&self, bytes: u64, allowance: u64) -> bool {
        let lacks_room = || disk_space(&self.raw.dir().path()).is_ok_and(|it| !it.has_room(bytes));
        bytes == 0 || (bytes <= MAX_HELD_BYTES.max(allowance) && !lacks_room())
    }

    /// Returns the offset from which a consumer or a reader needs the tombstones.
    fn tombstones_needed_from(&self) -> Result<Option<u64>> {
        let mut needed: Vec<_> =
            self.holds.readers().iter().map(|it| it.tombstones_from()).collect();
        if self.disk.state.exists() {
            let entries = self.disk.state.entries();
            entries.check_complete()?;
            needed.extend(protected_consumers(&entries, self.name()).into_iter().map(|it| it.1));
        }
        Ok(needed.into_iter().min())
    }

    /// Revokes the slowest readers of the tombstones at `offset` if they keep too much. Returns
    /// whether none is left.
    fn release_tombstones(&self, offset: u64, bytes: u64) -> Result<bool> {
        let state = &self.disk.state;
        while let Some(slowest) = self.tombstones_needed_from()?.filter(|it| *it <= offset) {
            if self.may_hold(self.holds.count_kept(offset, bytes), 0) {
                return Ok(false);
            }
            // The count for the next reader starts at this batch.
            self.holds.0.lock().kept = (offset, 0);
            self.holds
                .readers()
                .iter()
                .filter(|it| it.tombstones_from() <= slowest)
                .for_each(|it| it.revoke());
            if state.exists() {
                // The reserve admits no write while it is lent to this compaction.
                state.write(&|entries| {
                    let behind = protected_consumers(entries, self.name())
                        .into_iter()
                        .filter(|it| it.1 <= slowest);
                    Ok(behind.map(|it| set(key::missed_delete(&it.0), offset)).collect())
                })?;
            }
        }
        self.holds.note_removal(offset + 1);
        // A concurrent seek has either seen the removal, or moved its consumer by now.
        let is_unneeded = self.tombstones_needed_from()?.is_none_or(|it| it > offset);
        // A power failure must undo neither a mark nor an acknowledgement.
        state.sync().map(|()| is_unneeded)
    }
}

impl CompactionGuard for OpenLog {
    fn compactable_below(&self, first_dirty: Offset) -> Offset {
        self.holds.begin_run(from_offset(first_dirty));
        let (segments, mut below) = (self.raw.segments(), Offset::MAX);
        for hold in self.holds.readers() {
            let [read, later] =
                <[_; 2]>::from(segments.split_at(segments.partition_point(|it| it.0 <= hold.end)))
                    .map(|part| part.iter().map(|it| u64::from(it.1)).sum());
            if self.may_hold(later, read) {
                below = below.min(hold.end);
            } else {
                hold.revoke();
            }
        }
        below
    }

    fn may_remove_tombstones(&self, last_offset: Offset, bytes: u64) -> bool {
        self.release_tombstones(from_offset(last_offset), bytes).unwrap_or(false)
    }

    fn tombstones_removed_below(&self) -> Option<Offset> {
        Some(to_offset(self.holds.removed_below()))
    }

    fn appended_since(&self, offset: Offset) -> Option<Timestamp> {
        self.raw.cleaning().appended_since(offset)
    }
}
