//! A log's periodic work does not depend on its compaction, or on that of other logs.

use std::sync::Arc;

use alluvium_cleaner::{Outcome, clean_log};
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::hosting::PeriodicWork;
use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_log_manager::{LeaderRequest, Log, LogConfig, ReadOptions, SimpleRecord};
use alluvium_record_format::LeaderEpoch;
use alluvium_segment::IoVerdict;
use testkit::within;

use crate::broker::{Broker, append_and_roll, bases, compacted, settings, t};
use crate::faults::corrupt;
use crate::support::{each_batch, idempotent};

/// Returns a broker whose records have all expired.
fn expiring() -> Broker {
    Broker::with(
        1,
        compacted().cleanup_policy(CleanupPolicy::COMPACT_AND_DELETE).retention_ms(Some(1000)),
    )
}

fn tick_manager(broker: &Broker) {
    broker.clock.advance_ms(600_000);
    assert!(broker.logs.tick() > 0);
}

#[test]
fn retention_deletes_the_segments_of_an_uncleanable_log() {
    let broker = expiring();
    let log = broker.dirty(0, 3);
    corrupt(&log);
    let round = broker.cleaner.tick();
    assert!(matches!(round.outcome, Outcome::Failed(_)));
    assert_eq!((round.segments_deleted, bases(&log)), (3, vec![3]));

    append_and_roll(&log, &[("k", Some("v"))]);
    assert_eq!(broker.cleaner.uncleanable().len(), 1);
    tick_manager(&broker);
    assert_eq!(bases(&log), [4]);
}

#[test]
fn a_long_compaction_delays_only_the_retention_of_its_own_log() {
    let broker = expiring();
    let compacted = broker.dirty(0, 3);
    broker.cleaner.reconfigure(settings().max_bytes_per_second(Some(1))).unwrap();
    broker.cleaner.start_threads().unwrap();
    within::<30>(|| broker.gate.in_progress() == [t(0)]);
    let other = broker.dirty(1, 3);
    tick_manager(&broker);
    assert_eq!(bases(&other), [3]);
    broker.cleaner.stop();
    assert_eq!(bases(&compacted), [3]);
}

#[test]
fn clean_log_ends_with_the_retention_that_it_has_delayed() {
    let broker = expiring();
    let log = broker.dirty(0, 3);
    let during = log.clone();
    let (sender, seen) = std::sync::mpsc::channel();
    let mut once = Some(move || {
        during.hosting().run_periodic(PeriodicWork::Retention).unwrap();
        sender.send(bases(&during)).unwrap();
    });
    broker.faults.set(move |_| {
        once.take().into_iter().for_each(|it| it());
        IoVerdict::Proceed
    });
    clean_log(&log).unwrap();
    assert_eq!((seen.recv().unwrap(), bases(&log)), (vec![0, 1, 2, 3], vec![3]));
}

#[test]
fn clean_log_keeps_no_empty_batch_of_an_expired_producer() {
    let (_broker, log) = Broker::with_dirty_log(0);
    for id in 0..5 {
        let mut batch = idempotent(0, id, (0, 0), &[("k", Some("old"))]);
        log.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(0))).unwrap();
    }
    append_and_roll(&log, &[("k", Some("new"))]);
    clean_log(&log).unwrap();
    assert_eq!(batch_count(&log), 1);
}

/// Returns a compacted only copy whose records expire after four seconds.
fn expiring_only_copy() -> (tempfile::TempDir, Arc<ManualClock>, Log) {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(SystemClock.now()));
    let keys = [("cleanup.policy", "compact,delete"), ("retention.ms", "4000")];
    let options = Log::options().config(LogConfig::from_properties(keys).unwrap());
    let log = options.clock(clock.clone()).open(dir.path().join("t-0")).unwrap();
    (dir, clock, log)
}

fn batch_count(log: &Log) -> usize {
    let mut count = 0;
    log.serving().segment_list().1.iter().for_each(|segment| each_batch(segment, |_| count += 1));
    count
}

#[test]
fn merges_do_not_keep_the_old_record_of_an_only_copy_from_expiring() {
    let (_dir, clock, log) = expiring_only_copy();
    for key in ["old"].into_iter().chain(["hot"; 8]) {
        log.append_records(&[SimpleRecord::new().key(key.as_bytes()).value(b"v")]).unwrap();
        log.roll().unwrap();
        clean_log(&log).unwrap();
        clock.advance_ms(1000);
        log.delete_old_segments().unwrap();
    }
    let keys = log.reader(ReadOptions::new()).into_iter().map(|it| it.unwrap().key.unwrap());
    assert_eq!(keys.collect::<Vec<_>>(), [b"hot"]);
}

#[test]
fn a_log_with_an_empty_first_segment_has_a_retention_deadline() {
    let (_dir, clock, log) = expiring_only_copy();
    for _ in 0..2 {
        log.append_records(&[SimpleRecord::new().key(b"k").value(b"v")]).unwrap();
        log.roll().unwrap();
        clock.advance_ms(2000);
    }
    clean_log(&log).unwrap();
    assert_eq!(log.segments()[0].1, 0);
    assert!(log.hosting().retention_deadline().unwrap().is_some());
}
