//! Chooses crash points in a trace. Any event can be one, and risky events are weighted higher.

use std::collections::HashSet;
use std::path::Path;

use alluvium_log_manager::hosting::LogState;
use alluvium_recovery::{CheckpointKind, CleanShutdown, ResumePoint};
use fastrand::Rng;

use super::trace::Event;

/// The marks that announce a rare operation.
const RARE: [&str; 4] = ["truncate ", "compact ", "moving ", "delete "];

/// The number of events after a rare operation that get a higher weight.
const NEAR: u64 = 60;

/// The marks that add a guarantee.
const GUARANTEES: [&str; 8] =
    ["flushed ", "acked ", "truncated ", "deleted ", "gone ", "snapshot ", "moved ", "rolled "];

/// The relative weight of a crash after each event.
#[derive(Debug)]
pub(super) struct CrashPoints {
    weights: Vec<u64>,
    total: u64,
}

impl CrashPoints {
    /// Computes the weights for a trace.
    pub(super) fn of(events: &[Event]) -> Self {
        let (mut near, mut factor, mut unsynced) = (0, 1, HashSet::new());
        let next = events.iter().skip(1).map(Some).chain([None]);
        let weights: Vec<u64> = events
            .iter()
            .zip(next)
            .map(|(event, next)| {
                (near, factor) = match rarity(event) {
                    Some(rarity) => (NEAR, rarity),
                    None if near > 0 => (near - 1, factor),
                    None => (0, 1),
                };
                let names = names_in(event);
                unsynced.extend(names);
                if let Event::Sync { path } = event {
                    unsynced.remove(path.as_path());
                }
                let own = match event {
                    Event::Mark(mark)
                        if GUARANTEES.iter().any(|prefix| mark.starts_with(prefix)) =>
                    {
                        3
                    }
                    Event::SetLen { path, .. } if is_log(path) => 40,
                    Event::Sync { path } if path.ends_with(ResumePoint::FILE_NAME) => 40,
                    _ if names.is_some() => 2,
                    _ => 0,
                };
                // The most changes are pending just before an fsync.
                let before_sync = if matches!(next, Some(Event::Sync { .. })) { 3 } else { 0 };
                let before_sync = if next == Some(&Event::SyncAll) { 40 } else { before_sync };
                let names_are_open = if unsynced.is_empty() { 0 } else { 2 };
                (1 + own + before_sync + names_are_open) * factor
            })
            .collect();
        let total = weights.iter().sum();
        Self { weights, total }
    }

    /// Returns how many of `of` samples to take after event `at`.
    pub(super) fn samples(&self, at: usize, of: u64, rng: &mut Rng) -> u64 {
        let share = self.weights.get(at).copied().unwrap_or(0) * of;
        share / self.total + u64::from(rng.u64(..self.total) < share % self.total)
    }
}

/// Returns the weight factor for the events after a rare one.
fn rarity(event: &Event) -> Option<u64> {
    match event {
        Event::Mark(mark) if RARE.iter().any(|rare| mark.starts_with(rare)) => Some(3),
        // Startup trusts these files and skips recovery.
        Event::Rename { to, .. } if to.ends_with(CleanShutdown::FILE_NAME) => Some(9),
        Event::Rename { to, .. } if to.ends_with(CheckpointKind::RecoveryPoint.file_name()) => {
            Some(3)
        }
        Event::Rename { to, .. } if to.ends_with(LogState::FILE_NAME) => Some(3),
        Event::Mkdir { .. } => Some(3),
        _ => None,
    }
}

/// Returns whether `path` is a live segment's `.log` file.
pub(super) fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "log")
}

/// Returns the directory whose entries change. Opens are ignored because the file may exist.
fn names_in(event: &Event) -> Option<&Path> {
    match event {
        Event::Mkdir { path } | Event::Unlink { path } => path.parent(),
        Event::Rename { to, .. } => to.parent(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(text: &str) -> Event {
        Event::Mark(text.to_owned())
    }

    #[test]
    fn points_before_an_fsync_or_after_a_guarantee_weigh_more() {
        let path = Path::new("a/t-0/0.log").to_path_buf();
        let write = Event::Write { path: path.clone(), at: 0, bytes: vec![1] };
        let events = [write.clone(), write, Event::Sync { path }, mark("flushed t-0 1")];
        let weights = CrashPoints::of(&events).weights;
        assert!(weights[1] > weights[0] && weights[3] > weights[0], "{weights:?}");
    }

    #[test]
    fn the_sample_count_is_close_to_the_requested_one() {
        let events: Vec<_> = (0..1000).map(|at| mark(&format!("acked t-{at}"))).collect();
        let (crash_points, mut rng) = (CrashPoints::of(&events), Rng::with_seed(1));
        let sampled: u64 = (0..1000).map(|at| crash_points.samples(at, 2500, &mut rng)).sum();
        assert!((2300..2700).contains(&sampled), "{sampled}");
    }
}
