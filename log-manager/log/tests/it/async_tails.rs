//! An async tail returns what a blocking one does, holds no thread, and can be cancelled.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::{fs, iter, thread};

use alluvium_log::read::AsyncTail;
use alluvium_log::tasks::Lane;
use alluvium_log::{Log, OwnedRecord, ReadError};
use alluvium_segment::IoCall;
use testkit::{block_on, eventually};

use crate::async_append::stall;
use crate::disk::Disk;
use crate::own_records::{RECORD, open, open_with_segments};
use crate::ranges::log_file;
use crate::tails::{last_error, offsets};

type Item = Result<OwnedRecord, ReadError>;

fn awaited(tail: &mut AsyncTail) -> impl Iterator<Item = Item> {
    iter::from_fn(|| block_on(tail.next()))
}

/// Polls a `next` future once, and drops it.
fn cancelled(tail: &mut AsyncTail) -> Poll<Option<Item>> {
    pin!(tail.next()).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_tail_returns_its_backlog_and_then_releases_the_directory() {
    let ends: [fn(Log); 2] = [|log| _ = log.close().unwrap(), drop];
    for end in ends {
        let disk = Disk::new();
        let log = open_with_segments(&disk, 3);
        let (mut late, mut early) = (log.tail_async(1.into()), log.tail_async(6.into()));
        let waiting = thread::spawn(move || offsets(awaited(&mut early)));
        log.append_records(&[RECORD, RECORD]).unwrap();
        end(log);
        assert_eq!(waiting.join().unwrap(), [6, 7]);
        assert_eq!(offsets(awaited(&mut late)), [1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(open(&disk).log_end_offset().get(), 8);
    }
}

#[test]
fn a_tail_that_is_cancelled_at_every_poll_loses_no_record() {
    let disk = Disk::new();
    let log = open(&disk);
    let mut tail = log.tail_from_start_async();
    let writer = thread::spawn(move || {
        // Some batches exceed what one read collects.
        for count in (0..300).map(|it| if it % 100 == 0 { 400 } else { 1 }) {
            log.append_records(&vec![RECORD.value(&[0; 1000]); count]).unwrap();
        }
    });
    let mut seen = Vec::new();
    loop {
        match cancelled(&mut tail) {
            Poll::Ready(Some(record)) => seen.push(record.unwrap().offset.get()),
            Poll::Ready(None) => break,
            Poll::Pending => thread::yield_now(),
        }
    }
    writer.join().unwrap();
    assert!(seen.into_iter().eq(0..1497));
}

#[test]
fn a_stalled_read_blocks_no_poll() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 1);
    let (release, blocked) = stall(&disk, |it| matches!(it, IoCall::Read { .. }));
    let mut tail = log.tail_async(0.into());
    assert!(cancelled(&mut tail).is_pending());
    blocked.recv().unwrap();
    assert!(cancelled(&mut tail).is_pending());
    drop(release);
    assert_eq!(offsets(awaited(&mut tail).take(2)), [0, 1]);
}

#[test]
fn waiting_tails_hold_none_of_the_threads_of_the_disk() {
    let disk = Disk::new();
    // No other test uses these threads.
    let threads = alluvium_log::tasks::Disk::nth(u64::MAX, 107);
    let options = disk.options().copies(alluvium_log::Copies::Sole).disk(threads.clone());
    let log = options.open(disk.dir()).unwrap();
    let mut tails = [(); 100].map(|()| log.tail_async(0.into()));
    assert!(tails.iter_mut().all(|it| cancelled(it).is_pending()));
    eventually(|| threads.oldest_pending_in(Lane::Read).is_none());
    assert!(tails.iter_mut().all(|it| cancelled(it).is_pending()));
    assert_eq!(threads.oldest_pending_in(Lane::Read), None);
    log.append_records(&[RECORD]).unwrap();
    assert!(tails.iter_mut().all(|it| offsets(awaited(it).take(1)) == [0]));
}

#[test]
fn an_error_follows_the_records_before_it_and_ends_the_tail() {
    let disk = Disk::new();
    open_with_segments(&disk, 3).close().unwrap();
    fs::remove_file(log_file(&disk, 2)).unwrap();
    let log = open(&disk);
    let mut tail = log.tail_async(0.into());
    assert_eq!(offsets(awaited(&mut tail).take(2)), [0, 1]);
    assert!(matches!(last_error(awaited(&mut tail)), ReadError::Missing(_)));
}

#[test]
fn a_tail_from_the_start_skips_only_what_retention_deletes_before_its_first_read() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 3);
    let (blocking, mut tail) = (log.tail_from_start(), log.tail_from_start_async());
    let mut fixed = log.tail_async(log.log_start_offset());
    let mut overtaken = log.tail_from_start();
    assert_eq!(offsets((&mut overtaken).take(2)), [0, 1]);
    log.delete_records(Some(3.into())).and_then(|_| log.delete_old_segments()).unwrap();
    log.close().unwrap();
    assert_eq!(offsets(blocking), [3, 4, 5]);
    assert_eq!(offsets(awaited(&mut tail)), [3, 4, 5]);
    assert!(matches!(last_error(awaited(&mut fixed)), ReadError::OutOfRange { .. }));
    assert!(matches!(last_error(overtaken), ReadError::OutOfRange { .. }));
}

#[test]
fn a_tail_from_the_start_reports_a_lost_first_segment_until_it_is_accepted() {
    let disk = Disk::new();
    open_with_segments(&disk, 2).close().unwrap();
    fs::remove_file(log_file(&disk, 0)).unwrap();
    let log = open(&disk);
    assert!(matches!(last_error(log.tail_from_start()), ReadError::Missing(_)));
    log.accept_missing(0.into()..2.into()).unwrap();
    assert_eq!(offsets(log.tail_from_start().take(2)), [2, 3]);
}
