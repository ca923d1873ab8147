//! A segment whose output would be the same stays in place.

use std::os::unix::fs::MetadataExt;

use alluvium_cleaner::{CleanError, clean_log};
use alluvium_log_manager::{Copies, Log, LogError};
use alluvium_record_format::TxnOutcome;
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::{FileKind, Io};

use crate::broker::{append_and_roll, compacted};
use crate::support::{Fixture, batch, marker, offsets, options, transactional};

/// Compacts without merging, and returns whether each sealed segment has kept its file.
fn kept(fixture: &Fixture, end: i64) -> Vec<bool> {
    let paths: Vec<_> = fixture.segments().iter().map(|it| it.path(FileKind::Log)).collect();
    let files: Vec<_> = paths.iter().map(|it| std::fs::File::open(it).unwrap()).collect();
    let options = options(0, end).segment_bytes(1);
    let predicted = fixture.clean(&options.clone().dry_run(true)).unwrap();
    let report = fixture.clean(&options).unwrap();
    assert_eq!(report, predicted);
    assert_eq!(report.next_dirty_offset.get(), end);
    for (group, file) in report.groups.iter().zip(files) {
        assert_eq!(group.is_unchanged, file.metadata().unwrap().nlink() == 1);
    }
    report.groups.iter().map(|it| it.is_unchanged).collect()
}

#[test]
fn only_a_removed_record_or_a_new_delete_horizon_replaces_a_segment() {
    let (fixture, value) = (Fixture::new(), Some("1"));
    fixture.sealed(0, &[batch(0, &[("a", value)])]);
    fixture.sealed(1, &[batch(1, &[("b", value)]), batch(2, &[("c", value)])]);
    fixture.sealed(3, &[batch(3, &[("c", value)])]);
    fixture.sealed(4, &[batch(4, &[("d", None)])]);
    fixture.sealed(5, &[]);
    assert_eq!(kept(&fixture, 5), [true, false, true, false]);
    assert_eq!(kept(&fixture, 5), [true; 4]);
    assert_eq!(offsets(&fixture.records()), [0, 1, 3, 4]);
}

#[test]
fn a_transaction_in_an_unchanged_segment_keeps_its_marker() {
    let (fixture, value) = (Fixture::new(), Some("1"));
    fixture.sealed(0, &[transactional(0, 7, &[("a", value)])]);
    let commit = marker(1, 7, TxnOutcome::Commit);
    fixture.sealed(1, &[commit.clone(), batch(2, &[("b", value)])]);
    fixture.sealed(3, &[batch(3, &[("b", value)])]);
    fixture.sealed(4, &[]);
    assert_eq!(kept(&fixture, 4), [true, false, true]);
    assert_eq!(fixture.files()["00000000000000000001.log"], commit);
}

#[test]
fn a_run_without_a_swap_lists_its_segments_and_refuses_a_loss() {
    for compacts_first in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let (dir, value) = (root.path().join("t-0"), "v".repeat(600_000));
        let config = compacted().segment_bytes(1 << 20).build().unwrap();
        let open = || Log::options().config(config.clone()).copies(Copies::Sole).open(&dir);
        let log = open().unwrap();
        log.hosting().track_start();
        for key in ["a", "b", "c"] {
            append_and_roll(&log, &[(key, Some(&value))]);
        }
        if compacts_first {
            assert!(clean_log(&log).unwrap().groups.iter().all(|it| it.is_unchanged));
            let manifest = Ledger::read(&Io::new(), &dir).unwrap().manifest;
            assert_eq!((manifest.cleaned_below.get(), manifest.end_offset()), (3, Some(3.into())));
        }
        log.close().unwrap();
        drop(log);
        std::fs::remove_file(dir.join("00000000000000000001.log")).unwrap();
        let error = clean_log(&open().unwrap()).unwrap_err();
        assert!(matches!(error, CleanError::Log { source: LogError::Missing { .. }, .. }));
    }
}
