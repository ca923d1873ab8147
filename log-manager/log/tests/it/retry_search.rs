//! One search of the segments serves the retries of all producers after a restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_log::Log;
use alluvium_record_format::Offset;
use alluvium_segment::IoCall;

use crate::batches::{NOW, patched, sequenced};
use crate::disk::{Disk, append, follow, try_append};

/// Returns a reopened log, in which each producer has appended one batch per round.
fn restarted(producers: i64, rounds: i32) -> (Disk, Log) {
    let disk = Disk::with(|it| it.index_interval_bytes(4096));
    let log = disk.open_clean();
    for sequence in 0..rounds {
        for id in 0..producers {
            append(&log, &sequenced(id, sequence, &[NOW.get()]));
        }
    }
    let log = disk.reopen(log);
    (disk, log)
}

/// Returns the offset of the original, or `None` if the retry is refused.
fn retry(log: &Log, id: i64, sequence: i32) -> Option<i64> {
    let appended = try_append(log, &sequenced(id, sequence, &[NOW.get()])).ok()?;
    assert!(appended.is_duplicate);
    appended.first_offset.map(Offset::get)
}

fn reads_of(disk: &Disk, work: impl FnOnce()) -> usize {
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    disk.faults.watch(move |call| {
        counter.fetch_add(matches!(call, IoCall::Read { .. }).into(), Ordering::Relaxed);
    });
    work();
    reads.load(Ordering::Relaxed)
}

#[test]
fn retries_in_any_order_read_each_batch_once() {
    const PRODUCERS: i64 = 1000;
    for stride in [1, PRODUCERS - 1, 387] {
        let (disk, log) = restarted(PRODUCERS, 6);
        let retry_all = || {
            for id in (0..PRODUCERS).map(|it| it * stride % PRODUCERS) {
                for sequence in [3, 0, 1, 4, 2] {
                    let original = i64::from(sequence) * PRODUCERS + id;
                    assert_eq!(retry(&log, id, sequence), (sequence > 0).then_some(original));
                }
            }
        };
        let reads = reads_of(&disk, retry_all);
        assert!(reads < 200, "{reads} reads with stride {stride}");
        assert_eq!(reads_of(&disk, retry_all), 0);
    }
}

#[test]
fn one_retry_reads_the_batches_of_other_producers_in_blocks() {
    let (disk, log) = restarted(2000, 2);
    let reads = reads_of(&disk, || assert_eq!(retry(&log, 1999, 0), Some(1999)));
    assert!(reads < 100, "{reads} reads");
}

#[test]
fn a_retry_finds_its_original_across_gaps_and_a_missing_batch() {
    let (disk, log) = Disk::with_log();
    for (offset, id, sequence) in [(3, 1, 0), (4, 2, 0), (5000, 1, 2), (9000, 2, 1), (9001, 1, 3)] {
        follow(&log, &patched(sequenced(id, sequence, &[NOW.get()]), 0, &i64::to_be_bytes(offset)));
    }
    let log = disk.reopen(log);
    let found = [(2, 0), (1, 1), (1, 0), (1, 2)].map(|(id, sequence)| retry(&log, id, sequence));
    assert_eq!(found, [Some(4), None, Some(3), Some(5000)]);
}

#[test]
fn a_truncation_discards_what_the_search_has_found() {
    let (_disk, log) = restarted(2, 3);
    assert_eq!(retry(&log, 1, 0), Some(1));
    log.truncate_to(Offset::new(0)).unwrap();
    for (id, sequence) in [(1, 0), (1, 1)] {
        append(&log, &sequenced(id, sequence, &[NOW.get()]));
    }
    log.roll().unwrap();
    append(&log, &sequenced(1, 2, &[NOW.get()]));
    // This reloads the producer state from the roll's snapshot.
    log.truncate_to(Offset::new(2)).unwrap();
    assert_eq!(retry(&log, 1, 0), Some(0));
}
