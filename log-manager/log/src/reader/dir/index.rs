//! Searches index files with `pread`, because their owner may truncate them, which would make a
//! memory map fault.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::BatchWalker;
use alluvium_sparse_index::{OffsetIndex, TimeIndex, TimeSkip, last_slot};

/// An index file with slots of `LEN` bytes.
struct Slots<const LEN: usize> {
    file: File,
    bytes: usize,
}

impl<const LEN: usize> Slots<LEN> {
    fn open(path: &Path) -> Option<Self> {
        let (file, bytes) = super::files::open(path).ok()?;
        Some(Self { file, bytes: bytes.try_into().ok()? })
    }

    const fn count(&self) -> usize {
        self.bytes / LEN
    }

    /// Returns `None` for preallocated zeros.
    fn read(&self, number: usize) -> Option<[u8; LEN]> {
        let mut slot = [0; LEN];
        self.file.read_exact_at(&mut slot, (number * LEN) as u64).ok()?;
        (slot != [0; LEN]).then_some(slot)
    }
}

/// Binary-searches an index for the last slot that `matches`. Preallocated zeros never match.
///
/// Also returns whether that slot ends the file.
pub fn last_match<const LEN: usize, T>(
    path: &Path,
    matches: impl Fn(&[u8; LEN]) -> Option<T>,
) -> Option<(T, bool)> {
    let slots = Slots::open(path)?;
    let (found, number) = last_slot(slots.count(), |it| matches(&slots.read(it)?))?;
    Some((found, (number + 1) * LEN == slots.bytes))
}

/// Returns an offset below which every batch of a `.log` file is older than `time`, if a
/// [`TimeSkip`] gives one. `base` is the segment's base offset.
#[must_use]
pub fn skip_older(log: BatchWalker, base: Offset, time: Timestamp) -> Option<Offset> {
    let path = Some(log.path()).filter(|it| it.extension().is_some_and(|it| it == "log"))?;
    let times = Slots::<{ TimeIndex::ENTRY_LEN }>::open(&path.with_extension("timeindex"))?;
    let time_entry = |it| TimeIndex::new(base, &times.read(it)?).entry(0);
    let floor = last_slot(times.count(), |it| time_entry(it).filter(|it| it.timestamp < time));
    let around = (floor.map(|it| it.0), time_entry(floor.map_or(0, |it| it.1 + 1)));
    let offsets = Slots::<{ OffsetIndex::ENTRY_LEN }>::open(&path.with_extension("index"))?;
    let offset_entry = |it| OffsetIndex::new(base, &offsets.read(it)?).entry(0);
    log.confirm_skip(&TimeSkip::new(time, around, offsets.count(), offset_entry)?)
}
