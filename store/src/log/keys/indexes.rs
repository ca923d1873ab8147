//! Keeps the key indexes of one log in step with its segments.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use alluvium_segment::{files, ownership};
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::budget::Budget;
use super::effort::Effort;
use super::origin::{Origin, remote_path};
use super::part::{Context, Part};
use super::summary::Summary;
use crate::disk::tiering::uploaded::Uploaded;
use crate::log::OpenLog;
use crate::values::units::from_offset;

/// The most segment bytes that closing or recovering a log indexes.
const CATCH_UP_BYTES: u64 = 4 << 30;
/// The same for one turn on the index thread.
const PASS_BYTES: u64 = 512 << 20;
/// A log is idle after this many calls of [`KeyIndexes::age`] without a use.
const LIFETIME: u8 = 2;

/// The key indexes of one log. They cost nothing until the log is read by key.
#[derive(Debug)]
pub(crate) struct KeyIndexes {
    log: Weak<OpenLog>,
    pub(super) budget: Arc<Budget>,
    /// Counts down from [`LIFETIME`]. The budget lists the log unless this is 0.
    life: AtomicU8,
    /// The offset below which the indexes of uploaded segments have been copied.
    copied_until: AtomicU64,
    /// The start offset when the indexes of expired remote segments were last deleted.
    expired_until: AtomicU64,
    /// Whether the log has ever been read by key.
    is_used: AtomicBool,
    view: RwLock<Option<Arc<View>>>,
    /// Whether the log has reached its size cap, so that it has no index files. Locked while one is
    /// written.
    is_evicted: Mutex<bool>,
    /// Held from the check of a key until the write, and while a trim raises the start offset.
    /// Holds the end offset of the last such write, which a reader of the trim must see too.
    conditions: Mutex<u64>,
}

/// One part for each segment of one segment list, and for each remote segment before them.
#[derive(Debug)]
pub(super) struct View {
    pub(super) list_id: u64,
    pub(super) epoch: u64,
    /// Oldest first. The last one is active.
    pub(super) parts: Vec<Arc<Part>>,
    pub(super) summary: Summary,
}

impl KeyIndexes {
    pub(crate) fn new(log: Weak<OpenLog>, budget: Arc<Budget>) -> Self {
        let (life, copied_until, expired_until, is_used, view, is_evicted, conditions) =
            Default::default();
        Self {
            log,
            budget,
            life,
            copied_until,
            expired_until,
            is_used,
            view,
            is_evicted,
            conditions,
        }
    }

    /// Keeps the indexes in memory for another period.
    #[inline]
    pub(super) fn note_use(&self) {
        if self.life.load(Ordering::Relaxed) != LIFETIME
            && self.life.swap(LIFETIME, Ordering::Relaxed) == 0
        {
            self.budget.add_log(Weak::clone(&self.log));
        }
    }

    /// Ends a period of a listed log, and returns whether the log is idle now.
    pub(super) fn age(&self) -> bool {
        self.life.fetch_sub(1, Ordering::Relaxed) == 1
    }

    /// Returns the newest view, which may be outdated.
    #[inline]
    pub(super) fn last_view(&self) -> Option<Arc<View>> {
        self.view.read().clone()
    }

    /// Returns the guard under which an index file is written, unless the size cap forbids one.
    pub(super) fn permit_file(&self) -> Option<impl Sized + '_> {
        Some(self.is_evicted.lock()).filter(|it| !**it)
    }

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
        if self.raw.dir().path().join(files::KEY_INDEX).exists() {
            self.keys.is_used.store(true, Ordering::Relaxed);
            self.remove_orphans(self.raw.segments().last().map_or(0, |it| from_offset(it.0)));
            self.touch();
        }
    }

    /// Copies the indexes of newly uploaded segments, and deletes those of expired ones.
    pub(crate) fn follow_uploads(&self) {
        if !self.keys.is_used.load(Ordering::Relaxed) || self.raw.hosting().check_open().is_err() {
            return;
        }
        let start = from_offset(self.raw.log_start_offset());
        if self.keys.expired_until.swap(start, Ordering::Relaxed) != start {
            self.update_view();
            self.remove_orphans(u64::MAX);
        }
        let view = self.view();
        let context = Context { log: self, epoch: view.epoch, effort: &Effort::default() };
        for copy in self.uploaded(self.keys.copied_until.load(Ordering::Relaxed)) {
            self.keys.copied_until.store(copy.last + 1, Ordering::Relaxed);
            let index = view.parts.partition_point(|it| it.base < copy.base);
            if let [part, next, ..] = &view.parts[index..]
                && !part.origin.is_remote()
                && (part.base, part.origin.size_bytes()) == (copy.base, Some(copy.size_bytes))
                && !remote_path(self, &copy).exists()
                // Otherwise both files would have the same name.
                && copy.last > copy.base
            {
                // After a failure, the first lookup reads the remote segment.
                part.copy_to(context, next.base, &Origin::Remote(copy.into()));
            }
        }
        self.keys.budget.enforce();
    }

    /// Deletes the index files that belong to no segment below the offset `end`.
    fn remove_orphans(&self, end: u64) {
        // First, so that the segment of each file is listed below.
        let entries: Vec<_> =
            fs::read_dir(self.raw.dir().path()).into_iter().flatten().flatten().collect();
        let local = self.raw.segments().into_iter().map(|it| from_offset(it.0));
        let kept: BTreeSet<_> = local.chain(self.uploaded(0).iter().map(|it| it.last)).collect();
        let offset_of = |name: &str| {
            name.strip_prefix(files::KEY_INDEX)?.strip_prefix('-')?.parse::<u64>().ok()
        };
        for entry in entries {
            let offset = entry.file_name().to_str().and_then(offset_of);
            if offset.is_some_and(|it| it >= end || !kept.contains(&it)) {
                // The next load repeats this.
                drop(fs::remove_file(entry.path()));
            }
        }
    }

    fn uploaded(&self, from: u64) -> Vec<Uploaded> {
        self.disk.tiering().map_or_else(Vec::new, |it| it.uploaded(&self.raw, from))
    }

    /// Returns the memory of an idle log's indexes to the budget.
    pub(crate) fn release_key_indexes(&self) {
        let Some(old) = self.keys.last_view() else { return };
        let release = |it: &Arc<Part>| it.release(self).map_or_else(|| Arc::clone(it), Arc::new);
        let parts = old.parts.iter().map(release).collect();
        match &mut *self.keys.view.write() {
            Some(view) if Arc::ptr_eq(view, &old) => {
                *view = Arc::new(View { parts, summary: Summary::default(), ..*old });
            }
            // The newer view has the old filters, so a later period repeats this.
            _ => self.keys.note_use(),
        }
    }

    /// Deletes the index files of a log at its size cap, so that a read never costs it records.
    /// Returns whether this call did.
    pub(crate) fn evict_key_indexes(&self) -> bool {
        let mut is_evicted = self.keys.is_evicted.lock();
        if std::mem::replace(&mut *is_evicted, true) || !self.keys.is_used.load(Ordering::Relaxed) {
            return false;
        }
        self.raw.serving().segment_list().1.iter().for_each(|it| it.remove_key_index());
        self.usage.freed();
        true
    }

    /// Indexes the newest sealed segments, so that the first lookup after a reopen need not.
    pub(crate) fn finish_indexing(&self) {
        self.index_sealed(CATCH_UP_BYTES);
    }

    /// Returns whether [`continue_indexing`](Self::continue_indexing) may have work.
    pub(crate) fn needs_indexing(&self) -> bool {
        self.keys.is_used.load(Ordering::Relaxed)
            && self.keys.last_view().is_none_or(|view| {
                !self.is_current(&view)
                    || self.keys.budget.is_exceeded()
                    || view.summary.is_due(&view.parts)
                    || view.parts.iter().rev().skip(1).any(|it| it.needs_file())
            })
    }

    /// Indexes some sealed segments, and returns whether more are left.
    pub(crate) fn continue_indexing(&self) -> bool {
        self.keys.last_view().inspect(|it| it.summary.build(self, &it.parts));
        self.keys.budget.enforce();
        self.index_sealed(PASS_BYTES)
    }

    fn index_sealed(&self, mut budget: u64) -> bool {
        if !self.keys.is_used.load(Ordering::Relaxed) || self.history.is_truncating() {
            return false;
        }
        let view = self.view();
        let context = Context { log: self, epoch: view.epoch, effort: &Effort::default() };
        // At the size cap, only the indexes that lookups have begun are sealed.
        let has_files = self.keys.permit_file().is_some();
        for pair in view.parts.windows(2).rev().filter(|it| has_files || it[0].memory_bytes() > 0) {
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
        self.keys.last_view().filter(|it| self.is_current(it)).unwrap_or_else(|| self.update_view())
    }

    #[inline]
    pub(super) fn is_current(&self, view: &View) -> bool {
        view.list_id == self.raw.serving().segment_list_id() && view.epoch == self.history.epoch()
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
        let (epoch, (list_id, segments)) =
            (self.history.epoch() & !1, self.raw.serving().segment_list());
        let old = view.as_ref().map_or(&[][..], |old| match self.history.lowest_since(old.epoch) {
            Some(offset) => {
                &old.parts[..old.parts.partition_point(|it| it.base < offset).saturating_sub(1)]
            }
            None => &old.parts,
        });
        let local = segments
            .iter()
            .map(|it| (from_offset(it.base_offset()), Origin::Local(Arc::downgrade(it))));
        let first = segments.first().map_or(0, |it| from_offset(it.base_offset()));
        let remote = self.uploaded(0).into_iter().take_while(|it| it.base < first);
        let all = remote.map(|it| (it.base, Origin::Remote(it.into()))).chain(local);
        let parts = all.map(|(base, origin)| {
            let index = old.partition_point(|it| it.base < base);
            let kept = old.get(index).filter(|it| it.origin == origin).cloned();
            kept.unwrap_or_else(|| Arc::new(Part::new(self, base, origin)))
        });
        let parts: Vec<_> = parts.collect();
        let untruncated = view.as_ref().filter(|it| it.epoch == self.history.epoch());
        let summary = untruncated.map(|it| it.summary.carry_over(&parts)).unwrap_or_default();
        Arc::clone(view.insert(Arc::new(View { list_id, epoch, parts, summary })))
    }
}
