//! Crashes compaction after each system call and checks the recovered log.

use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_cleaner::{CleanOptions, Outcome};
use alluvium_log_manager::NewLog;
use alluvium_record_format::{Offset, Timestamp, TxnOutcome::Abort};
use alluvium_recovery::{Copies, LoadConfig, load};
use alluvium_segment::{Io, IoCall, IoHook, IoVerdict};

use crate::broker::{
    Broker, append, append_and_roll, bases, compacted, t, values, without_cleaner,
};
use crate::support::{Fixture, NOW, aborted, batch, config, marker, options, transactional};

/// Simulates a crash: allows `left` modifying system calls and fails all later ones.
pub(crate) struct Crash {
    pub(crate) left: AtomicUsize,
}

impl IoHook for Crash {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if matches!(call, IoCall::Read { .. } | IoCall::Open { create: false, .. }) {
            return IoVerdict::Proceed;
        }
        let take = |left: usize| left.checked_sub(1);
        match self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take) {
            Ok(_) => IoVerdict::Proceed,
            Err(_) => IoVerdict::Fail(io::Error::other("gone")),
        }
    }
}

/// Writes four sealed segments that form two groups and contain an aborted transaction.
fn fill(fixture: &Fixture) -> CleanOptions {
    fixture.sealed(0, &[batch(0, &[("a", Some("1")), ("b", Some("1"))])]);
    fixture.sealed(2, &[batch(2, &[("c", Some("1"))]), transactional(3, 5, &[("d", Some("no"))])]);
    let third = fixture.sealed(4, &[marker(4, 5, Abort), batch(5, &[("a", Some("2"))])]);
    third.append_aborted(aborted(5, 3, 4, 5)).unwrap();
    fixture.sealed(6, &[batch(6, &[("b", None), ("e", Some("1"))])]);
    fixture.sealed(8, &[]);
    let in_two = third.size_bytes() + fixture.segments()[0].size_bytes() + 200;
    options(0, 8).segment_bytes(in_two).high_watermark(Offset::new(8))
}

/// Writes a segment in which every relative offset overflows, as old Kafka cleaners could.
fn fill_overflowed(fixture: &Fixture) -> CleanOptions {
    fixture.sealed(0, &[]);
    let log = [
        batch(FAR, &[("a", Some("1")), ("b", Some("1"))]),
        batch(FAR + 2, &[("a", Some("2"))]),
        batch(2 * FAR + 5, &[("c", Some("1"))]),
    ];
    let path = fixture.dir.path().join("00000000000000000000.log");
    if !path.exists() || fs::read(&path).unwrap().is_empty() {
        fs::write(path, log.concat()).unwrap();
    }
    fixture.sealed(2 * FAR + 6, &[batch(2 * FAR + 6, &[("b", Some("2"))])]);
    fixture.sealed(2 * FAR + 7, &[]);
    options(0, 2 * FAR + 7).high_watermark(Offset::new(2 * FAR + 7))
}

/// The first offset that does not fit into segment 0.
const FAR: i64 = i32::MAX as i64 + 1;

/// Recovers the log. `is_unclean` puts the recovery point at its start instead of its end.
pub(crate) fn start(log_dir: &Path, io: Io, end: i64, is_unclean: bool) -> Fixture {
    let fixture = Fixture::at(log_dir, io);
    let mut settings =
        LoadConfig::new(Timestamp::new(NOW)).copies(Copies::Replicated).segment(config());
    if !is_unclean {
        settings = settings.recovery_point(Offset::new(end));
    }
    let loaded = load(&fixture.dir, &settings, &mut |_| ControlFlow::Continue(())).unwrap();
    assert_eq!(loaded.log_end_offset, Offset::new(end));
    drop(loaded);
    fixture
}

/// Compacts the log written by `fill`, crashing and recovering after each step. `mixes` lists the
/// allowed boundaries between compacted and original batches.
fn crash_at_every_step(
    fill: fn(&Fixture) -> CleanOptions,
    (end, mixes): (i64, &[i64]),
    is_unclean: bool,
) -> usize {
    let whole = Fixture::new();
    let options = fill(&whole);
    let values = whole.values();
    let before = whole.batches();
    whole.clean(&options).unwrap();
    assert_eq!(whole.values(), values);
    let after = whole.batches();
    assert_ne!(before, after);

    let mut steps = 0;
    loop {
        let log_dir = tempfile::tempdir().unwrap();
        fs::create_dir(log_dir.path().join("t-0")).unwrap();
        fill(&Fixture::at(log_dir.path(), Io::new()));
        let crash = Arc::new(Crash { left: AtomicUsize::new(usize::MAX) });
        let fixture = Fixture::at(log_dir.path(), Io::with_hook(Arc::clone(&crash) as _));
        let open = fixture.segments();
        crash.left.store(steps, Ordering::Relaxed);
        let outcome = fixture.clean(&options);
        drop(open);
        drop(fixture);
        let started = start(log_dir.path(), Io::new(), end, is_unclean);
        assert_eq!(started.values(), values, "after {steps} steps");
        assert_atomic_groups(&started.batches(), &before, &after, mixes, steps);
        if outcome.is_ok() {
            return steps;
        }
        // Another run must reach the same result as an uninterrupted one.
        started.clean(&options).unwrap();
        assert_eq!(started.values(), values, "after {steps} steps and a cleaning");
        assert_eq!(started.batches(), after, "after {steps} steps and a cleaning");
        steps += 1;
    }
}

#[test]
fn after_a_crash_at_any_step_the_log_holds_the_same_values() {
    for is_unclean in [true, false] {
        let steps = crash_at_every_step(fill, (8, &[0, 2, 4, 6, 8]), is_unclean);
        assert!(steps > 40, "only {steps} steps");
    }
}

/// Every relative offset overflows, so the new segments get different base offsets.
#[test]
fn after_a_crash_at_any_step_an_overflowed_segment_is_there_once() {
    for is_unclean in [true, false] {
        let mixes = (2 * FAR + 7, &[0, 2 * FAR + 7][..]);
        let steps = crash_at_every_step(fill_overflowed, mixes, is_unclean);
        assert!(steps > 30, "only {steps} steps");
    }
}

/// Uses an open log, which adds the checkpoint and delayed file deletion.
#[test]
fn after_a_crash_at_any_step_a_broker_finds_the_same_values() {
    let mut steps = 0;
    loop {
        let root = tempfile::tempdir().unwrap();
        let disk = fs::canonicalize(root.path()).unwrap().join("d1");
        let broker = Broker::at(vec![disk.clone()], compacted());
        let log = broker.dirty(0, 3);
        let expected = values(&log);
        drop(log);
        let crash = Crash { left: AtomicUsize::new(steps) };
        broker.faults.set(move |call| crash.before(call));
        let round = broker.cleaner.tick();
        drop(broker);

        let broker = Broker::at(vec![disk], compacted());
        let log = broker.logs.log(&t(0)).unwrap();
        log.update_high_watermark(log.log_end_offset()).unwrap();
        assert_eq!(values(&log), expected, "after {steps} steps");
        assert_eq!(log.log_end_offset(), Offset::new(3), "after {steps} steps");
        while !broker.cleaner.tick().is_idle() {}
        assert_eq!(values(&log), expected, "after {steps} steps and a cleaning");
        assert_eq!(bases(&log), [0, 3], "after {steps} steps and a cleaning");
        assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
        if matches!(round.outcome, Outcome::Cleaned(_)) {
            break;
        }
        steps += 1;
    }
    assert!(steps > 20, "only {steps} steps");
}

/// Truncation must persist the lowered checkpoint even without a cleaner. Otherwise new records
/// would count as clean after a crash.
#[test]
fn truncation_without_a_cleaner_does_not_resurrect_keys() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [fs::canonicalize(root.path()).unwrap().join("d1")];
    let broker = Broker::at(dirs.to_vec(), compacted());
    let log = broker.logs.get_or_create(&t(0), &NewLog::new()).unwrap();
    append_and_roll(&log, &[("deleted", Some("1"))]);
    append(&log, &[("k", Some("1"))]);
    append_and_roll(&log, &[("k", Some("2"))]);
    while !broker.cleaner.tick().is_idle() {}
    assert_eq!(broker.checkpoint(1, &t(0)), Some(3));
    drop((broker, log));

    let logs = without_cleaner(&dirs);
    logs.truncate_to(&t(0), Offset::new(1)).unwrap();
    let log = logs.log(&t(0)).unwrap();
    append(&log, &[("deleted", None)]);
    append_and_roll(&log, &[("k", Some("3"))]);
    append_and_roll(&log, &[("k", Some("4"))]);
    log.flush(true).unwrap();
    assert!(!values(&log).contains_key(&b"deleted"[..]));
    drop((logs, log)); // killed

    let broker = Broker::at(dirs.to_vec(), compacted());
    let log = broker.logs.log(&t(0)).unwrap();
    for value in ["5", "6", "7"] {
        append_and_roll(&log, &[("k", Some(value))]);
        broker.clock.advance_ms(1000);
        while !broker.cleaner.tick().is_idle() {}
    }
    assert_eq!(values(&log).into_iter().collect::<Vec<_>>(), [(b"k".to_vec(), b"7".to_vec())]);
}

/// Asserts that batches are compacted up to one of the boundaries in `mixes` and unchanged after
/// it.
fn assert_atomic_groups(
    found: &[(i64, i64, i32)],
    before: &[(i64, i64, i32)],
    after: &[(i64, i64, i32)],
    mixes: &[i64],
    steps: usize,
) {
    let is_it = |at: &i64| {
        let mut mix: Vec<_> = after.iter().filter(|batch| batch.0 < *at).copied().collect();
        mix.extend(before.iter().filter(|batch| batch.0 >= *at));
        mix == found
    };
    assert!(mixes.iter().any(is_it), "after {steps} steps: {found:?}");
}
