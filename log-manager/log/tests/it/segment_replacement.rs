//! Segment replacement in an open log.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use alluvium_log::{Isolation, Log, LogError};
use alluvium_record_format::{Offset, TxnOutcome};
use alluvium_segment::replace::Replacement;
use alluvium_segment::{ActiveSegment, Birth, IoCall, IoVerdict, Segment, SegmentConfig, Suffix};
use testkit::at_offset;

use crate::batches::{NOW, batch, l3, marker, sequenced, transactional};
use crate::disk::{
    Disk, append, append_marker, append_records, bases, bytes_of, follow_three_segments, position,
    read,
};

/// A log with segments 0, 3 and 6, and an empty active one at 9; watermark at the end.
pub(crate) fn three_sealed(disk: &Disk) -> Log {
    let log = disk.open_clean();
    follow_three_segments(&log);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    disk.tasks.run_due();
    log
}

/// Like [`three_sealed`], on a new disk with the default config.
pub(crate) fn with_three_sealed() -> (Disk, Log) {
    let disk = Disk::new();
    let log = three_sealed(&disk);
    (disk, log)
}

/// A finished segment with the suffix `.cleaned` and one record at each of these offsets.
fn cleaned(log: &Log, base: i64, offsets: &[i64]) -> Arc<Segment> {
    let batches = offsets.iter().map(|it| at_offset(batch(&[(None, NOW.get())]), *it));
    cleaned_with(log, base, batches)
}

fn cleaned_with(log: &Log, base: i64, batches: impl IntoIterator<Item = Vec<u8>>) -> Arc<Segment> {
    let mut active = ActiveSegment::create_suffixed(
        log.dir(),
        Offset::new(base),
        Suffix::Cleaned,
        SegmentConfig::new(),
        Birth::at(NOW),
    )
    .unwrap();
    for batch in batches {
        active.append(&batch).unwrap();
    }
    let segment = active.seal().unwrap();
    segment.flush().unwrap();
    segment
}

/// Builds a replacement of segments 0 and 3 by one segment with offsets 2 and 4.
pub(crate) fn first_two(log: &Log) -> Replacement {
    let old = log.cleaning().view().unwrap().segments[..2].to_vec();
    Replacement::new(log.dir(), vec![cleaned(log, 0, &[2, 4])], old).unwrap()
}

/// The batches of the whole log.
fn all(log: &Log) -> Vec<(i64, i64)> {
    let mut found = Vec::new();
    let mut next = log.log_start_offset().get();
    while next < log.log_end_offset().get() {
        found.extend(read(log, next).unwrap());
        next = found.last().map_or(i64::MAX, |(_, last)| last + 1);
    }
    found
}

#[test]
fn new_reads_see_replacement_segments_and_earlier_reads_continue() {
    let (disk, log) = with_three_sealed();
    let before = log.read(Offset::new(0), 1 << 20, Isolation::LogEnd, true).unwrap();
    log.cleaning().replace_segments(first_two(&log)).unwrap();

    assert_eq!(all(&log), [(2, 2), (4, 4), (6, 8)]);
    assert_eq!(bases(&log), [0, 6, 9]);
    assert_eq!(
        log.size_bytes(),
        log.segments().iter().map(|(_, size)| u64::from(*size)).sum::<u64>()
    );
    disk.clock.advance_ms(1000);
    disk.tasks.run_due();
    let old = disk.names().into_iter().filter(|name| name.contains('.') && !is_final(name));
    assert_eq!(old.collect::<Vec<_>>(), [""; 0], "the old files are gone");
    assert!(!disk.names().contains(&"00000000000000000003.snapshot".to_owned()));
    assert_eq!(
        bytes_of(&before.slice.unwrap()),
        l3()[0],
        "who held the old bytes still reads them"
    );

    append(&log, &batch(&[(None, NOW.get())]));
    drop(log);
    let log = disk.open_unclean();
    assert_eq!(all(&log), [(2, 2), (4, 4), (6, 8), (9, 9)]);
}

fn is_final(name: &str) -> bool {
    !["cleaned", "swap", "deleted"].iter().any(|suffix| name.ends_with(suffix))
}

#[test]
fn a_replacement_overtaken_by_retention_is_discarded() {
    let (disk, log) = with_three_sealed();
    let replacement = first_two(&log);
    log.increment_log_start_offset(Offset::new(3)).unwrap();
    log.delete_old_segments().unwrap();
    let names = disk.names();
    assert!(names.contains(&"00000000000000000000.log.cleaned".to_owned()), "{names:?}");
    let refused = log.cleaning().replace_segments(replacement).unwrap_err();
    assert!(matches!(refused, LogError::SegmentsChanged { .. }), "{refused:?}");
    assert_eq!(bases(&log), [3, 6, 9]);
    assert_eq!(all(&log), [(3, 5), (6, 8)]);
    assert!(!disk.names().iter().any(|name| name.ends_with(".cleaned")), "{:?}", disk.names());
}

#[test]
fn neither_the_active_segment_nor_offsets_outside_the_old_ones_are_replaced() {
    let (_disk, log) = with_three_sealed();
    let segments = log.cleaning().view().unwrap().segments;
    let cases: [(i64, &[usize]); 5] =
        [(6, &[2, 3]), (6, &[0, 1]), (0, &[1]), (0, &[0, 2]), (0, &[])];
    for (base, old) in cases {
        let old = old.iter().map(|index| Arc::clone(&segments[*index])).collect();
        let new = vec![cleaned(&log, base, &[base])];
        let refused =
            log.cleaning().replace_segments(Replacement::new(log.dir(), new, old).unwrap());
        assert!(matches!(refused, Err(LogError::SegmentsChanged { .. })), "{refused:?}");
    }
    assert_eq!(all(&log), [(0, 2), (3, 5), (6, 8)]);
}

/// Any failure takes the directory offline. Recovery then finds all old or all new records.
#[test]
fn a_replacement_that_fails_at_any_call_leaves_the_old_or_the_new_segments() {
    for failing in 0.. {
        let (disk, log) = with_three_sealed();
        let replacement = first_two(&log);
        let mut left = failing;
        disk.faults.set(move |call| match call {
            IoCall::Rename { .. } | IoCall::SyncDir { .. } if left == 0 => {
                IoVerdict::Fail(io::Error::other("a fault"))
            }
            IoCall::Rename { .. } | IoCall::SyncDir { .. } => {
                left -= 1;
                IoVerdict::Proceed
            }
            _ => IoVerdict::Proceed,
        });
        let replaced = log.cleaning().replace_segments(replacement);
        disk.faults.clear();
        if replaced.is_ok() {
            assert!(failing > 12, "{failing}");
            return;
        }
        assert!(matches!(replaced, Err(LogError::Offline { .. })), "{replaced:?}");
        assert!(matches!(read(&log, 6), Err(LogError::Offline { .. })));
        drop(log);
        let log = disk.open_unclean();
        let found = all(&log);
        let (old, new) = ([(0, 2), (3, 5), (6, 8)], [(2, 2), (4, 4), (6, 8)]);
        assert!(found == old || found == new, "after {failing} calls: {found:?}");
    }
}

/// Reads run concurrently with fifty replacements and must return complete batches in order.
#[test]
fn readers_never_miss_a_record_that_stays() {
    let disk = Disk::with(|config| config.file_delete_delay_ms(0));
    let log = three_sealed(&disk);
    let (done, reads) = (AtomicBool::new(false), Mutex::new(0_u32));
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !done.load(Ordering::Acquire) {
                    let found = all(&log);
                    assert!(found.is_sorted(), "{found:?}");
                    assert!(found.iter().any(|(first, last)| *first <= 2 && 2 <= *last));
                    assert!(found.contains(&(6, 8)), "{found:?}");
                    *reads.lock().unwrap() += 1;
                }
            });
        }
        for _ in 0..50 {
            let sealed = log.segment_count() - 2;
            let old = log.cleaning().view().unwrap().segments[..sealed].to_vec();
            let new = vec![cleaned(&log, 0, &[2, 4])];
            log.cleaning()
                .replace_segments(Replacement::new(log.dir(), new, old).unwrap())
                .unwrap();
            disk.tasks.run_due();
            append(&log, &batch(&[(None, NOW.get())]));
        }
        let seen = *reads.lock().unwrap();
        while *reads.lock().unwrap() == seen {
            thread::yield_now();
        }
        done.store(true, Ordering::Release);
    });
    assert_eq!(log.log_end_offset(), Offset::new(59));
}

/// Compaction removes records based on newer records and on producer state. Both must survive a
/// power failure.
#[test]
fn cleaning_prerequisites_are_durable_before_old_segments_are_deleted() {
    let (disk, log) = with_three_sealed();
    append(&log, &sequenced(1, 0, &[NOW.get()]));
    // The background flush for this roll does not run.
    let active = log.roll().unwrap();
    let end = log.log_end_offset();
    let replacement = first_two(&log);
    disk.faults.calls.lock().unwrap().clear();
    log.cleaning().replace_segments(replacement).unwrap();
    assert_eq!(log.recovery_point(), end);
    let calls = disk.faults.calls.lock().unwrap();
    let renamed = calls.iter().position(|call| call.starts_with("rename")).unwrap();
    for file in ["00000000000000000009.log".to_owned(), format!("{active:0>20}.snapshot")] {
        let file = format!("sync {file}");
        assert!(position(&calls, &file) < renamed, "{file} in {calls:?}");
    }
}

/// A flush with no new records syncs the snapshot file but not its directory entry.
#[test]
fn the_name_of_a_snapshot_is_durable_before_a_cleaning_relies_on_it() {
    let (disk, log) = with_three_sealed();
    append(&log, &sequenced(1, 0, &[NOW.get()]));
    disk.tasks.run_due();
    let replacement = first_two(&log);
    log.flush(false).unwrap();
    disk.faults.calls.lock().unwrap().clear();
    let active = log.roll().unwrap();
    disk.tasks.run_due();
    log.cleaning().replace_segments(replacement).unwrap();
    let calls = disk.faults.calls.lock().unwrap();
    let renamed = calls.iter().position(|call| call.contains(".swap")).unwrap();
    let (kept, named) =
        (position(&calls, &format!("sync {active:0>20}.snapshot")), position(&calls, "sync-dir"));
    assert!(kept < named && named < renamed, "{calls:?}");
}

#[test]
fn a_cleaner_sees_bounds_and_producers() {
    let (_disk, log) = with_three_sealed();
    append(&log, &sequenced(7, 0, &[NOW.get(), NOW.get()]));
    let view = log.cleaning().view().unwrap();
    assert_eq!(view.active().unwrap().base_offset(), Offset::new(9));
    assert_eq!(view.segments.len(), 4);
    assert_eq!((view.log_start_offset, view.log_end_offset), (Offset::new(0), Offset::new(11)));
    assert_eq!((view.high_watermark, view.last_stable_offset), (Offset::new(9), Offset::new(9)));
    let producers = log.active_producers().unwrap();
    let last: Vec<_> = producers.iter().filter_map(|producer| producer.last_batch()).collect();
    assert_eq!(last.iter().map(|batch| batch.last_offset.get()).collect::<Vec<_>>(), [10]);
    log.close().unwrap();
    assert!(matches!(log.cleaning().view(), Err(LogError::Closed { .. })));
}

#[test]
fn a_truncation_does_not_reopen_a_compacted_transaction_that_spanned_a_resume_point() {
    let (_disk, log) = Disk::with_log();
    append(&log, &transactional(1, 0));
    assert!(log.hosting().advance_resume_point().unwrap());
    append_marker(&log, &marker(1, TxnOutcome::Commit)).unwrap();
    append_records(&log, 3);
    log.roll().unwrap();
    let mut old = log.cleaning().view().unwrap().segments;
    old.pop();
    let new = vec![cleaned(&log, 0, &[2, 3, 4])];
    log.cleaning().replace_segments(Replacement::new(log.dir(), new, old).unwrap()).unwrap();

    log.truncate_to(Offset::new(4)).unwrap();
    assert_eq!(log.advance_high_watermark().unwrap(), log.last_stable_offset());
}

#[test]
fn a_replacement_that_reaches_into_the_next_segment_changes_nothing() {
    let (_disk, log) = with_three_sealed();
    let (before, old) = (all(&log), log.cleaning().view().unwrap().segments[..1].to_vec());
    let replacement = Replacement::new(log.dir(), vec![cleaned(&log, 0, &[2, 4])], old).unwrap();
    assert!(matches!(
        log.cleaning().replace_segments(replacement),
        Err(LogError::SegmentsChanged { .. })
    ));
    assert_eq!(all(&log), before);
}

#[test]
fn a_high_watermark_in_a_replaced_segment_still_bounds_reads() {
    let (_disk, log) = with_three_sealed();
    log.update_high_watermark(Offset::new(3)).unwrap();
    let visible =
        || log.serving().readable_bytes(Offset::new(0), Isolation::HighWatermark).unwrap();
    assert_eq!(visible(), u64::from(log.segments()[0].1));
    log.cleaning().replace_segments(first_two(&log)).unwrap();
    assert_eq!(visible(), u64::from(log.segments()[0].1 / 2));
}

/// Replaces the first segments, one at a time.
fn replace_each(log: &Log, segments: impl IntoIterator<Item = Arc<Segment>>) {
    for (index, new) in segments.into_iter().enumerate() {
        let old = log.cleaning().view().unwrap().segments[index..=index].to_vec();
        let replacement = Replacement::new(log.dir(), vec![new], old).unwrap();
        log.cleaning().replace_segments(replacement).unwrap();
    }
}

#[test]
fn retention_does_not_wait_for_a_transaction_that_compaction_has_removed() {
    let disk = Disk::new();
    let log = crate::own_records::open(&disk);
    let plain = || batch(&[(None, NOW.get())]);
    append(&log, &transactional(1, 0));
    log.roll().unwrap();
    append(&log, &plain());
    append_marker(&log, &marker(1, TxnOutcome::Commit)).unwrap();
    append(&log, &transactional(2, 0));
    log.roll().unwrap();
    append_marker(&log, &marker(2, TxnOutcome::Commit)).unwrap();
    // The snapshot at offset 1 still lists the first transaction as open.
    let survivors = [at_offset(plain(), 1), at_offset(transactional(2, 0), 3)];
    replace_each(&log, [cleaned(&log, 0, &[]), cleaned_with(&log, 1, survivors)]);
    log.alter_config([("retention.bytes", Some("1"))]).unwrap();
    log.delete_old_segments().unwrap();
    // The second transaction reaches the active segment, so it stays whole.
    assert_eq!((log.log_start_offset().get(), bases(&log)), (2, vec![1, 4]));
}

#[test]
fn the_end_of_the_open_transactions_ignores_one_that_compaction_has_removed() {
    for (has_survivor, expected) in [(true, 3), (false, 2)] {
        let disk = Disk::new();
        let log = crate::own_records::open(&disk);
        let plain = || batch(&[(None, NOW.get())]);
        let second = |sequence| if has_survivor { transactional(2, sequence) } else { plain() };
        append(&log, &transactional(1, 0));
        append(&log, &second(0));
        log.roll().unwrap();
        append(&log, &second(1));
        append_marker(&log, &marker(1, TxnOutcome::Commit)).unwrap();
        append_marker(&log, &marker(2, TxnOutcome::Commit)).unwrap();
        log.roll().unwrap();
        // The snapshot at offset 2 still lists the first transaction as open.
        let rest = [at_offset(second(1), 2), at_offset(marker(2, TxnOutcome::Commit), 4)];
        let first = cleaned_with(&log, 0, [at_offset(second(0), 1)]);
        replace_each(&log, [first, cleaned_with(&log, 2, rest)]);
        assert_eq!(log.hosting().end_of_transactions_at(Offset::new(2)).get(), expected);
    }
}

#[test]
fn a_truncation_that_waits_for_a_compaction_leaves_a_closed_log_unchanged() {
    let disk = Disk::new();
    let log = crate::own_records::open_with_segments(&disk, 2);
    let files = || -> Vec<_> {
        let read = |name: String| (std::fs::read(disk.dir().join(&name)).unwrap(), name);
        disk.names().into_iter().map(read).collect()
    };
    let pass = log.cleaning().begin();
    thread::scope(|scope| {
        let truncation = scope.spawn(|| log.truncate_to(Offset::new(1)));
        // Nothing shows that it has reached the lock. If it has not, it fails earlier.
        thread::sleep(std::time::Duration::from_millis(100));
        log.close().unwrap();
        let closed = files();
        drop(pass);
        assert!(matches!(truncation.join().unwrap(), Err(LogError::Closed { .. })));
        assert_eq!(files(), closed);
    });
}
