//! The key index of one segment: built, loaded and rebuilt on demand.
//!
//! No failure here is an error. It returns `None`, and the search scans the segment instead.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use alluvium_key_index::{
    Hit, KeyFilter, KeyHash, KeyIndex, KeyIndexBuilder, KeySummary, ReadAt, SegmentStamp,
};
use alluvium_log_manager::Shortage;
use alluvium_platform::file::disk_space;
use alluvium_segment::Segment;
use parking_lot::RwLock;

use crate::log::OpenLog;
use crate::values::error::Result;
use crate::values::units::{from_offset, signed, to_offset};

/// A filter is loaded after this many lookups, so that a short process reads none.
const LOOKUPS_WITHOUT_FILTER: u32 = 8;
/// An index file is written only if the disk keeps this much free space, and as much as it takes.
const MIN_FREE_BYTES: u64 = 1 << 20;
/// The most bytes of index files that one log keeps in memory.
const MAX_UNWRITTEN_BYTES: usize = 256 << 20;

#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) log: &'a OpenLog,
    /// The truncation epoch of the view.
    pub(super) epoch: u64,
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
    pub(super) filter: OnceLock<KeyFilter>,
    /// A strong reference would keep a closed store locked.
    pub(super) segment: Weak<Segment>,
    /// Whether a scan has found no record and no loss after the end of the sealed index.
    pub(super) is_rest_empty: AtomicBool,
    lookups: AtomicU32,
    index: RwLock<Index>,
}

#[derive(Debug)]
enum Index {
    Unknown,
    Growing(Box<KeyIndexBuilder>),
    /// Has the content of the file until that is written.
    Sealed(KeyIndex, Option<Unwritten>),
    /// There is room for neither the file nor its content, so only the filter is left.
    Dropped,
}

/// The content of an index file, which counts toward its log's total while it exists.
#[derive(Debug)]
struct Unwritten(Vec<u8>, Arc<AtomicUsize>);

impl Drop for Unwritten {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

impl Part {
    pub(super) fn new(segment: &Arc<Segment>) -> Self {
        let (filter, is_rest_empty, lookups) = Default::default();
        let (base, segment) = (from_offset(segment.base_offset()), Arc::downgrade(segment));
        Self { base, filter, segment, is_rest_empty, lookups, index: Index::Unknown.into() }
    }

    pub(super) fn is_of(&self, segment: &Arc<Segment>) -> bool {
        self.segment.as_ptr() == Arc::as_ptr(segment)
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
            let is_corrupt = match (&*self.index.read(), extent) {
                (Index::Growing(index), Extent::Active(end))
                    if attempt > 0 || index.end_offset() >= to_offset(end) =>
                {
                    return Some((
                        from_offset(index.end_offset()),
                        index.hits(hash).take(count).collect(),
                    ));
                }
                (Index::Sealed(index, unwritten), _) => {
                    let read = |file: &dyn ReadAt| {
                        self.load_filter(index, file, extent)?;
                        index.hits(file, hash).take(count).collect::<Result<_, _>>().ok()
                    };
                    let hits = match unwritten {
                        Some(Unwritten(bytes, _)) => read(bytes),
                        None => with_file(&*self.segment.upgrade()?, read).ok()?,
                    };
                    if let Some(hits) = hits {
                        return Some((from_offset(index.end_offset()), hits));
                    }
                    true
                }
                (Index::Dropped, _) => return None,
                _ => false,
            };
            self.update(context, extent, is_corrupt)?;
        }
        None
    }

    /// Makes sure that a sealed segment has an index file. Returns the size of the segment if that
    /// took any work, or `None` if the file cannot be written.
    pub(super) fn store(&self, context: Context<'_>, next: u64) -> Option<u64> {
        let is_stored = || matches!(*self.index.read(), Index::Sealed(_, None));
        if is_stored() {
            return Some(0);
        }
        self.update(context, Extent::Sealed(next), false)?;
        self.segment.upgrade().filter(|_| is_stored()).map(|it| it.size_bytes().into())
    }

    pub(super) fn add_to(&self, summary: KeySummary) -> Option<KeySummary> {
        match &*self.index.read() {
            // An index that was rebuilt since its filter was loaded can end at a corruption.
            Index::Sealed(index, None) if index.is_complete() => {
                with_file(&*self.segment.upgrade()?, |it| summary.with(index, it).ok()).ok()?
            }
            _ => None,
        }
    }

    fn load_filter(&self, index: &KeyIndex, file: &dyn ReadAt, extent: Extent) -> Option<()> {
        if let (None, Extent::Sealed(next)) = (self.filter.get(), extent)
            && (index.end_offset() >= to_offset(next) || self.is_rest_empty.load(Ordering::Relaxed))
            && self.lookups.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_WITHOUT_FILTER
        {
            drop(self.filter.set(index.filter(file).ok()?));
        }
        Some(())
    }

    fn update(&self, context: Context<'_>, extent: Extent, is_corrupt: bool) -> Option<()> {
        let (segment, index) = (self.segment.upgrade()?, &mut *self.index.write());
        let (file, base) = (|| segment.log_file().ok(), segment.base_offset());
        let stamp = || SegmentStamp::of(&*file()?, base).ok();
        if let (Index::Unknown, Extent::Sealed(_)) = (&index, extent)
            && let Some(stored) =
                with_file(&segment, |it| KeyIndex::open(it, stamp()?).ok()).ok()?
        {
            *index = Index::Sealed(stored, None);
        } else if is_corrupt || matches!(index, Index::Unknown) {
            // The new index can end earlier.
            self.is_rest_empty.store(false, Ordering::Relaxed);
            *index = Index::Growing(KeyIndexBuilder::new(base).into());
        }
        match (&mut *index, extent) {
            (Index::Growing(builder), Extent::Active(_)) => {
                // First, so that the size covers it.
                let end = context.log.raw.log_end_offset();
                builder.extend(&*file()?, segment.size_bytes(), end).ok()?;
            }
            (Index::Growing(builder), Extent::Sealed(next)) => {
                let stamp = stamp()?;
                builder.extend(&*file()?, segment.size_bytes(), to_offset(next)).ok()?;
                // After a truncation, the stamp would vouch for entries of the old content.
                let bytes = (context.log.history.epoch() == context.epoch)
                    .then(|| builder.encode(stamp))?;
                let (sealed, total) =
                    (KeyIndex::open(&bytes, stamp).ok()?, &context.log.keys.unwritten_bytes);
                total.fetch_add(bytes.len(), Ordering::Relaxed);
                *index = Index::Sealed(sealed, Some(Unwritten(bytes, Arc::clone(total))));
            }
            _ => {}
        }
        if let Index::Sealed(_, unwritten) = index {
            unwritten.take_if(|it| write(context, &segment, &it.0).is_some());
        }
        if let Index::Sealed(sealed, Some(Unwritten(bytes, total))) = index
            && total.load(Ordering::Relaxed) > MAX_UNWRITTEN_BYTES
        {
            self.lookups.store(LOOKUPS_WITHOUT_FILTER, Ordering::Relaxed);
            self.load_filter(sealed, bytes, extent);
            *index = Index::Dropped;
        }
        Some(())
    }
}

/// Calls `read` with the index file, if there is one. A shortage says nothing about the file.
fn with_file<T>(
    segment: &Segment,
    read: impl FnOnce(&dyn ReadAt) -> Option<T>,
) -> Result<Option<T>, Shortage> {
    segment
        .key_index()
        .map(|file| read(&*file))
        .or_else(|it| Shortage::of(&it).map_or(Ok(None), Err))
}

/// Writes an index file, unless that would fill the disk or exceed the log's size cap.
fn write(Context { log, .. }: Context<'_>, segment: &Segment, bytes: &[u8]) -> Option<()> {
    let is_evicted = log.keys.is_evicted.lock();
    log.raw.check_open().ok().filter(|()| !*is_evicted)?;
    let (len, space) = (bytes.len() as u64, disk_space(&log.raw.dir().path()).ok()?);
    // Some file systems, such as ramfs, report no capacity.
    if space.total_bytes > 0 && space.free_bytes < 2 * len + MIN_FREE_BYTES {
        return None;
    }
    let _room = if log.usage.has_cap() {
        Some(log.usage.grant(&log.raw, signed(len), signed(len)).ok()??)
    } else {
        None
    };
    let written = segment.write_key_index(bytes);
    written.inspect_err(|error| tracing::debug!(%error, "cannot write a key index")).ok()
}
