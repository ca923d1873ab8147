//! Simulates a power loss during the recovery from an earlier one, or from a failed sync.

use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::tasks::ManualClock;
use alluvium_record_format::Timestamp;
use anyhow::{Context, Result};
use fastrand::Rng;
use fs_err as fs;
use xtask::workspace;

use super::disk::State;
use super::failed_sync::Restart;
use super::history::History;
use super::logs::Logs;
use super::marks::Marks;
use super::trace::Event;
use super::workload::{NOW, TOPICS};
use super::{Schedule, tmpfs, traced};

/// The number of crash points sampled per recovery.
const CUTS: u64 = 24;

/// A failing state and its error.
pub(super) type FailedState = (State, anyhow::Error);

/// Traces the recovery of a restart in a child process and checks crash states of that trace.
/// Returns the number of states and the first failure.
pub(super) fn explore(
    Restart { cached, mut disk, cause }: Restart,
    history: &History,
    rng: &mut Rng,
    schedule: Schedule,
    check_state: impl Fn(&State, &History) -> Result<()>,
) -> Result<(u64, Option<FailedState>)> {
    let events = recorded(&cached, schedule)?;
    let mut states = 0;
    // Each sample has its own crash point.
    let mut crash_points: Vec<usize> = (0..CUTS).map(|_| rng.usize(..=events.len())).collect();
    crash_points.sort_unstable();
    crash_points.push(events.len());
    let mut done = 0;
    for point in crash_points {
        for event in &events[done..point] {
            disk.apply(event).with_context(|| format!("during recovery: {event:.200?}"))?;
        }
        done = point;
        let left = disk.after_power_cut(rng);
        states += 1;
        if let Err(error) = check_state(&left, history) {
            let error =
                error.context(format!("power loss after {point} events of recovery from {cause}"));
            return Ok((states, Some((left, error))));
        }
    }
    Ok((states, None))
}

fn recorded(state: &State, schedule: Schedule) -> Result<Vec<Event>> {
    let dir = tmpfs().join(format!("alluvium-recovery-{}", std::process::id()));
    workspace::empty_dir(&dir)?;
    let root = dir.join("disk");
    fs::create_dir_all(&root)?;
    state.write(&root)?;
    let program = std::env::current_exe().context("cannot find this program")?;
    traced(&dir, &program, &["--recover"], None, schedule)
}

/// Runs the traced child: recovers the logs, flushes them and stores their offsets and points.
pub(super) fn recover(root: &Path) -> Result<()> {
    let clock = Arc::new(ManualClock::new(Timestamp::new(NOW + 60_000)));
    let logs = Logs::start(root, &clock)?;
    let mut marks = Marks::new(root)?;
    marks.report_indexes()?;
    logs.tasks.run_due();
    for name in TOPICS {
        if let Some(log) = logs.get(name) {
            log.flush(true)?;
            log.hosting().advance_resume_point()?;
        }
    }
    logs.checkpoint()?;
    marks.report_indexes()
}
