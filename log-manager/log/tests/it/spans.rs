//! Tracing spans and events.

use alluvium_record_format::Offset;
use alluvium_segment::IoCall;
use testkit::traced;

use crate::batches::{NOW, batch, l3, sequenced};
use crate::disk::{Disk, append, follow};

fn has(seen: &[String], parts: &[&str]) -> bool {
    seen.iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

#[test]
fn roll_flush_retention_and_deletion_are_spans_with_log_offsets_and_bytes() {
    let disk = Disk::with(|config| config.retention_bytes(Some(0)));
    let log = disk.open_clean();
    let lines = traced(|| {
        follow(&log, &l3()[0]);
        log.roll().unwrap();
        follow(&log, &l3()[1]);
        disk.tasks.run_due();
        log.commit_through(Offset::new(5)).unwrap();
        log.update_high_watermark(Offset::new(6)).unwrap();
        log.delete_old_segments().unwrap();
        disk.clock.advance_ms(1000);
        disk.tasks.run_due();
        log.truncate_to(Offset::new(6)).unwrap();
        log.truncate_fully_and_start_at(Offset::new(9), None).unwrap();
    });
    let expected: [&[&str]; 6] = [
        &["roll ", "log=orders-0", "base=3"],
        &["flush ", "log=orders-0", "from=0", "to=3", "segments=1", "bytes=118"],
        &["commit ", "log=orders-0", "from=3", "to=6"],
        &["retention ", "log=orders-0", "segments=2", "bytes=236"],
        &["delete_files ", "log=orders-0", "segments=2", "bytes=236"],
        &["truncate ", "log=orders-0", "to=9"],
    ];
    for parts in expected {
        assert!(has(&lines, parts), "{parts:?} is missing in {lines:#?}");
    }
}

#[test]
fn recovery_is_a_span_and_keeps_the_phrases_that_operators_look_for() {
    let disk = Disk::new();
    let [first, second, _] = l3();
    disk.put(&[("00000000000000000000.log", &[&first[..], &second[..50]].concat())]);
    let lines = traced(|| drop(disk.open_unclean()));
    let expected: [&[&str]; 4] = [
        &["load_log ", "orders-0", "clean=false", "end=3", "cut_bytes=50"],
        &["recover_segment ", "base_offset=0", "kept_bytes=118"],
        &["Recovering unflushed segment"],
        &["Truncating segment"],
    ];
    for parts in expected {
        assert!(has(&lines, parts), "{parts:?} is missing in {lines:#?}");
    }
}

#[test]
fn the_failure_of_a_directory_is_a_span_once() {
    let (disk, log) = Disk::with_log();
    follow(&log, &l3()[0]);
    disk.faults.fail_once(std::io::ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
    let lines = traced(|| {
        log.flush(false).unwrap_err();
        log.flush(false).unwrap_err();
    });
    let failures = lines.iter().filter(|line| line.starts_with("dir_failure "));
    assert_eq!(failures.count(), 1, "{lines:#?}");
    assert!(has(&lines, &["taking log directory offline"]), "{lines:#?}");
}

/// One warning is logged regardless of how many segments are blocked.
#[test]
fn a_record_from_the_future_is_warned_of_once_in_a_pass() {
    const FAR: i64 = 75 * 365 * 86_400_000;
    let disk = Disk::with(|config| {
        config.retention_ms(Some(1000)).message_timestamp_after_max_ms(FAR.unsigned_abs())
    });
    let log = disk.open_clean();
    for time in [NOW.get() + FAR, NOW.get() + FAR, NOW.get() - 1001] {
        append(&log, &batch(&[(None, time)]));
        log.roll().unwrap();
    }
    log.update_high_watermark(Offset::new(3)).unwrap();
    let lines = traced(|| assert_eq!(log.delete_old_segments().unwrap(), 0));
    let warnings = lines.iter().filter(|line| line.contains("a future timestamp"));
    assert_eq!(warnings.count(), 1, "{lines:#?}");
}

/// Expiry follows Kafka's rule, so operators need a message when it removes producers.
#[test]
fn expiring_producers_at_startup_is_logged_once() {
    let (disk, log) = Disk::with_log();
    for producer in [7, 8, 9] {
        append(&log, &sequenced(producer, 0, &[1000]));
    }
    let closed = log.close().unwrap();
    drop(log);
    let lines = traced(|| drop(disk.options().state(closed.into()).open(disk.dir()).unwrap()));
    let told = lines.iter().filter(|line| line.contains("expired producers"));
    assert_eq!(told.collect::<Vec<_>>().len(), 1, "{lines:#?}");
    assert!(has(&lines, &["expired producers", "expired=3"]), "{lines:#?}");
}
