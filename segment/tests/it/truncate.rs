//! Truncation of whole batches and their index entries.

use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_record_format::{Offset, ProducerId, Timestamp};
use alluvium_segment::{ActiveSegment, RollInput};
use alluvium_sparse_index::AbortedTxn;
use testkit::hex;
use testkit::one_record;
use testkit::three_batches;

use crate::roll::input;
use crate::support::{Fixture, INDEX, LOG, base_at, batch, birth, every_batch, moved, ranges};

fn truncate(active: &mut ActiveSegment, offset: i64) -> u32 {
    active.truncate_to(Offset::new(offset), Timestamp::new(7777)).unwrap()
}

/// A target inside a batch removes the whole batch. A target in a gap removes nothing before it.
#[test]
fn a_truncation_removes_whole_batches() {
    let gap = [&three_batches()[..118], &three_batches()[236..]].concat();
    for (log, target, len, next) in [
        (three_batches(), 4, 118, 3),
        (gap, 4, 118, 3),
        (three_batches(), 0, 0, 0),
        (three_batches(), 9, 354, 9),
        (three_batches(), 100, 354, 9),
        (three_batches(), 6, 236, 6),
    ] {
        let fixture = Fixture::with_log(&log);
        let mut active = fixture.reopen(0);
        let index_bytes = fixture.bytes(INDEX).len();
        let removed = truncate(&mut active, target);
        assert_eq!(removed as usize, log.len() - len, "to {target}");
        assert_eq!(fixture.bytes(LOG), log[..len]);
        assert_eq!(active.next_offset(), Offset::new(next));
        assert_eq!(fixture.bytes(INDEX).len(), index_bytes, "grows only with its entries");
        let largest = active.segment().max_timestamp().unwrap();
        let expected = [(118, 1002), (236, 1005), (354, 1008)];
        let expected = expected.iter().find(|(at, _)| *at == len).map(|(_, time)| *time);
        assert_eq!(largest.map(|entry| entry.timestamp.get()), expected);
        active.append(&moved(&one_record(), next.max(target))).unwrap();
        let segment = active.seal().unwrap();
        assert_eq!(base_at(&segment, next.max(target)), Some(next.max(target)));
    }
}

#[test]
fn truncation_removes_later_entries() {
    let (fixture, mut active) = Fixture::with_three_batches();
    truncate(&mut active, 7);
    let segment = active.seal().unwrap();
    assert_eq!(fixture.bytes(INDEX), hex("00000005 00000076"));
    assert_eq!(fixture.bytes("00000000000000000000.timeindex"), hex("00000000000003ed 00000005"));
    assert_eq!(ranges(&segment), [(0, 2), (3, 5)]);
}

/// A segment truncated to empty restarts its roll timer.
#[test]
fn an_emptied_segment_is_as_old_as_the_truncation() {
    let (_fixture, mut active) = Fixture::with_active();
    active.append(&batch(0, 1, -1)).unwrap();
    truncate(&mut active, 0);
    active.append(&batch(0, 1, -1)).unwrap();
    let untimed = RollInput { max_timestamp: None, max_offset: Offset::new(1), ..input() };
    let at = |now| RollInput { now: Timestamp::new(now), ..untimed };
    assert_eq!(active.should_roll(&at(8777)).unwrap(), None);
    assert!(active.should_roll(&at(8778)).unwrap().is_some());
}

#[test]
fn truncation_removes_later_aborted_transactions() {
    let (fixture, mut active) = Fixture::with_three_batches();
    for (first, last) in [(0, 2), (3, 5), (6, 8)] {
        let offset = |raw| Offset::new(raw);
        let txn =
            AbortedTxn::new(ProducerId::new(7), offset(first), offset(last), offset(last + 1));
        active.segment().append_aborted(txn).unwrap();
    }
    let collected = active.segment().collect_aborted(Offset::new(3), Offset::new(7)).unwrap();
    assert_eq!(collected.txns.len(), 2);
    truncate(&mut active, 5);
    let left: Vec<_> =
        active.segment().aborted().unwrap().iter().map(|txn| txn.last_offset.get()).collect();
    assert_eq!(left, [2]);
    assert_eq!(fixture.bytes("00000000000000000000.txnindex").len(), 34);
}

/// A sealed segment becomes active again when the later segments are truncated away.
#[test]
fn a_sealed_segment_can_be_truncated_after_a_reopen() {
    let (_fixture, active) = Fixture::with_three_batches();
    let segment = active.seal().unwrap();
    assert_eq!(base_at(&segment, 8), Some(6));
    let mut active = ActiveSegment::reopen(segment.clone(), every_batch(), birth()).unwrap();
    truncate(&mut active, 3);
    assert_eq!(base_at(&segment, 8), None);
    assert_eq!(base_at(&segment, 2), Some(0));
    active.append(&moved(&one_record(), 3)).unwrap();
    assert_eq!(base_at(&segment, 3), Some(3));
}

/// Readers see only complete batches during concurrent truncations and appends.
#[test]
fn readers_see_valid_batches_while_the_end_is_truncated_and_written_again() {
    let (_fixture, mut active) = Fixture::with_three_batches();
    let segment = active.segment().clone();
    let stop = AtomicBool::new(false);
    let read_all = || {
        for offset in (0..9).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            let base = base_at(&segment, offset);
            assert!(base.is_none() || base == Some(offset / 3 * 3), "{base:?}");
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(read_all);
        }
        for round in 0..300 {
            truncate(&mut active, 3 + round % 6);
            let from = usize::try_from(active.segment().size_bytes()).unwrap();
            active.append(&three_batches()[from..]).unwrap();
        }
        stop.store(true, Ordering::Relaxed);
    });
    assert_eq!(ranges(&segment), [(0, 2), (3, 5), (6, 8)]);
}
