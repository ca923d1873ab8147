//! The key index of one segment: built, loaded, evicted and rebuilt on demand.
//!
//! No failure here is an error. It returns `None`, and the search scans the segment instead.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use alluvium_key_index::{
    Hit, KeyFilter, KeyHash, KeyIndex, KeyIndexBuilder, KeySummary, ReadAt, SegmentStamp,
};
use alluvium_segment::platform::Shortage;
use parking_lot::RwLock;

use super::budget::Charge;
use super::effort::Effort;
use super::origin::Origin;
use crate::log::OpenLog;
use crate::values::units::{from_offset, to_offset};

/// A filter is loaded after this many lookups, so that a short process reads none.
const LOOKUPS_WITHOUT_FILTER: u32 = 8;
/// The segment bytes that are indexed between two checks of the budget.
const STEP_BYTES: u32 = if cfg!(test) { 16 << 10 } else { 4 << 20 };
/// An idle log discards the entries of this many segment bytes instead of writing them.
const REREAD_BYTES: u32 = STEP_BYTES / 16;
/// The effort of opening an index file.
const OPEN_BYTES: u64 = 16 << 10;
/// How long a quick search waits for an index that another thread is changing.
const QUICK_WAIT: Duration = Duration::from_millis(2);
/// The same for an eviction. The other thread can be waiting for the bucket.
const EVICTION_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) log: &'a OpenLog,
    /// The truncation epoch of the view.
    pub(super) epoch: u64,
    pub(super) effort: &'a Effort,
}

/// How much of a segment a lookup must cover.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    /// All of it. The next segment starts at this offset.
    Sealed(u64),
    /// The records below this offset.
    Active(u64),
}

#[derive(Debug)]
pub(super) struct Part {
    pub(super) base: u64,
    /// Set only if the index covers every record before the next segment.
    filter: OnceLock<(KeyFilter, Charge)>,
    pub(super) origin: Origin,
    /// The offset from which a scan has found no record and no loss before the next segment.
    pub(super) empty_from: AtomicU64,
    /// Whether the index was sealed and in its file when it was last loaded.
    is_stored: AtomicBool,
    lookups: AtomicU32,
    index: RwLock<Index>,
    charge: Charge,
}

/// Three consecutive ranges of batches, oldest first. Each can be empty.
#[derive(Debug, Default)]
struct Index {
    /// The filters of entries that fit neither on disk nor in memory. `None` passes every key.
    dropped: Vec<Option<(KeyFilter, Charge)>>,
    encoded: Option<Encoded>,
    builder: Option<Box<KeyIndexBuilder>>,
    /// Whether no batch is left to index.
    is_sealed: bool,
}

#[derive(Debug)]
struct Encoded {
    index: KeyIndex,
    /// The content of the file until that is written.
    unwritten: Option<Vec<u8>>,
}

impl Index {
    fn clear(&mut self) {
        *self = Self::default();
    }

    fn end_offset(&self) -> Option<u64> {
        let built = self.builder.as_ref().map(|it| it.end_offset());
        built.or_else(|| Some(self.encoded.as_ref()?.index.end_offset())).map(from_offset)
    }

    /// Returns the encoded index if it has all entries of a sealed segment.
    fn whole(&self) -> Option<&Encoded> {
        self.encoded.as_ref().filter(|_| self.is_sealed && self.dropped.is_empty())
    }

    fn builder_bytes(&self) -> usize {
        self.builder.as_ref().map_or(0, |it| it.memory_bytes())
    }

    fn memory_bytes(&self) -> usize {
        let bytes =
            |it: &Encoded| it.index.memory_bytes() + it.unwritten.as_ref().map_or(0, Vec::len);
        self.builder_bytes() + self.encoded.as_ref().map_or(0, bytes)
    }
}

impl Part {
    pub(super) fn new(log: &OpenLog, base: u64, origin: Origin) -> Self {
        let (filter, is_stored, lookups, index) = Default::default();
        let charge = log.keys.budget.charge_entries();
        Self {
            base,
            filter,
            origin,
            empty_from: u64::MAX.into(),
            is_stored,
            lookups,
            index,
            charge,
        }
    }

    #[inline]
    pub(super) fn filter(&self) -> Option<&KeyFilter> {
        self.filter.get().map(|it| &it.0)
    }

    /// Returns the bytes that evictions can free.
    pub(super) fn memory_bytes(&self) -> usize {
        self.charge.get()
    }

    /// Returns whether this sealed segment is local and may lack its index file.
    pub(super) fn needs_file(&self) -> bool {
        !self.origin.is_remote() && !self.is_stored.load(Ordering::Relaxed)
    }

    /// Returns the end offset of the index, and the newest `count` hits.
    pub(super) fn lookup(
        &self,
        context: Context<'_>,
        extent: Extent,
        hash: KeyHash,
        count: usize,
    ) -> Option<(u64, Vec<Hit>)> {
        for attempt in 0..3 {
            let index = match self.index.try_read() {
                Some(index) => index,
                None if context.effort.is_quick() => self.index.try_read_for(QUICK_WAIT)?,
                None => self.index.read(),
            };
            let end = index.end_offset().filter(|end| {
                index.is_sealed || attempt > 0 || matches!(extent, Extent::Active(it) if *end >= it)
            });
            if let Some(end) = end {
                if index
                    .dropped
                    .iter()
                    .any(|it| it.as_ref().is_none_or(|it| it.0.may_contain(hash)))
                {
                    return None;
                }
                let mut hits: Vec<_> =
                    index.builder.iter().flat_map(|it| it.hits(hash)).take(count).collect();
                let Some(encoded) = &index.encoded else { return Some((end, hits)) };
                let read = self.read(context.log, encoded, |file| {
                    self.load_filter(context.log, &index, file, extent)?;
                    let mut older = encoded.index.hits(file, hash).take(count - hits.len());
                    older.try_for_each(|hit| hit.map(|it| hits.push(it))).ok()
                });
                if read.ok()?.is_some() {
                    return Some((end, hits));
                }
            }
            drop(index);
            self.update(context, extent, end.is_some())?;
        }
        None
    }

    /// Makes sure that a sealed segment has an index file. Returns the size of the segment if that
    /// took any work, or `None` if the file cannot be written.
    pub(super) fn store(&self, context: Context<'_>, next: u64) -> Option<u64> {
        if !self.needs_file() {
            return Some(0);
        }
        self.update(context, Extent::Sealed(next), false)?;
        context.log.keys.budget.enforce();
        self.origin.size_bytes().filter(|_| !self.needs_file()).map(u64::from)
    }

    /// Writes the index file of `copy`, which has the same bytes as this sealed segment.
    pub(super) fn copy_to(&self, context: Context<'_>, next: u64, copy: &Origin) -> Option<()> {
        self.update(context, Extent::Sealed(next), false)?;
        let index = self.index.read();
        let whole = index.whole().filter(|it| it.index.is_complete())?;
        let bytes = self.read(context.log, whole, |file| {
            KeyIndexBuilder::after(&whole.index).merge(copy.stamp()?, &whole.index, file).ok()
        });
        copy.write_index(context.log, &bytes.ok()??)
    }

    pub(super) fn add_to(&self, log: &OpenLog, summary: KeySummary) -> Option<KeySummary> {
        let index = self.index.read();
        // An index that was rebuilt since its filter was loaded can end at a corruption.
        let whole = index.whole().filter(|it| it.index.is_complete())?;
        self.read(log, whole, |file| summary.with(&whole.index, file).ok()).ok()?
    }

    /// Moves the index to its next smaller form, if the budget is still exceeded. Returns `false`
    /// if the index is busy.
    pub(super) fn evict(&self, log: &OpenLog) -> bool {
        let Some(index) = &mut self.index.try_write_for(EVICTION_WAIT) else { return false };
        if log.keys.budget.is_exceeded() && index.memory_bytes() > 0 {
            if self.shrink(log, index).is_none() {
                index.clear();
            }
            self.charge.set(index.memory_bytes());
        }
        true
    }

    /// Frees the memory of an idle log, except for the fences of an unsealed index file. Returns a
    /// replacement if this part has a filter, which searches read without a lock.
    pub(super) fn release(&self, log: &OpenLog) -> Option<Self> {
        let Some(index) = &mut self.index.try_write() else {
            log.keys.note_use();
            return None;
        };
        let encoded = index.encoded.as_ref().map_or(0, |it| it.index.indexed_bytes());
        let built = index.builder.as_ref().map_or(0, |it| it.indexed_bytes());
        if built.saturating_sub(encoded) > REREAD_BYTES && index.dropped.is_empty() {
            self.encode(log, index, None);
        }
        index.builder = None;
        let is_written = index.encoded.as_ref().is_some_and(|it| it.unwritten.is_none());
        if index.is_sealed || !is_written || !index.dropped.is_empty() {
            index.clear();
        }
        self.charge.set(index.memory_bytes());
        let is_stored = self.is_stored.load(Ordering::Relaxed).into();
        self.filter().map(|_| Self { is_stored, ..Self::new(log, self.base, self.origin.clone()) })
    }

    fn shrink(&self, log: &OpenLog, index: &mut Index) -> Option<()> {
        if index.builder_bytes() > 0 {
            let was_unwritten = index.encoded.as_ref().is_some_and(|it| it.unwritten.is_some());
            self.encode(log, index, None)?;
            // Merging in memory again and again would free less each time.
            if !was_unwritten || index.encoded.as_ref()?.unwritten.is_none() {
                return Some(());
            }
        }
        let Encoded { index: encoded, unwritten } = index.encoded.take()?;
        let filter = encoded.filter(&unwritten?).ok();
        index.dropped.push(filter.zip(log.keys.budget.charge_filter(encoded.filter_bytes())));
        index.builder.get_or_insert_with(|| KeyIndexBuilder::after(&encoded).into());
        Some(())
    }

    fn load_filter(
        &self,
        log: &OpenLog,
        index: &Index,
        file: &dyn ReadAt,
        extent: Extent,
    ) -> Option<()> {
        if let (None, Extent::Sealed(next)) = (self.filter.get(), extent)
            && let Some(Encoded { index, .. }) = index.whole()
            && from_offset(index.end_offset()) >= next.min(self.empty_from.load(Ordering::Relaxed))
            && self.lookups.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_WITHOUT_FILTER
            && let Some(charge) = log.keys.budget.charge_filter(index.filter_bytes())
        {
            drop(self.filter.set((index.filter(file).ok()?, charge)));
        }
        Some(())
    }

    /// Extends the index to `extent`. Enforces the budget before each step.
    fn update(&self, context: Context<'_>, extent: Extent, mut is_corrupt: bool) -> Option<()> {
        let (Context { log, effort, .. }, mut position) = (context, 0);
        // First, so that the size covers it.
        let end = match extent {
            Extent::Sealed(next) => next,
            Extent::Active(_) => from_offset(log.raw.log_end_offset()),
        };
        // An index would call the keys of lost records absent, whereas a scan reports the loss.
        if log.raw.hosting().known_loss(to_offset(self.base)..to_offset(end)).is_some() {
            return None;
        }
        let size = self.origin.size_bytes()?;
        loop {
            log.keys.note_use();
            let index = &mut *if effort.is_quick() {
                self.index.try_write_for(QUICK_WAIT).filter(|_| !log.keys.budget.is_exceeded())?
            } else {
                log.keys.budget.enforce();
                self.index.write()
            };
            if std::mem::take(&mut is_corrupt) {
                index.clear();
                index.builder = Some(KeyIndexBuilder::new(to_offset(self.base)).into());
            }
            let reached = self.step(context, index, extent, (position, size, end));
            self.charge.set(index.memory_bytes());
            let is_stored = index.whole().is_some_and(|it| it.unwritten.is_none());
            self.is_stored.store(is_stored, Ordering::Relaxed);
            position = reached?;
            if position == size {
                return Some(());
            }
        }
    }

    /// Loads the index file, or indexes some batches past `position`. Returns the next position.
    fn step(
        &self,
        Context { log, epoch, effort }: Context<'_>,
        index: &mut Index,
        extent: Extent,
        (position, size, end): (u32, u32, u64),
    ) -> Option<u32> {
        let is_sealed = matches!(extent, Extent::Sealed(_));
        if is_sealed && index.end_offset().is_none() {
            effort.spend(OPEN_BYTES)?;
            let file = self.origin.index_file(log).ok()?;
            let stored = file.and_then(|it| KeyIndex::open(&*it, self.origin.stamp()?).ok());
            index.is_sealed = stored.is_some();
            index.encoded = stored.map(|index| Encoded { index, unwritten: None });
        }
        if index.is_sealed {
            index
                .encoded
                .iter_mut()
                .filter(|_| !effort.is_quick())
                .for_each(|it| self.write(log, it));
            return Some(size);
        }
        if effort.is_quick()
            && is_sealed
            && (self.origin.is_remote() || index.end_offset().is_none())
        {
            return None;
        }
        let encoded = index.encoded.as_ref().map(|it| &it.index);
        let builder = index.builder.get_or_insert_with(|| {
            let new = || KeyIndexBuilder::new(to_offset(self.base));
            encoded.map_or_else(new, KeyIndexBuilder::after).into()
        });
        let before = builder.indexed_bytes();
        effort.spend(size.saturating_sub(before).into())?;
        let position = position.max(before).saturating_add(STEP_BYTES).min(size);
        let seals = is_sealed && !effort.is_quick();
        let stamp = if seals { Some(self.origin.stamp()?) } else { None };
        let extended = self.origin.extend(builder, position, end);
        if builder
            .take_gaps()
            .is_some_and(|it| !matches!(log.raw.hosting().check_segments(it), Ok(None)))
        {
            index.clear();
            return None;
        }
        let position = if builder.is_stopped() { size } else { position };
        if builder.indexed_bytes() < before {
            // The builder has found offsets out of order, which discredits the earlier entries.
            (index.dropped, index.encoded) = (Vec::new(), None);
        }
        extended?;
        if seals && position == size {
            // After a truncation, the stamp would vouch for entries of the old content.
            (log.history.epoch() == epoch).then_some(())?;
            self.encode(log, index, stamp.filter(|_| index.dropped.is_empty()))?;
            index.is_sealed = true;
        }
        Some(position)
    }

    /// Merges the builder into the index file. Without a stamp, no other index accepts that file.
    /// The caller updates the charge.
    fn encode(&self, log: &OpenLog, index: &mut Index, stamp: Option<SegmentStamp>) -> Option<()> {
        let stamp = stamp.unwrap_or_else(|| {
            let id = u128::from(RandomState::new().hash_one(self.base));
            SegmentStamp::of_object(to_offset(self.base), 0, id.to_be_bytes())
        });
        // Other logs must neither wait nor be evicted for memory that is about to be freed.
        self.charge.set(0);
        let builder = index.builder.as_ref()?;
        let bytes = match &index.encoded {
            Some(older) => {
                self.read(log, older, |it| builder.merge(stamp, &older.index, it).ok()).ok()?
            }
            None => Some(builder.encode(stamp)),
        };
        let Some(bytes) = bytes else {
            index.clear();
            return None;
        };
        let encoded =
            Encoded { index: KeyIndex::open(&bytes, stamp).ok()?, unwritten: Some(bytes) };
        index.builder = None;
        self.write(log, index.encoded.insert(encoded));
        Some(())
    }

    fn write(&self, log: &OpenLog, encoded: &mut Encoded) {
        encoded.unwritten.take_if(|it| self.origin.write_index(log, it).is_some());
    }

    /// Calls `read` with the content of the index file, if there is one.
    fn read<T>(
        &self,
        log: &OpenLog,
        encoded: &Encoded,
        read: impl FnOnce(&dyn ReadAt) -> Option<T>,
    ) -> Result<Option<T>, Shortage> {
        match &encoded.unwritten {
            Some(bytes) => Ok(read(bytes)),
            None => Ok(self.origin.index_file(log)?.and_then(|file| read(&*file))),
        }
    }
}
