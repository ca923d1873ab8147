//! Recovery of logs whose producer snapshots exceed the loader's 1 MiB buffer.

use std::ops::ControlFlow;

use alluvium_recovery::{Progress, load};

use crate::batches::TestBatch;
use crate::directory::Disk;
use crate::logs::{snapshots, unclean};

/// A snapshot of this many producers takes 138 kB, so the buffer holds seven.
const PRODUCERS: i64 = 3_000;

/// Writes a segment with every producer, then 24 single-record segments `step` offsets apart.
/// Returns the base offsets of those 24.
fn log(step: usize) -> (Disk, Vec<i64>) {
    let disk = Disk::new();
    let batch = |offset| TestBatch::new(offset, 1).producer(offset, 0, 0).bytes();
    disk.segment(0, &(0..PRODUCERS).flat_map(batch).collect::<Vec<_>>());
    let bases: Vec<_> = (PRODUCERS..).step_by(step).take(24).collect();
    for base in &bases {
        disk.segment(*base, &batch(*base));
    }
    (disk, bases)
}

#[test]
fn pending_snapshots_do_not_grow_with_the_segment_count() {
    let (disk, bases) = log(1);
    let mut pending = Vec::new();
    load(disk.dir(), &unclean(), &mut |progress| {
        if matches!(progress, Progress::Scanned { .. }) {
            let exists = |base: &&i64| disk.path().join(format!("{base:020}.snapshot")).exists();
            pending.push(pending.len() + 1 - bases.iter().filter(exists).count());
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!((pending.len(), pending.iter().max()), (25, Some(&7)));
}

#[test]
fn every_segment_gets_a_snapshot_and_a_second_load_changes_nothing() {
    for step in [1, 3] {
        let (disk, mut expected) = log(step);
        let loaded = disk.load(&unclean());
        expected.push(loaded.log_end_offset.get());
        assert_eq!(snapshots(&loaded), expected);
        assert_eq!(loaded.producers.producers().len(), 3_024);
        assert_eq!(disk.load(&unclean()).report.steps, []);
    }
}

#[test]
fn a_load_interrupted_after_early_commits_resumes_to_the_same_files() {
    let [(whole, _), (interrupted, _)] = [log(3), log(3)];
    load(interrupted.dir(), &unclean(), &mut |progress| match progress {
        Progress::Scanned { remaining: 8, .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    })
    .unwrap_err();
    whole.load(&unclean());
    interrupted.load(&unclean());
    assert!(whole.files() == interrupted.files());
}
