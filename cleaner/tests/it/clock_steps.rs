//! Neither a step of the clock nor an old timestamp shortens a compaction time of an only copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use alluvium_cleaner::clean_log;
use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_log_manager::{Log, LogConfig, ReadOptions, SimpleRecord, Timestamp};

const DAY_MS: i64 = 86_400_000;

#[derive(Debug)]
struct SteppingClock {
    steady: ManualClock,
    step_ms: AtomicI64,
}

impl Clock for SteppingClock {
    fn now(&self) -> Timestamp {
        (self.monotonic_ms() + self.step_ms.load(Ordering::SeqCst)).into()
    }

    fn monotonic_ms(&self) -> i64 {
        self.steady.now().get()
    }
}

/// Returns the record counts after a pass, after a step and a pass, and after two more days.
fn counts(key: &str, records: &[SimpleRecord<'_>]) -> [usize; 3] {
    let dir = tempfile::tempdir().unwrap();
    let steady = ManualClock::new(SystemClock.now());
    let clock = Arc::new(SteppingClock { steady, step_ms: 0.into() });
    let config = LogConfig::from_properties([("cleanup.policy", "compact"), (key, "86400000")]);
    let options = Log::options().config(config.unwrap()).clock(clock.clone());
    let log = options.open(dir.path().join("t-0")).unwrap();
    log.append_records(records).unwrap();
    log.roll().unwrap();
    [(0, 0), (365, 0), (0, 2)].map(|(stepped_days, passed_days)| {
        clock.step_ms.fetch_add(stepped_days * DAY_MS, Ordering::SeqCst);
        clock.steady.advance_ms(passed_days * DAY_MS);
        clean_log(&log).unwrap();
        log.reader(ReadOptions::new()).into_iter().map(Result::unwrap).count()
    })
}

#[test]
fn a_tombstone_stays_for_its_retention() {
    assert_eq!(counts("delete.retention.ms", &[SimpleRecord::new().key(b"k")]), [1, 1, 0]);
}

#[test]
fn the_minimum_lag_counts_from_the_arrival() {
    let row = SimpleRecord::new().key(b"k").value(b"v");
    for row in [row, row.timestamp(Timestamp::new(5))] {
        assert_eq!(counts("min.compaction.lag.ms", &[row; 3]), [3, 3, 1]);
    }
}
