//! Reads in offset gaps, inside batches and at the bounds of the log.

use alluvium_log::{Isolation, LogError};
use alluvium_record_format::{Offset, TxnOutcome};
use testkit::at_offset;

use crate::batches::{NOW, batch, l3, marker, transactional};
use crate::disk::{Disk, append, append_marker, bytes_of, follow, read, read_as};

/// Compaction leaves such gaps.
#[test]
fn a_read_in_a_gap_begins_with_the_next_batch() {
    let (_disk, log) = Disk::with_log();
    let [first, _, third] = l3();
    follow(&log, &first);
    log.roll().unwrap();
    follow(&log, &third);
    assert_eq!(read(&log, 0).unwrap(), [(0, 2)]);
    for start in [3, 4, 8] {
        assert_eq!(read(&log, start).unwrap(), [(6, 8)], "{start}");
    }
    assert_eq!(read(&log, 9).unwrap(), []);
    assert!(matches!(read(&log, 10), Err(LogError::OffsetOutOfRange { .. })));
}

/// The log start offset is inside a batch.
#[test]
fn a_read_below_the_log_start_is_out_of_range_and_one_at_it_begins_with_its_batch() {
    let (_disk, log) = Disk::with_three_batches();
    log.update_high_watermark(Offset::new(9)).unwrap();
    assert!(log.increment_log_start_offset(Offset::new(4)).unwrap());
    assert!(matches!(read(&log, 3), Err(LogError::OffsetOutOfRange { .. })));
    assert_eq!(read(&log, 4).unwrap(), [(3, 5), (6, 8)]);
    let fetched = log.read(Offset::new(4), 1, Isolation::LogEnd, true).unwrap();
    assert_eq!(fetched.position.place.unwrap().position.get(), 118);
}

/// An empty segment in the middle is not the end of the log.
#[test]
fn a_read_continues_past_an_empty_segment() {
    let (disk, log) = Disk::with_log();
    let [first, _, third] = l3();
    follow(&log, &first);
    log.roll().unwrap();
    let log = disk.reopen_with(log, &[("00000000000000000006.log", &third)]);
    assert_eq!(log.segments().len(), 3);
    assert_eq!(read_as(&log, 3, Isolation::LogEnd.skip_missing()).unwrap(), [(6, 8)]);
    assert!(matches!(read(&log, 3), Err(LogError::Missing { .. })));
}

#[test]
fn a_batch_across_the_high_watermark_is_not_seen() {
    let (_disk, log) = Disk::with_three_batches();
    log.update_high_watermark(Offset::new(4)).unwrap();
    assert_eq!(read_as(&log, 0, Isolation::HighWatermark).unwrap(), [(0, 2)]);
    assert_eq!(read_as(&log, 4, Isolation::HighWatermark).unwrap(), []);
    assert_eq!(read_as(&log, 0, Isolation::LogEnd).unwrap(), [(0, 2), (3, 5), (6, 8)]);
}

#[test]
fn a_committed_reader_waits_for_the_end_of_transactions_and_hears_of_aborted_ones() {
    let (_disk, log) = Disk::with_log();
    append(&log, &transactional(7, 0));
    append(&log, &batch(&[(None, NOW.get())]));
    let end = || log.update_high_watermark(log.log_end_offset()).unwrap();
    end();
    assert_eq!(log.last_stable_offset(), Offset::new(0));
    assert_eq!(read_as(&log, 0, Isolation::TxnCommitted).unwrap(), []);
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(0));
    end();
    assert_eq!(log.last_stable_offset(), Offset::new(3));
    let fetched = log.read(Offset::new(0), 1000, Isolation::TxnCommitted, true).unwrap();
    let aborted = fetched.aborted.unwrap();
    assert_eq!(aborted.len(), 1);
    assert_eq!((aborted[0].producer_id.get(), aborted[0].first_offset.get()), (7, 0));
}

/// A fetch response may still be in flight when retention deletes its segment.
#[test]
fn a_reader_keeps_the_bytes_of_a_segment_that_is_deleted() {
    let disk = Disk::with(|config| config.file_delete_delay_ms(0));
    let log = disk.open_clean();
    follow(&log, &l3().concat());
    log.roll().unwrap();
    log.update_high_watermark(Offset::new(9)).unwrap();
    let held = log.read(Offset::new(0), 1000, Isolation::LogEnd, true).unwrap().slice.unwrap();
    log.increment_log_start_offset(Offset::new(9)).unwrap();
    assert_eq!(log.delete_old_segments().unwrap(), 1);
    disk.tasks.run_due();
    assert!(!disk.names().iter().any(|name| name.starts_with("00000000000000000000")));
    assert_eq!(bytes_of(&held), l3().concat());
}

#[test]
fn a_limit_splits_a_batch_unless_one_message_is_required() {
    let (_disk, log) = Disk::with_log();
    follow(&log, &at_offset(l3().concat(), 0));
    let cut = log.read(Offset::new(0), 20, Isolation::LogEnd, false).unwrap();
    assert_eq!((cut.len(), cut.first_entry_incomplete), (20, true));
    let whole = log.read(Offset::new(0), 20, Isolation::LogEnd, true).unwrap();
    assert_eq!((whole.len(), whole.first_entry_incomplete), (118, false));
}

/// There is no batch at offset 0. Kafka's `UnifiedLog.fetchHighWatermarkMetadata` also resolves the
/// watermark to the next batch.
#[test]
fn the_high_watermark_skips_a_leading_gap() {
    let (_disk, log) = Disk::with_log();
    follow(&log, &at_offset(l3()[0].clone(), 304));
    assert_eq!(log.high_watermark(), Offset::new(0));
    assert_eq!(read_as(&log, 0, Isolation::HighWatermark).unwrap(), []);
    assert_eq!(log.high_watermark(), Offset::new(304));
}

#[test]
fn a_high_watermark_is_raised_from_its_containing_batch() {
    let (_disk, log) = Disk::with_three_batches();
    log.update_high_watermark(Offset::new(5)).unwrap();
    assert_eq!(log.increment_high_watermark(Offset::new(4)).unwrap(), Some(Offset::new(3)));
    assert_eq!(log.high_watermark(), Offset::new(4));
    assert_eq!(log.increment_high_watermark(Offset::new(3)).unwrap(), None);
}

/// If an open transaction's records are deleted, its position becomes that of the first remaining
/// batch. There is no such batch while the log start offset equals the log end offset.
#[test]
fn a_gap_at_the_log_start_holds_no_committed_reader_back() {
    let (_disk, log) = Disk::with_log();
    append(&log, &transactional(9, 0));
    let end = log.log_end_offset();
    log.update_high_watermark(end).unwrap();
    assert!(log.increment_log_start_offset(end).unwrap());
    assert_eq!(log.last_stable_offset(), end);
    follow(&log, &at_offset(l3()[0].clone(), 100));
    log.update_high_watermark(Offset::new(50)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(50));
    log.update_high_watermark(Offset::new(103)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::new(100));
}

#[test]
fn concurrent_writers_never_move_the_high_watermark_backwards() {
    let (_disk, log) = Disk::with_log();
    let write = || {
        for _ in 0..200 {
            let last = append(&log, &batch(&[(None, NOW.get())])).last_offset.unwrap();
            let advanced = log.advance_high_watermark().unwrap();
            assert!(last < advanced && advanced <= log.high_watermark());
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(write);
        }
    });
    assert_eq!(log.high_watermark(), Offset::new(800));
}
