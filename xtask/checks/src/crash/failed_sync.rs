//! Simulates a failed sync, which leaves pages clean but unwritten, and the end of the process.

use std::path::Path;

use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::disk::{DataChange, Disk, Node, State, put};

/// What a restarted process finds.
pub(super) struct Restart {
    /// What it reads.
    pub(super) cached: State,
    /// What its syncs make durable, unless it writes the bytes again.
    pub(super) disk: Disk,
    pub(super) cause: &'static str,
}

impl Restart {
    pub(super) fn after_power_cut(state: &State) -> Self {
        Self { cached: state.clone(), disk: Disk::holding(state), cause: "a power loss" }
    }

    /// Drops all or the last of the unsynced writes of each file. Names and lengths stay pending,
    /// because a file system that cannot write those shuts down.
    pub(super) fn after_failed_sync(disk: &Disk, rng: &mut Rng) -> Self {
        let (mut cached, mut disk) = (State::default(), disk.clone());
        collect(&disk, 0, Path::new(""), &mut cached);
        let loses_all = rng.one_in(2);
        for node in &mut disk.nodes {
            let Node::File { now, durable, pending } = node else { continue };
            let written =
                if loses_all || pending.is_empty() { 0 } else { rng.usize(..=pending.len()) };
            now.clone_from(durable);
            for (index, change) in pending.iter_mut().enumerate() {
                if index >= written {
                    *change = DataChange::SetLen(match change {
                        DataChange::Write(at, bytes) => now.len().max(*at + bytes.len()),
                        DataChange::SetLen(len) => *len,
                        DataChange::Mapped(_) => now.len(),
                    });
                }
                put(now, change);
            }
        }
        Self { cached, disk, cause: "a failed sync" }
    }
}

fn collect(disk: &Disk, node: usize, path: &Path, state: &mut State) {
    match &disk.nodes[node] {
        Node::File { now, .. } => drop(state.files.insert(path.into(), now.clone())),
        Node::Dir { now, .. } => {
            state.dirs.insert(path.into());
            for (name, child) in now {
                collect(disk, *child, &path.join(name), state);
            }
        }
    }
}

#[test]
fn a_later_sync_keeps_the_bytes_only_if_they_are_written_again() {
    use super::trace::Event;

    let (path, mut rng) = (Path::new("log"), Rng::with_seed(1));
    let mut disk =
        Disk::holding(&State { files: [(path.into(), vec![1])].into(), ..State::default() });
    let write = Event::Write { path: path.into(), at: 1, bytes: vec![2] };
    disk.apply(&write).unwrap();
    let mut outcomes = |events: &[Event]| {
        let outcome = |_| {
            let mut restart = Restart::after_failed_sync(&disk, &mut rng);
            assert_eq!(restart.cached.files[path], [1, 2]);
            events.iter().try_for_each(|event| restart.disk.apply(event)).unwrap();
            restart.disk.after_power_cut(&mut rng).files[path].clone()
        };
        (0..40).map(outcome).collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(outcomes(&[Event::SyncAll]), [vec![1, 0], vec![1, 2]].into());
    assert_eq!(outcomes(&[write, Event::SyncAll]), [vec![1, 2]].into());
}
