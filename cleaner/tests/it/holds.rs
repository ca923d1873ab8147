//! Compaction keeps the tombstones and markers that another copy of the log may lack.

use alluvium_cleaner::{
    CleanError, CleanHost, CleanOptions, Cleaner, CleanerConfig, Progress, clean_log,
};
use alluvium_log_manager::metrics::TOMBSTONE_HOLD_SECONDS;
use alluvium_log_manager::{LeaderRequest, Log};
use alluvium_record_format::{LeaderEpoch, Offset, TxnOutcome};
use alluvium_segment::replace::Replacement;
use alluvium_segment::{IoCall, IoVerdict};
use testkit::Values;

use crate::broker::{Broker, append_and_roll, compacted, consume, t, values};
use crate::log_moves::{copy_to, deleted_key, other_dir};
use crate::support::{marker, offsets, transactional};

const DAY_MS: i64 = 86_400_000;

/// A program's own host, which knows of no guard.
struct OwnHost<'a>(&'a Log);

impl CleanHost for OwnHost<'_> {
    fn progress(&mut self, _progress: Progress) -> Result<(), CleanError> {
        Ok(())
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        self.0.cleaning().replace_segments(replacement).unwrap();
        Ok(())
    }
}

type Way = fn(&Broker, &Log);

/// Every way to compact an open log.
const WAYS: [Way; 3] = [
    |broker, _| drop(broker.cleaner.tick()),
    |_, log| drop(clean_log(log).unwrap()),
    |_, log| {
        let view = log.cleaning().view().unwrap();
        let end = view.active().unwrap().base_offset();
        let options = CleanOptions::new(Offset::new(0), end, log.now()).topic(&view.config);
        let mut cleaner = Cleaner::new(CleanerConfig::new());
        cleaner.clean(&view.segments, &options, &mut OwnHost(log)).unwrap();
    },
];

/// Compacts once a day, and returns the offsets below `end` that remain.
fn after_days(broker: &Broker, log: &Log, way: Way, days: usize, end: i64) -> Vec<i64> {
    for _ in 0..days {
        append_and_roll(log, &[("other", Some("y"))]);
        broker.clock.advance_ms(DAY_MS);
        log.remove_expired_producers().unwrap();
        way(broker, log);
    }
    let remaining = offsets(&consume(log, &mut Offset::new(0)));
    remaining.into_iter().filter(|it| *it < end).collect()
}

#[test]
fn held_tombstones_and_markers_stay_and_expire_only_after_the_hold() {
    for way in WAYS {
        let broker = Broker::with(1, compacted().delete_retention_ms(1000));
        let log = broker.dirty(0, 1);
        append_and_roll(&log, &[("seen", None)]);
        append_and_roll(&log, &[("k", None)]);
        let request = LeaderRequest::new(LeaderEpoch::new(0));
        log.append_as_leader(&mut transactional(0, 7, &[("a", Some("1"))]), request).unwrap();
        log.append_as_leader(&mut marker(0, 7, TxnOutcome::Abort), request.coordinator(1)).unwrap();

        log.hold_tombstones(Some(Offset::new(2)));
        assert_eq!(after_days(&broker, &log, way, 5, 5), [2, 4]);
        log.hold_tombstones(None);
        assert_eq!(after_days(&broker, &log, way, 1, 5), [2, 4]);
        assert_eq!(after_days(&broker, &log, way, 1, 5), [0; 0]);
    }
}

#[test]
fn a_hold_also_keeps_a_tombstone_whose_expiry_has_started() {
    for way in WAYS {
        let broker = Broker::with(1, compacted().delete_retention_ms(1000));
        let log = deleted_key(&broker);
        assert_eq!(after_days(&broker, &log, way, 1, 2), [1]);
        log.hold_tombstones(Some(Offset::new(0)));
        assert_eq!(after_days(&broker, &log, way, 3, 2), [1]);
        log.hold_tombstones(None);
        assert_eq!(after_days(&broker, &log, way, 1, 2), [0; 0]);
    }
}

#[test]
fn a_deleted_key_does_not_return_after_a_move() {
    for (way, restarts) in WAYS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut broker = Broker::new(2);
        let to = {
            let (log, to) = (deleted_key(&broker), other_dir(&broker.logs));
            copy_to(&log, &broker.logs.create_future(&t(0), &to).unwrap(), Offset::new(1));
            to
        };
        if restarts {
            broker = broker.restart();
        }
        let log = broker.logs.log(&t(0)).unwrap();
        assert!(after_days(&broker, &log, way, 3, 2).contains(&1));
        copy_to(&log, &broker.logs.create_future(&t(0), &to).unwrap(), log.log_end_offset());
        let moved = broker.logs.promote_future(&t(0)).unwrap();
        assert!(!values(&moved).contains_key(&b"k"[..]));
        assert_eq!(after_days(&broker, &moved, way, 2, 2), [0; 0]);
    }
}

#[test]
fn the_holds_of_a_move_and_of_a_replica_are_independent() {
    let broker = Broker::new(2);
    let log = deleted_key(&broker);
    let held_from = |log: &Log| log.hosting().tombstone_hold().map(|it| it.from.get());
    let start_move = || broker.logs.create_future(&t(0), other_dir(&broker.logs)).unwrap();
    start_move();
    log.hold_tombstones(None);
    assert_eq!(held_from(&log), Some(0));
    log.hold_tombstones(Some(Offset::new(1)));
    broker.logs.delete_future(&t(0)).unwrap();
    assert_eq!(held_from(&log), Some(1));
    copy_to(&log, &start_move(), log.log_end_offset());
    assert_eq!(held_from(&broker.logs.promote_future(&t(0)).unwrap()), Some(1));
}

/// The next startup adopts the future replica, although its move was cancelled or overtaken.
#[test]
fn a_future_replica_on_a_failed_disk_keeps_its_hold() {
    for moves_elsewhere in [false, true] {
        let broker = Broker::new(3);
        let (mut log, to) = (deleted_key(&broker), other_dir(&broker.logs));
        let future = broker.logs.create_future(&t(0), &to).unwrap();
        copy_to(&log, &future, Offset::new(1));
        let failed = to.clone();
        broker.faults.set(move |call| match call {
            IoCall::Sync { path, .. } if path.starts_with(&failed) => {
                IoVerdict::Fail(std::io::Error::other("bad sector"))
            }
            _ => IoVerdict::Proceed,
        });
        future.flush(true).unwrap_err();
        assert!(!broker.logs.delete_future(&t(0)).unwrap());
        if moves_elsewhere {
            let third = broker.logs.create_future(&t(0), other_dir(&broker.logs)).unwrap();
            copy_to(&log, &third, log.log_end_offset());
            log = broker.logs.promote_future(&t(0)).unwrap();
        }
        assert!(after_days(&broker, &log, WAYS[0], 3, 2).contains(&1));

        drop((log, future));
        let broker = broker.restart();
        let log = broker.logs.log(&t(0)).unwrap();
        copy_to(&log, &broker.logs.create_future(&t(0), &to).unwrap(), log.log_end_offset());
        assert!(!values(&broker.logs.promote_future(&t(0)).unwrap()).contains_key(&b"k"[..]));
    }
}

#[test]
fn a_long_hold_shows_in_a_gauge_and_in_one_warning_a_day() {
    let broker = Broker::with(1, compacted().delete_retention_ms(3_600_000));
    let (log, values) = (deleted_key(&broker), Values::default());
    let after = |ms| {
        broker.clock.advance_ms(ms);
        let tick = || assert!(metrics::with_local_recorder(&values, || broker.logs.tick()) > 0);
        let lines = testkit::traced(tick);
        let warnings = lines.iter().filter(|it| it.contains("compaction holds tombstones"));
        (values.of(TOMBSTONE_HOLD_SECONDS), warnings.count())
    };
    log.hold_tombstones(Some(Offset::new(0)));
    let steps = [3_600_000, 600_000, 600_000, DAY_MS].map(after);
    assert_eq!(steps, [(3600, 0), (4200, 1), (4800, 0), (91_200, 1)]);
    log.hold_tombstones(Some(Offset::new(1)));
    assert_eq!(after(600_000), (600, 0), "the replica has advanced");
    log.hold_tombstones(None);
    assert_eq!(after(DAY_MS), (0, 0));
}
