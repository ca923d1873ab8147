//! The cleaner's metrics and tracing spans.

use alluvium_cleaner::metrics::{
    BYTES_READ, CLEANINGS, DEAD_THREADS, FAILURES, MAX_DIRTY_PERCENT, RECOPY_PERCENT,
    RECORDS_DROPPED, ROUNDS, SINCE_LAST_RUN_MS, UNCLEANABLE,
};
use testkit::{Values, traced};

use crate::broker::Broker;
use crate::faults::corrupt;

#[test]
fn counters_are_initialized_to_zero() {
    let values = Values::default();
    metrics::with_local_recorder(&values, alluvium_cleaner::metrics::describe_metrics);
    let shown = values.recorded();
    let names =
        ["cleanings", "dropped_records", "failures", "read_bytes", "rounds", "written_bytes"];
    assert_eq!(shown, names.map(|name| (format!("log_cleaner_{name}_total"), 0)));
}

#[test]
fn metrics_report_successes_and_failures() {
    let values = Values::default();
    metrics::with_local_recorder(&values, || {
        let broker = Broker::new(1);
        broker.dirty(0, 4);
        let bad = broker.dirty(1, 2);
        corrupt(&bad);
        while !broker.cleaner.tick().is_idle() {}
        assert_eq!((values.of(CLEANINGS), values.of(FAILURES)), (1, 1));
        assert_eq!((values.of(RECORDS_DROPPED), values.of(UNCLEANABLE)), (3, 1));
        assert_eq!(values.of(ROUNDS), 3, "the idle round counts");
        assert_eq!(values.of(RECOPY_PERCENT), 25);
        assert!(values.of(BYTES_READ) > 0);
        broker.clock.advance_ms(500);
        broker.dirty(2, 2);
        broker.cleaner.tick();
        assert_eq!(values.of(MAX_DIRTY_PERCENT), 100);
        assert_eq!(values.of(SINCE_LAST_RUN_MS), 0);
        broker.clock.advance_ms(300);
        broker.cleaner.tick();
        assert_eq!(values.of(SINCE_LAST_RUN_MS), 300);
        assert_eq!(values.of(DEAD_THREADS), 0);
    });
}

#[test]
fn a_cleaning_is_a_span_with_its_log_and_range_and_ends_with_its_bytes() {
    let broker = Broker::new(1);
    broker.dirty(0, 3);
    let seen = traced(|| drop(broker.cleaner.tick()));
    let span = "clean partition=t-0 first_dirty=0 first_uncleanable=3 dirty_ratio=1.0";
    assert!(seen.iter().any(|line| line == span), "{seen:?}");
    let is_end = |line: &&String| line.contains("cleaned") && line.contains("next_dirty=3");
    let end = seen.iter().find(is_end).unwrap();
    assert!(end.contains("bytes_read=") && end.contains("bytes_written="), "{end}");
}
