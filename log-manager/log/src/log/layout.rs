//! Lock that serializes retention, compaction swaps and truncation.

use std::sync::atomic::Ordering;

use super::replace::Swap;
use super::truncate::Truncation;
use super::{Effect, Effects, LogError, Shared};
use crate::sync::MutexGuard;

/// Held while sealed segments change. Appends and rolls only extend the list, so they run
/// concurrently with the renames and syncs of retention and compaction.
///
/// Lock order: layout, flush, writer.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The change that a shortage interrupted. It completes before any other starts.
    interrupted: Option<Change>,
}

/// A change of several steps that cannot be undone once it has started, but can be resumed.
#[derive(Debug)]
pub(super) enum Change {
    Swap(Swap),
    Truncation(Truncation),
}

impl Shared {
    /// Takes the layout lock, and completes any interrupted change.
    pub(super) fn lock_layout(
        &self,
        effects: &mut Effects,
    ) -> Result<MutexGuard<'_, Layout>, LogError> {
        let mut layout = self.layout.lock();
        if layout.interrupted.is_some() {
            self.check_open()?;
        }
        if let Some(change) = layout.interrupted.take() {
            self.run_change(&mut layout, change, effects)?;
            self.is_interrupted.store(false, Ordering::Release);
        }
        Ok(layout)
    }

    /// Runs or resumes `change`. After a shortage, keeps it for the next holder of the lock and
    /// requests a retry. Returns whether any segment changed.
    pub(super) fn run_change(
        &self,
        layout: &mut Layout,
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
            self.is_interrupted.store(true, Ordering::Release);
            effects.push(Effect::Retry);
        }
        result
    }

    /// Waits for any change to sealed segments, and leaves an interrupted one to recovery. A
    /// closed log starts no new one.
    pub(super) fn settle_layout(&self) {
        self.layout.lock().interrupted = None;
    }
}
