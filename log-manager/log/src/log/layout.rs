//! Changes to the sealed segments: retention, compaction swaps and truncation.
//!
//! Retention and compaction keep these orders across a crash:
//!
//! - All producer snapshots are synced before segments are deleted. They become the only record of
//!   those producers, and a crash can leave any segment first.
//! - The start file is synced before segments are deleted, or a crash would look like a lost
//!   segment.
//! - Segments are deleted oldest first, with a directory fsync after each, because one that
//!   reappears alone leaves a gap. They can share an fsync once the log start offset is
//!   checkpointed.
//! - The log is flushed before a swap, so that the records and markers that justify a removal
//!   survive.
//! - The directory is synced between the rename phases of a swap, or a crash could lose both the
//!   old and the new segments.
//! - Leftover `.cleaned` files are deleted before the next swap, which recovery would roll back.
//!
//! An only copy merges only segments that arrived within half of `retention.ms`, because a merge
//! renews their age.

pub(super) mod abort_indexes;
pub(super) mod cleaning_pass;
pub(super) mod compaction_guard;
pub(super) mod erasure;
pub(super) mod hold;
pub(super) mod replace;
mod retention;
mod tiering;
pub(super) mod truncate;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use self::compaction_guard::CompactionGuard;
use self::hold::Holds;
use self::replace::Swap;
use super::{Effect, Effects, LogError, Shared, Truncation};
use crate::sync::{AtomicBool, Mutex, MutexGuard};

/// The locks that serialize changes to the sealed segments.
///
/// Lock order: cleaning, layout, flush, writer.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// Held by a compaction and by a truncation.
    cleaning: Mutex<()>,
    /// The layout lock. Appends and rolls only extend the list, so they do not take it.
    changes: Mutex<Changes>,
    /// Whether `changes` holds an interrupted change.
    is_interrupted: AtomicBool,
    compaction_guard: OnceLock<Weak<dyn CompactionGuard>>,
    holds: Holds,
}

/// State protected by the layout lock.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The change that a shortage interrupted. It completes before any other starts.
    interrupted: Option<Change>,
}

impl Layout {
    /// Takes the layout lock, and leaves any interrupted change as it is.
    pub(super) fn lock(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock()
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, Changes>> {
        self.changes.try_lock()
    }

    pub(super) fn lock_cleaning(&self) -> MutexGuard<'_, ()> {
        self.cleaning.lock()
    }

    pub(super) fn try_lock_cleaning(&self) -> Option<MutexGuard<'_, ()>> {
        self.cleaning.try_lock()
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Acquire)
    }
}

/// A change of several steps that cannot be undone once it has started, but can be resumed.
#[derive(Debug)]
enum Change {
    Swap(Swap),
    Truncation(Truncation),
}

impl Shared {
    /// Takes the layout lock of an open log, and completes any interrupted change.
    pub(super) fn lock_layout(
        &self,
        effects: &mut Effects,
    ) -> Result<MutexGuard<'_, Changes>, LogError> {
        let mut layout = self.layout.lock();
        // A close waits only for the current holder. A later one must not change the final files.
        self.check_open()?;
        if let Some(change) = layout.interrupted.take() {
            self.run_change(&mut layout, change, effects)?;
            self.layout.is_interrupted.store(false, Ordering::Release);
        }
        Ok(layout)
    }

    /// Runs or resumes `change`. After a shortage, keeps it for the next holder of the lock and
    /// requests a retry. Returns whether any segment changed.
    fn run_change(
        &self,
        layout: &mut Changes,
        mut change: Change,
        effects: &mut Effects,
    ) -> Result<bool, LogError> {
        let (result, has_started) = match &mut change {
            Change::Swap(swap) => (self.swap(swap, effects).map(|()| true), true),
            Change::Truncation(truncation) => {
                (self.run_truncation(truncation, effects), truncation.has_started())
            }
        };
        if result.is_err() && has_started {
            layout.interrupted = Some(change);
            self.layout.is_interrupted.store(true, Ordering::Release);
            effects.push(Effect::Retry);
        }
        result
    }

    /// Completes an interrupted compaction swap or truncation, if there is one.
    pub(super) fn finish_interrupted(self: &Arc<Self>) -> Result<(), LogError> {
        if self.layout.is_interrupted() { self.finish_change() } else { Ok(()) }
    }

    /// Waits for the layout lock, and completes any interrupted change.
    pub(super) fn finish_change(self: &Arc<Self>) -> Result<(), LogError> {
        let mut effects = Effects::default();
        let finished = self.lock_layout(&mut effects).map(drop);
        effects.run(self);
        self.notifier.notify();
        finished
    }

    /// Waits for any change to sealed segments, and leaves an interrupted one to recovery. A
    /// closed log starts no new one.
    pub(super) fn settle_layout(&self) {
        self.layout.lock().interrupted = None;
    }
}
