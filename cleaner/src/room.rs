//! Limits the disk space that compaction uses, so that appends can continue.

use std::io;
use std::path::Path;

use alluvium_platform::file::DiskSpace;

use crate::error::CleanError;
use crate::host::CleanHost;

/// The maximum headroom. Below this limit, the headroom is a share of the file system.
const MAX_HEADROOM_BYTES: u64 = 1 << 30;

/// The number of files in one segment.
const SEGMENT_FILES: u64 = 4;

/// The space for the small files that a roll or a checkpoint writes.
const SMALL_FILES_BYTES: u64 = 16 << 10;

/// The maximum I/O between two free space checks.
const CHECK_BYTES: u64 = 4 << 20;

/// The free space of a file system, divided between compaction and appends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    total_bytes: u64,
    free_bytes: u64,
    /// The free space that compaction leaves for appends.
    headroom_bytes: u64,
    free_files: u64,
}

impl Room {
    /// Returns the current room, or `None` if the host or the file system reports no capacity.
    pub(crate) fn measure(host: &mut dyn CleanHost) -> Result<Option<Self>, CleanError> {
        Ok(host.disk_space()?.and_then(Self::of))
    }

    /// Returns room for `bytes` of output if there is any, and otherwise the most that is left.
    ///
    /// Asks the host to delete replaced segments early, but only if their space is needed.
    pub(crate) fn make(host: &mut dyn CleanHost, bytes: u64) -> Result<Option<Self>, CleanError> {
        match Self::measure(host)? {
            Some(room) if !room.fits(bytes) => {
                host.reclaim_space();
                Self::measure(host)
            }
            room => Ok(room),
        }
    }

    /// Fails unless the small files of a roll or a checkpoint of the log in `dir` fit. Failing to
    /// write them can take the log directory offline.
    pub(crate) fn require_small_files(
        host: &mut dyn CleanHost,
        dir: &Path,
    ) -> Result<(), CleanError> {
        match Self::make(host, SMALL_FILES_BYTES)? {
            Some(room) if !room.fits(SMALL_FILES_BYTES) => Err(room.refuse(dir, SMALL_FILES_BYTES)),
            _ => Ok(()),
        }
    }

    /// Divides `space`. Returns `None` if the file system does not report its size.
    pub(crate) fn of(space: DiskSpace) -> Option<Self> {
        let free_files = if space.total_files == 0 { u64::MAX } else { space.free_files };
        (space.total_bytes > 0).then(|| Self::new(space.total_bytes, space.free_bytes, free_files))
    }

    fn new(total_bytes: u64, free_bytes: u64, free_files: u64) -> Self {
        // A nearly full disk needs compaction most, so compaction may always use half of the rest.
        let headroom_bytes = (total_bytes / 20).min(MAX_HEADROOM_BYTES).min(free_bytes / 2);
        Self { total_bytes, free_bytes, headroom_bytes, free_files }
    }

    /// Returns the room that is left after `written` bytes have replaced `read` bytes.
    pub(crate) fn after(self, read: u64, written: u64) -> Self {
        let free_bytes = self.free_bytes.saturating_add(read).saturating_sub(written);
        Self::new(self.total_bytes, free_bytes, self.free_files)
    }

    /// Returns `true` if a segment of `bytes` and its indexes leave the headroom free, along with
    /// the inodes for one segment roll.
    pub(crate) const fn fits(&self, bytes: u64) -> bool {
        self.free_files >= 2 * SEGMENT_FILES && with_indexes(bytes) <= self.spare_bytes()
    }

    /// Returns the error for a segment of `bytes` in `dir` that does not fit.
    pub(crate) fn refuse(&self, dir: &Path, bytes: u64) -> CleanError {
        let Self { free_bytes, headroom_bytes, free_files, .. } = *self;
        let message = if free_files < 2 * SEGMENT_FILES {
            format!("only {free_files} inodes are free; delete files on this file system")
        } else {
            format!(
                "it needs at least {} bytes, but {free_bytes} are free and {headroom_bytes} of \
                 those are left for appends; free some disk space",
                with_indexes(bytes)
            )
        };
        let source = io::Error::new(io::ErrorKind::StorageFull, message);
        CleanError::NoRoom { path: dir.into(), needed_bytes: bytes, source }
    }

    const fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.headroom_bytes)
    }
}

/// Adds the index entries of the default `index.interval.bytes`: 20 bytes per 4 KiB.
const fn with_indexes(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 200)
}

/// Checks the free space while one group is written. The headroom is fixed when the group starts.
#[derive(Debug)]
pub(crate) struct RoomGuard {
    headroom_bytes: u64,
    /// The I/O total of the group at which the next check is due.
    next_check: u64,
}

impl RoomGuard {
    pub(crate) const fn new(room: Room) -> Self {
        Self { headroom_bytes: room.headroom_bytes, next_check: 0 }
    }

    /// Returns `true` if a check is due after `io_bytes` were read or buffered for writing.
    pub(crate) const fn is_due(&self, io_bytes: u64) -> bool {
        io_bytes >= self.next_check
    }

    /// Returns the current room as an error if writing `unwritten` bytes would use the headroom.
    pub(crate) fn check(&mut self, now: Room, io_bytes: u64, unwritten: u64) -> Result<(), Room> {
        let now = Room { headroom_bytes: self.headroom_bytes, ..now };
        let slack = now.free_bytes.checked_sub(self.headroom_bytes.saturating_add(unwritten));
        let slack = slack.filter(|_| now.free_files >= SEGMENT_FILES).ok_or(now)?;
        // Appends use the slack too, so checks become more frequent as it shrinks.
        self.next_check = io_bytes.saturating_add((slack / 8).min(CHECK_BYTES));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headroom_scales_with_the_disk_and_its_free_space() {
        let headroom =
            |total: u64, free: u64| Room::new(total << 20, free << 20, 100).headroom_bytes >> 20;
        assert_eq!(headroom(100, 30), 5);
        assert_eq!(headroom(100, 4), 2);
        assert_eq!(headroom(1 << 20, 1 << 19), 1024);
        assert_eq!(headroom(1 << 20, 500), 250);
    }
}
