//! Keeps the key indexes of one log in step with its segments.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use alluvium_segment::{files, ownership};
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::part::{Context, Part};
use super::summary::Summary;
use crate::log::OpenLog;
use crate::values::units::to_offset;

/// The most segment bytes that closing or recovering a log indexes.
const CATCH_UP_BYTES: u64 = 4 << 30;
/// The same for one maintenance pass.
const PASS_BYTES: u64 = 512 << 20;

/// The key indexes of one log. They cost nothing until the log is read by key.
#[derive(Debug, Default)]
pub(crate) struct KeyIndexes {
    /// Whether the log has ever been read by key.
    is_used: AtomicBool,
    view: RwLock<Option<Arc<View>>>,
    /// Whether the log has reached its size cap, so that it has no index files. Locked while one is
    /// written.
    pub(super) is_evicted: Mutex<bool>,
    /// The size of the index files that are in memory instead.
    pub(super) unwritten_bytes: Arc<AtomicUsize>,
    /// Held from the check of a key until the write, and while a trim raises the start offset.
    /// Holds the end offset of the last such write, which a reader of the trim must see too.
    conditions: Mutex<u64>,
}

/// One part for each segment of one segment list.
#[derive(Debug)]
pub(super) struct View {
    pub(super) list_id: u64,
    pub(super) epoch: u64,
    /// Oldest first. The last one is active.
    pub(super) parts: Vec<Arc<Part>>,
    pub(super) summary: Summary,
}

impl KeyIndexes {
    pub(crate) fn exclude_trims(&self) -> MutexGuard<'_, u64> {
        self.conditions.lock()
    }

    /// Lets the log write index files again, because a new cap may have room for them.
    pub(crate) fn allow_files(&self) {
        *self.is_evicted.lock() = false;
    }
}

impl OpenLog {
    /// Resumes the indexing of a newly loaded log, and deletes its orphaned indexes.
    pub(crate) fn resume_indexing(&self) {
        let dir = self.raw.dir().path();
        if !dir.join(files::KEY_INDEX).exists() {
            return;
        }
        self.keys.is_used.store(true, Ordering::Relaxed);
        let mut sealed = self.raw.segments();
        sealed.pop();
        let base_of = |name: &str| {
            name.strip_prefix(files::KEY_INDEX)?.strip_prefix('-')?.parse().ok().map(to_offset)
        };
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if let Some(base) = entry.file_name().to_str().and_then(base_of)
                && sealed.binary_search_by_key(&base, |it| it.0).is_err()
            {
                // The next load repeats this.
                drop(fs::remove_file(entry.path()));
            }
        }
        if !self.raw.load_report().recovered.is_empty() {
            self.finish_indexing();
        }
    }

    /// Deletes the index files of a log at its size cap, so that a read never costs it records.
    /// Returns whether this call did.
    pub(crate) fn evict_key_indexes(&self) -> bool {
        let mut is_evicted = self.keys.is_evicted.lock();
        if std::mem::replace(&mut *is_evicted, true) || !self.keys.is_used.load(Ordering::Relaxed) {
            return false;
        }
        self.raw.segment_list().1.iter().for_each(|it| it.remove_key_index());
        self.usage.freed();
        true
    }

    /// Indexes the newest sealed segments, so that the first lookup after a reopen need not.
    pub(crate) fn finish_indexing(&self) {
        self.index_sealed(CATCH_UP_BYTES);
    }

    /// Indexes some sealed segments, and returns whether more are left.
    pub(crate) fn continue_indexing(&self) -> bool {
        let view = self.keys.view.read().clone();
        view.inspect(|it| it.summary.build(&it.parts));
        self.index_sealed(PASS_BYTES)
    }

    fn index_sealed(&self, mut budget: u64) -> bool {
        if !self.keys.is_used.load(Ordering::Relaxed) || self.history.is_truncating() {
            return false;
        }
        let view = self.view();
        let context = Context { log: self, epoch: view.epoch };
        for pair in view.parts.windows(2).rev() {
            // Without room for one file, the others would only fill the memory.
            let Some(bytes) = pair[0].store(context, pair[1].base) else { return false };
            let Some(left) = budget.checked_sub(bytes) else { return true };
            budget = left;
        }
        false
    }

    /// Returns the view of the current segments.
    #[inline]
    pub(super) fn view(&self) -> Arc<View> {
        let known = self.keys.view.read().clone();
        known.filter(|it| self.is_current(it)).unwrap_or_else(|| self.update_view())
    }

    #[inline]
    pub(super) fn is_current(&self, view: &View) -> bool {
        view.list_id == self.raw.segment_list_id() && view.epoch == self.history.epoch()
    }

    #[cold]
    fn update_view(&self) -> Arc<View> {
        self.keys.is_used.store(true, Ordering::Relaxed);
        let marker = self.raw.dir().path().join(files::KEY_INDEX);
        if !marker.exists() {
            // Without it, indexing resumes only with the first lookup after a reopen.
            drop(ownership::create_new(&marker));
        }
        let mut view = self.keys.view.write();
        // A running truncation counts as a later one.
        let (epoch, (list_id, segments)) = (self.history.epoch() & !1, self.raw.segment_list());
        let old = view.as_ref().map_or(&[][..], |old| match self.history.lowest_since(old.epoch) {
            Some(offset) => {
                &old.parts[..old.parts.partition_point(|it| it.base < offset).saturating_sub(1)]
            }
            None => &old.parts,
        });
        let parts = segments.iter().map(|segment| {
            let index = old.partition_point(|it| to_offset(it.base) < segment.base_offset());
            let kept = old.get(index).filter(|it| it.is_of(segment)).cloned();
            kept.unwrap_or_else(|| Arc::new(Part::new(segment)))
        });
        let parts: Vec<_> = parts.collect();
        let untruncated = view.as_ref().filter(|it| it.epoch == self.history.epoch());
        let summary = untruncated.map(|it| it.summary.carry_over(&parts)).unwrap_or_default();
        Arc::clone(view.insert(Arc::new(View { list_id, epoch, parts, summary })))
    }
}
