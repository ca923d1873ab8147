//! The file-backed time index. Format: `docs/format/time-index.md`.

use core::ops::Range;
use core::sync::atomic::{AtomicU32, Ordering};
use std::path::Path;

use alluvium_record_format::{Offset, Timestamp};

use crate::builder::check_time;
use crate::entry::{TIME_ENTRY_LEN, timestamp_of};
use crate::index_file::IndexFile;
use crate::shared_methods::shared_methods;
use crate::{IndexError, MapPermit, Refusal, TimeEntry};

/// A segment's memory-mapped `.timeindex` file: a sparse map from timestamps to offsets.
///
/// As in [`OffsetIndexFile`](crate::OffsetIndexFile), lookups are lock-free, writers are
/// serialized, and entries are only hints. Call [`set_path`](Self::set_path) after a rename.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
///
/// use alluvium_record_format::{Offset, Timestamp};
/// use alluvium_sparse_index::{MapPermit, TimeEntry, TimeIndexFile};
///
/// let dir = tempfile::tempdir()?;
/// // SAFETY: only this index accesses the temporary directory.
/// let permit = unsafe { MapPermit::new(Arc::new(())) };
/// let path = dir.path().join("00000000000000000100.timeindex");
/// let index = TimeIndexFile::create_growing(&path, Offset::new(100), 10 << 20, &permit)?;
///
/// let entry = TimeEntry::new(Timestamp::new(5_000), Offset::new(110));
/// assert!(index.maybe_append(entry)?);
/// assert_eq!(index.lookup(Timestamp::new(6_000)), Some(entry));
/// assert_eq!(index.lookup(Timestamp::new(4_000)), None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[doc(alias = "TimeIndex")]
pub struct TimeIndexFile {
    base: Offset,
    file: IndexFile,
}

impl TimeIndexFile {
    /// Opens or creates an index with room for `max_bytes`. Needs no [`MapPermit`].
    ///
    /// The index locks its file, which takes one descriptor, and keeps the entries in memory
    /// instead of mapping it. Lookups are as fast, and each append writes to the file.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::Locked`] if the index is already open, and with [`Refusal::Length`] if
    /// `max_bytes` is smaller than one entry. Otherwise fails like [`open`](Self::open).
    pub fn open_or_create(
        path: impl AsRef<Path>,
        base: Offset,
        max_bytes: u32,
    ) -> Result<Self, IndexError> {
        Ok(Self::from_file(base, IndexFile::open_locked(path.as_ref(), TIME_ENTRY_LEN, max_bytes)?))
    }

    /// Creates an empty index as a sparse file of `max_bytes`, rounded down to whole entries.
    ///
    /// `max_bytes` is `segment.index.bytes`, 10 MiB by default in Kafka.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Io`] if the file exists or cannot be created. Fails with
    /// [`Refusal::Length`] if `max_bytes` is smaller than one entry.
    pub fn create(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let index = Self::create_growing(path, base, max_bytes, permit)?;
        index.resize(max_bytes).map(|_| index)
    }

    /// Creates an empty file that grows with its entries, up to `max_bytes`.
    ///
    /// # Errors
    ///
    /// See [`create`](Self::create).
    pub fn create_growing(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        let file = IndexFile::create(path, TIME_ENTRY_LEN, max_bytes, permit)?;
        Ok(Self { base, file })
    }

    /// Opens an active segment's index at its current length.
    ///
    /// Call [`resize`](Self::resize) to make room for appends, up to `max_bytes`. Unlike Kafka,
    /// this ignores the zero padding left by a crash. A partial trailing entry is also ignored.
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Io`] if the file is missing or cannot be mapped, and
    /// [`IndexError::Corrupt`] if it is 2 GiB or larger.
    pub fn open(
        path: &Path,
        base: Offset,
        max_bytes: u32,
        permit: &MapPermit,
    ) -> Result<Self, IndexError> {
        Ok(Self::from_file(base, IndexFile::open(path, TIME_ENTRY_LEN, max_bytes, permit)?))
    }

    /// Opens a sealed segment's index for reading.
    ///
    /// A file of up to 4 KiB is read into memory. A larger file is mapped.
    ///
    /// # Errors
    ///
    /// See [`open`](Self::open).
    pub fn open_sealed(path: &Path, base: Offset, permit: &MapPermit) -> Result<Self, IndexError> {
        Ok(Self::from_file(base, IndexFile::open_sealed(path, TIME_ENTRY_LEN, permit)?))
    }

    /// Appends `entry` if its timestamp exceeds the last one, and returns whether it did.
    ///
    /// The first entry needs a non-negative timestamp. The last slot is reserved for
    /// [`append_final`](Self::append_final).
    ///
    /// # Errors
    ///
    /// Returns [`IndexError::Refused`] if the index is full or sealed, the offset or timestamp
    /// decreases, or the offset overflows. Also fails as [`reserve`](Self::reserve) does. The index
    /// is unchanged on error.
    pub fn maybe_append(&self, entry: TimeEntry) -> Result<bool, IndexError> {
        self.append_below(entry, self.max_entries().saturating_sub(1))
    }

    /// Appends a segment's final entry, which may use the reserved last slot.
    ///
    /// # Errors
    ///
    /// See [`maybe_append`](Self::maybe_append). A full index is an error only if the entry would
    /// be stored.
    pub fn append_final(&self, entry: TimeEntry) -> Result<bool, IndexError> {
        self.append_below(entry, usize::MAX)
    }

    /// Removes the entries at or after `offset`, without changing the file length.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::Sealed`] if the index is read-only.
    pub fn truncate_to(&self, offset: Offset) -> Result<(), IndexError> {
        let mut writer = self.file.writer()?;
        let (entries, _) = self.file.view().words32().as_chunks();
        let kept = entries.partition_point(|words| self.unpack(load(words)).offset < offset);
        self.file.truncate(&mut writer, kept);
        Ok(())
    }

    /// Returns the entry with the largest timestamp at or below `target`.
    ///
    /// Every record with a later timestamp comes after the entry's offset. On `None`, scan from the
    /// start of the segment. Takes O(log n) time, or a few adjacent probes if timestamps are evenly
    /// spaced, and does not allocate.
    ///
    /// Source: `TimeIndex.lookup` in Kafka; `docs/format/time-index.md#lookup`.
    #[must_use]
    pub fn lookup(&self, target: Timestamp) -> Option<TimeEntry> {
        self.lookup_pair(target).0
    }

    /// Returns the result of [`lookup`](Self::lookup) and the entry after it, for a
    /// [`TimeSkip`](crate::TimeSkip).
    #[must_use]
    pub fn lookup_pair(&self, target: Timestamp) -> (Option<TimeEntry>, Option<TimeEntry>) {
        self.read(|entries| {
            let above = count_not_above(entries, target.get());
            let entry = |slot| self.load(entries.get(slot));
            (above.checked_sub(1).and_then(entry), entry(above))
        })
    }

    /// Returns the entry in the zero-based slot `index`.
    #[must_use]
    pub fn entry(&self, index: usize) -> Option<TimeEntry> {
        self.read(|entries| self.load(entries.get(index)))
    }

    /// Returns the last entry, which holds the largest indexed timestamp.
    ///
    /// Returns `None` for an empty index, where Kafka returns timestamp -1 at the base offset.
    #[must_use]
    pub fn last_entry(&self) -> Option<TimeEntry> {
        self.read(|entries| self.load(entries.last()))
    }

    /// Iterates over the entries, including any appended during iteration.
    pub fn iter(&self) -> impl Iterator<Item = TimeEntry> {
        (0..).map_while(|index| self.entry(index))
    }

    /// Returns whether at most the reserved last slot is free, in which case the log must roll.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.len() >= self.max_entries().saturating_sub(1)
    }

    fn from_file(base: Offset, file: IndexFile) -> Self {
        let entries = count_entries(file.view().words32());
        file.publish(entries);
        Self { base, file }
    }

    fn append_below(&self, entry: TimeEntry, max_entries: usize) -> Result<bool, IndexError> {
        let mut writer = self.file.writer()?;
        let full = Refusal::Full { entries: self.len() };
        if self.len() >= max_entries {
            return Err(writer.refused(full));
        }
        let slot = self.file.reserve_slot(&mut writer)?;
        let Some(words) = self.check(entry).map_err(|refusal| writer.refused(refusal))? else {
            return Ok(false);
        };
        self.file.push32(&writer, slot.ok_or_else(|| writer.refused(full))?, words)?;
        Ok(true)
    }

    /// Validates and encodes `entry`. Returns `None` if it does not raise the timestamp.
    fn check(&self, entry: TimeEntry) -> Result<Option<[u32; 3]>, Refusal> {
        let adds = check_time(self.last_entry(), entry)?;
        if adds && entry.offset == self.base && !self.is_empty() {
            // After the first slot, Kafka takes the base offset for padding.
            return Err(Refusal::Padding);
        }
        adds.then(|| entry.pack(self.base)).transpose()
    }

    /// Runs `find`, retrying after a concurrent truncation.
    fn read<T>(&self, find: impl Fn(&[Stored]) -> T) -> T {
        loop {
            let view = self.file.view();
            let (entries, _) = view.words32().as_chunks();
            let found = find(entries);
            if view.is_unchanged() {
                return found;
            }
        }
    }

    fn load(&self, words: Option<&Stored>) -> Option<TimeEntry> {
        words.map(|it| self.unpack(load(it)))
    }

    fn unpack(&self, words: [u32; 3]) -> TimeEntry {
        TimeEntry::unpack(self.base, words)
    }
}

shared_methods!(TimeIndexFile);

/// A stored entry: two timestamp words and one relative offset word, all big-endian.
type Stored = [AtomicU32; 3];

fn load(words: &Stored) -> [u32; 3] {
    words.each_ref().map(|word| u32::from_be(word.load(Ordering::Relaxed)))
}

fn load_timestamp(words: &Stored) -> i64 {
    let [high, low, _] = load(words);
    timestamp_of(high, low)
}

/// Returns the number of entries at or below `target`.
///
/// Timestamps are usually evenly spaced, so interpolation followed by a galloping search touches
/// far fewer cache lines than a binary search.
fn count_not_above(entries: &[Stored], target: i64) -> usize {
    let is_above = |words: &Stored| load_timestamp(words) > target;
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return 0 };
    if is_above(first) {
        return 0;
    }
    if !is_above(last) {
        return entries.len();
    }
    let range = gallop(entries.len(), interpolate(entries.len(), first, last, target), |slot| {
        entries.get(slot).is_none_or(is_above)
    });
    let part = entries.get(range.clone()).unwrap_or_default();
    range.start.saturating_add(part.partition_point(|words| !is_above(words)))
}

/// Gallops outward from `guess` and returns a range that brackets the partition point of
/// `is_above`.
fn gallop(count: usize, guess: usize, is_above: impl Fn(usize) -> bool) -> Range<usize> {
    let (mut near, mut step) = (guess, FIRST_STEP);
    if is_above(near) {
        loop {
            let probe = near.saturating_sub(step);
            if probe == 0 || !is_above(probe) {
                return probe..near;
            }
            (near, step) = (probe, step.saturating_mul(4));
        }
    }
    loop {
        let probe = near.saturating_add(step);
        if probe >= count || is_above(probe) {
            return near..probe.min(count);
        }
        (near, step) = (probe, step.saturating_mul(4));
    }
}

/// Estimates the slot of `target` by linear interpolation.
fn interpolate(count: usize, first: &Stored, last: &Stored, target: i64) -> usize {
    let first = load_timestamp(first);
    let distance = |to: i64| u128::from(to.abs_diff(first));
    let slots = u128::try_from(count).unwrap_or(0);
    let slot = distance(target).saturating_mul(slots).checked_div(distance(load_timestamp(last)));
    let slot = slot.and_then(|slot| usize::try_from(slot).ok()).unwrap_or(0);
    slot.min(count.saturating_sub(1))
}

/// The initial step of the galloping search, in entries.
const FIRST_STEP: usize = 8;

/// Counts the entries before the zero padding.
fn count_entries(slots: &[AtomicU32]) -> usize {
    let (slots, _) = slots.as_chunks::<3>();
    let is_padding = |words: &Stored| matches!(load(words), [_, _, 0]);
    match slots {
        // A single all-zero slot is valid: the segment's only record has timestamp 0.
        [] | [_] => slots.len(),
        [.., last] if !is_padding(last) => slots.len(),
        // Offsets increase, so relative offset 0 after slot 0 is padding.
        [first, rest @ ..] => match rest.partition_point(|words| !is_padding(words)) {
            0 if load(first) == [0; 3] => 0,
            others => others.saturating_add(1),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(times: &[i64]) -> Vec<AtomicU32> {
        let words = |time: &i64| {
            let bits = time.cast_unsigned();
            let [high, low] = [bits >> 32, bits & u64::from(u32::MAX)];
            [high, low, 0].map(|word| AtomicU32::new(u32::try_from(word).unwrap().to_be()))
        };
        times.iter().flat_map(words).collect()
    }

    #[test]
    fn lookup_handles_unevenly_spaced_timestamps() {
        let even: Vec<i64> = (0..500).map(|slot| 1_000 + slot * 10).collect();
        let late: Vec<i64> = (0..500).map(|slot| slot * slot * slot).collect();
        let early: Vec<i64> = (0..500)
            .map(|slot| i64::from((slot + 1_u32).ilog2()) * 1_000 + i64::from(slot))
            .collect();
        for times in [even, late, early, vec![5], vec![5, i64::MAX], vec![]] {
            let words = slots(&times);
            let (entries, _) = words.as_chunks::<3>();
            let around = times.iter().flat_map(|time| [time - 1, *time, time.saturating_add(1)]);
            for target in around.chain([i64::MIN, -1, 0, i64::MAX]) {
                let expected = times.partition_point(|time| *time <= target);
                assert_eq!(count_not_above(entries, target), expected, "{target} in {times:?}");
            }
        }
    }
}
