//! `max.compaction.lag.ms` holds without further appends, and whatever the timestamps are.

use alluvium_log_manager::{LeaderRequest, Log};
use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord};

use crate::broker::{Broker, bases, compacted, consume, t};
use crate::support::{NOW, offsets};

const LAG_MS: u32 = 500;

/// Returns a log whose active segment has a value and its tombstone.
fn deleted_at(time: i64, lag_ms: u64) -> (Broker, Log) {
    let config = compacted().min_cleanable_dirty_ratio(1.0).max_compaction_lag_ms(lag_ms);
    let broker = Broker::with(1, config.message_timestamp_after_max_ms(i64::MAX.unsigned_abs()));
    let log = broker.dirty(0, 0);
    let tombstone = SimpleRecord::new().key(b"k").timestamp(time.into());
    let mut batch = BatchBuilder::new(BatchSettings::new(0.into()));
    batch.append(&tombstone.value(b"v")).unwrap();
    batch.append(&tombstone).unwrap();
    log.append_as_leader(batch.finish_mut().unwrap(), LeaderRequest::new(0.into())).unwrap();
    log.advance_high_watermark().unwrap();
    (broker, log)
}

#[test]
fn a_deleted_value_leaves_in_the_first_pass_after_the_lag() {
    for time in [NOW, 1, 0, -1, NOW + (1 << 35)] {
        let (broker, log) = deleted_at(time, LAG_MS.into());
        assert_eq!(broker.cleaner.deadline(&t(0)), Some((NOW + i64::from(LAG_MS)).into()));
        for (wait_ms, is_idle) in [(LAG_MS, true), (1, false), (10 * LAG_MS, true)] {
            broker.clock.advance_ms(wait_ms.into());
            assert_eq!(broker.cleaner.tick().is_idle(), is_idle, "{time}, {wait_ms}");
        }
        assert_eq!(offsets(&consume(&log, &mut 0.into())), [1]);
        assert_eq!((bases(&log), broker.cleaner.deadline(&t(0))), (vec![0, 2], None));
    }
}

#[test]
fn a_clock_that_goes_back_does_not_postpone_the_compaction() {
    let (broker, log) = deleted_at(NOW, LAG_MS.into());
    broker.clock.set((NOW / 2).into());
    assert!(!broker.cleaner.tick().is_idle());
    assert_eq!(offsets(&consume(&log, &mut 0.into())), [1]);
}

#[test]
fn a_log_without_the_setting_is_not_rolled() {
    let (broker, log) = deleted_at(0, i64::MAX.unsigned_abs());
    broker.clock.advance_ms(1 << 40);
    assert!(broker.cleaner.tick().is_idle());
    assert_eq!(bases(&log), [0]);
}

#[test]
fn a_minimum_lag_protects_a_future_timestamp_only_for_that_lag() {
    let (broker, log) = deleted_at(NOW + (1 << 35), LAG_MS.into());
    log.alter_config([("min.compaction.lag.ms", Some("10"))]).unwrap();
    for (wait_ms, is_idle) in [(LAG_MS + 1, true), (9, true), (1, false)] {
        broker.clock.advance_ms(wait_ms.into());
        assert_eq!(broker.cleaner.tick().is_idle(), is_idle, "{wait_ms}");
    }
}

#[test]
fn a_restart_does_not_renew_the_lag_while_the_clock_is_behind_the_files() {
    let (broker, log) = deleted_at(NOW + (1 << 35), LAG_MS.into());
    log.alter_config([("max.compaction.lag.ms", Some("400"))]).unwrap();
    drop(log);
    assert!(!broker.restart().cleaner.tick().is_idle());
}

#[test]
fn a_full_disk_postpones_a_roll_or_a_checkpoint_and_stays_online() {
    let test = "idle_logs::a_full_disk_postpones_a_roll_or_a_checkpoint_and_stays_online";
    if testkit::child::delegate_on("tmpfs", "size=4m", test) {
        return;
    }
    // The second log is sealed and has one record, so its compaction changes nothing.
    let sealed = Broker::with_dirty_log(1);
    for ((broker, log), end) in [(deleted_at(NOW, LAG_MS.into()), 2), (sealed, 1)] {
        log.flush(true).unwrap();
        let mut filler = tempfile::tempfile().unwrap();
        std::io::copy(&mut std::io::repeat(0), &mut filler).unwrap_err();
        broker.clock.advance_ms((2 * LAG_MS).into());
        drop(broker.cleaner.tick());
        assert_eq!(i64::try_from(consume(&log, &mut 0.into()).len()), Ok(end));

        drop(filler);
        broker.clock.advance_ms(3_600_000);
        assert!(!broker.cleaner.tick().is_idle());
        assert_eq!(broker.checkpoint(1, &t(0)), Some(end));
    }
}
