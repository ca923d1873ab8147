//! Preallocates disk blocks past the end of the active log file.
//!
//! On ext4, reserving blocks one at a time accounts for a seventh of the cost of an extending
//! write. `fallocate` with `FALLOC_FL_KEEP_SIZE` avoids that. It changes neither the file's length
//! nor its content, even after a crash.
//!
//! Each step can become its own extent, so the steps are long enough to repay a seek. They are also
//! aligned: ext4 reads a large folio that spans two extents block by block, at twice the CPU time.

use std::fs::{File, Metadata};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use alluvium_platform::blocking;
use alluvium_platform::file::{allocate, disk_space, is_on_ext4};

use super::ActiveSegment;
use crate::config::SegmentConfig;
use crate::names::FileKind;
use crate::partition_dir::PartitionDir;

impl ActiveSegment {
    /// Extends the log file to the length that `preallocate` gives a new one.
    ///
    /// Preallocation is only an optimization, so a failure is ignored.
    pub(super) fn extend_log(&self) {
        let segment = &self.segment;
        if let Some(bytes) = self.config.preallocate_bytes.filter(|it| *it > segment.size_bytes())
            && let Ok(file) = segment.log_for_write()
        {
            drop(segment.dir().io().set_spare_len(
                &file,
                &|| segment.path(FileKind::Log),
                bytes.into(),
            ));
        }
    }
}

/// The preallocation state of a log file.
#[derive(Debug)]
pub(super) struct Preallocation {
    /// A write that ends past this position triggers the next preallocation.
    enough_until: u32,
    /// Whether this writer called `fallocate`.
    has_allocated: bool,
}

impl Preallocation {
    /// Creates the initial state. A file created at its full length is never extended this way.
    pub(super) const fn of(config: &SegmentConfig) -> Self {
        let enough_until =
            if config.preallocate_bytes.is_some() { u32::MAX } else { MIN_FILE_BYTES };
        Self { enough_until, has_allocated: false }
    }

    /// Returns whether the file may have preallocated blocks. Truncating to its length frees them.
    pub(super) fn may_have_blocks(&self, file: &Metadata) -> bool {
        // Others come from a crash, an unsealed writer or XFS's speculative preallocation.
        self.has_allocated || has_blocks_ahead(file)
    }

    /// Preallocates, if needed, before a write extends the file from `size` to `end`.
    ///
    /// Errors are ignored, because the write itself reports a full disk.
    pub(super) fn before_write(&mut self, dir: &PartitionDir, file: &File, size: u32, end: u32) {
        if end > self.enough_until {
            blocking::run(|| self.allocate(dir, file, size, end));
        }
    }

    #[cold]
    fn allocate(&mut self, dir: &PartitionDir, file: &File, size: u32, end: u32) {
        let Range { start, end: until } = step_for(size, end);
        self.enough_until = u32::MAX;
        // XFS preallocates speculatively by itself, and other file systems gain nothing.
        if !is_on_ext4(file) {
            return;
        }
        // ext4 reports a project quota only for a directory.
        let free = disk_space(&dir.path()).map_or(0, |it| it.free_bytes);
        if free / MIN_FREE_STEPS < until - start {
            self.enough_until = until.try_into().unwrap_or(u32::MAX);
        } else {
            // A call that fails on a full disk may still have allocated some blocks.
            self.has_allocated = true;
            if allocate(file, start, until - start).unwrap_or(false) {
                self.enough_until = until.try_into().unwrap_or(u32::MAX);
            }
        }
    }
}

/// Returns the bytes to preallocate before a write extends the file from `size` to `end`.
fn step_for(size: u32, end: u32) -> Range<u64> {
    let step = 1 << (end / STEP_DIVISOR).clamp(MIN_FILE_BYTES, MAX_STEP_BYTES).ilog2();
    let until = (u64::from(end) + 1).next_multiple_of(step);
    let min_step = u64::from(MIN_FILE_BYTES);
    u64::from(size).next_multiple_of(min_step).min(until - min_step)..until
}

/// Returns whether a file appears to have blocks allocated past its end.
pub(crate) fn has_blocks_ahead(file: &Metadata) -> bool {
    let block = file.blksize().max(1);
    // Allow one extra block for the extent tree of a fragmented file.
    let needed = file.len().next_multiple_of(block).saturating_add(block);
    file.blocks().saturating_mul(STAT_BLOCK_BYTES) > needed
}

/// The minimum file size for preallocation, so that many small logs waste no space. It is also the
/// smallest step.
const MIN_FILE_BYTES: u32 = 16 << 20;

/// A larger step is at most the file's length divided by this.
const STEP_DIVISOR: u32 = 2;

/// The maximum size of one step.
const MAX_STEP_BYTES: u32 = 64 << 20;

/// A disk with room for fewer steps gets none, because another log cannot use their blocks.
const MIN_FREE_STEPS: u64 = 128;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_adjacent_and_aligned() {
        let mut ends = vec![16];
        while let Some(&mib @ ..256) = ends.last() {
            let position = u32::try_from(mib << 20).unwrap();
            let step = step_for(position - 5000, position + 11_000);
            assert_eq!((step.start, step.end % (1 << 20)), (position.into(), 0));
            ends.push(step.end >> 20);
        }
        assert_eq!(ends, [16, 32, 48, 64, 96, 128, 192, 256]);
        // The first write after a reopen starts anywhere.
        assert_eq!(step_for(20_000_000, 20_000_100), 16 << 20..32 << 20);
    }

    #[test]
    fn blocks_count_as_given_where_the_call_for_them_failed() {
        let program = std::env::current_exe().unwrap();
        let dir = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
        let path = dir.path().join("log");
        std::fs::write(&path, b"").unwrap();
        // Opened read-only so that `fallocate` fails.
        let file = File::open(&path).unwrap();
        let dir = PartitionDir::read_only(dir.path(), &crate::FilePool::new(8));
        let mut preallocation = Preallocation::of(&SegmentConfig::new());
        let may_have_blocks = |preallocation: &Preallocation| {
            preallocation.may_have_blocks(&file.metadata().unwrap())
        };
        preallocation.before_write(&dir, &file, 0, MIN_FILE_BYTES);
        assert!(!may_have_blocks(&preallocation));
        preallocation.before_write(&dir, &file, 0, MIN_FILE_BYTES + 1);
        assert_eq!(may_have_blocks(&preallocation), is_on_ext4(&file));
        assert_eq!(preallocation.enough_until, u32::MAX, "it is not asked again");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_directory_reports_the_free_space() {
        let program = std::env::current_exe().unwrap();
        let file = tempfile::tempfile_in(program.parent().unwrap()).unwrap();
        // Like a directory at its project quota, this has no free blocks.
        let dir = PartitionDir::read_only("/proc".as_ref(), &crate::FilePool::new(8));
        let mut preallocation = Preallocation::of(&SegmentConfig::new());
        preallocation.before_write(&dir, &file, 0, MIN_FILE_BYTES + 1);
        assert!(!preallocation.may_have_blocks(&file.metadata().unwrap()));
    }
}
