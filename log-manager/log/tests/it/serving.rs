//! The calls of an async server: commit futures, `Bytes` and the wait for `min_bytes`.

use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::thread;

use alluvium_log::Isolation::{HighWatermark, LogEnd, TxnCommitted};
use alluvium_log::tasks::{Background, Inline, Scheduler};
use alluvium_log::{Committed, Log, LogError};
use alluvium_record_format::{Offset, TxnOutcome};
use alluvium_segment::IoCall;
use testkit::{block_on, eventually};

use crate::batches::{batch, l3, marker, transactional};
use crate::disk::{Disk, append, append_marker, append_records, follow_three_segments};

const ZERO: Offset = Offset::new(0);

fn produce(log: &Log) -> Committed {
    log.commit_through_async(append(log, &batch(&[(None, 1)])).last_offset.unwrap())
}

fn is_pending(future: &mut (impl Future + Unpin), waker: &Waker) -> bool {
    Pin::new(future).poll(&mut Context::from_waker(waker)).is_pending()
}

/// Starts a commit whose sync blocks until the returned sender is dropped.
fn stalled(disk: &Disk, log: &Log) -> (Committed, Sender<()>) {
    let ((release, released), (enter, entered)) = (channel(), channel());
    let released = Mutex::new(released);
    disk.faults.watch(move |call| {
        if matches!(call, IoCall::Sync { .. }) && enter.send(()).is_ok() {
            released.lock().unwrap().recv().unwrap_err();
        }
    });
    let commit = produce(log);
    entered.recv().unwrap();
    (commit, release)
}

/// A waker that runs a closure on the waking thread.
struct OnWake<F>(Mutex<Option<F>>);

impl<F: FnOnce()> Wake for OnWake<F> {
    fn wake(self: Arc<Self>) {
        self.0.lock().unwrap().take().unwrap()();
    }
}

/// Commits one record. Runs `work` while the log's commit job is between two syncs.
fn between_syncs<T: Send + 'static>(
    disk: &Disk,
    log: Log,
    work: impl FnOnce(Log) -> T + Send + 'static,
) -> T {
    let ((mut commit, release), (sender, result)) = (stalled(disk, &log), channel());
    let waker = OnWake(Mutex::new(Some(move || sender.send(work(log)).unwrap())));
    assert!(is_pending(&mut commit, &Arc::new(waker).into()));
    drop(release);
    result.recv().unwrap()
}

#[test]
fn pending_commits_share_a_sync_although_some_are_dropped() {
    let disk = Disk::with(|config| config.index_interval_bytes(4096));
    let log = disk.open_clean();
    let (first, release) = stalled(&disk, &log);
    let mut commits: Vec<_> = (0..1000).map(|_| produce(&log)).collect();
    assert!(commits.iter_mut().all(|it| is_pending(it, Waker::noop())));
    commits.truncate(500);
    drop((first, release));
    assert!(commits.into_iter().all(|it| block_on(it).unwrap() == Offset::new(1001)));
    let calls = disk.faults.take_calls();
    assert!(calls.iter().filter(|it| *it == "sync 00000000000000000000.log").count() <= 2);
    drop(produce(&log));
    eventually(|| log.durable_offset() == log.log_end_offset());
}

#[test]
fn a_stalled_log_delays_no_other_on_any_background() {
    let (slow_disk, slow) = Disk::with_log();
    let _stalled = stalled(&slow_disk, &slow);
    let (queue, scheduler) = (Arc::clone(&slow_disk.tasks), Scheduler::start(1).unwrap());
    let all: [Arc<dyn Background>; 3] = [queue, Arc::new(scheduler), Arc::new(Inline::default())];
    for background in all {
        let disk = Disk::new();
        let log = disk.options().background(background).open(disk.dir()).unwrap();
        let write = || {
            for _ in 0..20 {
                let last = append(&log, &batch(&[(None, 1)])).last_offset.unwrap();
                assert!(block_on(log.commit_through_async(last)).unwrap() > last);
            }
        };
        thread::scope(|scope| drop([(); 4].map(|()| scope.spawn(write))));
    }
}

#[test]
fn a_truncated_commit_fails_although_its_offset_is_durable_again() {
    for is_full in [false, true] {
        let (disk, log) = Disk::with_log();
        let commits = between_syncs(&disk, log.clone(), move |log| {
            let commits = [produce(&log), produce(&log)];
            if is_full {
                log.truncate_fully_and_start_at(Offset::new(50), None).unwrap();
            } else {
                log.truncate_to(Offset::new(2)).unwrap();
            }
            append_records(&log, 2);
            log.commit_all().unwrap();
            commits
        });
        let [below, removed] = commits.map(block_on);
        assert_eq!(below.is_err(), is_full);
        assert!(matches!(removed, Err(LogError::OffsetOutOfRange { .. })));
        for past in [log.log_end_offset(), Offset::MAX] {
            block_on(log.commit_through_async(past)).unwrap_err();
        }
    }
}

#[test]
fn a_close_a_deletion_and_a_drop_fail_a_pending_commit() {
    let ends: [fn(Log); 3] = [
        |log| _ = log.close().unwrap(),
        |log| drop(log.hosting().abandon_as("gone").unwrap()),
        drop,
    ];
    for end in ends {
        let (disk, log) = Disk::with_log();
        let commit = between_syncs(&disk, log, move |log| {
            let commit = produce(&log);
            end(log);
            commit
        });
        assert!(matches!(block_on(commit), Err(LogError::Closed { .. })));
    }
}

#[test]
fn a_failed_sync_fails_every_pending_commit() {
    let (disk, log) = Disk::with_log();
    let (first, release) = stalled(&disk, &log);
    let commits = [first, produce(&log), produce(&log)];
    disk.faults.fail_once(ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
    drop(release);
    assert!(commits.into_iter().all(|it| block_on(it).unwrap_err().must_reopen()));
    assert!(block_on(log.commit_through_async(ZERO)).unwrap_err().must_reopen());
}

#[test]
fn a_panic_in_a_sync_leaves_no_commit_pending() {
    let (disk, log) = Disk::with_log();
    disk.faults.watch(|call| assert!(!matches!(call, IoCall::Sync { .. })));
    block_on(produce(&log)).unwrap_err();
    disk.faults.clear();
    block_on(produce(&log)).unwrap();
}

#[test]
fn reads_and_counts_cover_whole_batches_in_one_segment_or_several() {
    let ((_one, single), (_other, rolled)) = (Disk::with_three_batches(), Disk::with_log());
    follow_three_segments(&rolled);
    let bounds = (0..=9_u8).flat_map(|start| (0..=9_u8).map(move |end| (start, end)));
    for (log, (start, end)) in bounds.flat_map(|it| [(&single, it), (&rolled, it)]) {
        log.update_high_watermark(Offset::new(end.into())).unwrap();
        let batches = &l3()[usize::from(start / 3)..usize::from(start.max(end) / 3)];
        let at = Offset::new(start.into());
        assert_eq!(
            log.serving().readable_bytes(at, HighWatermark).unwrap(),
            118 * batches.len() as u64
        );
        for (max, one) in [(0, true), (117, false), (236, false), (353, true), (u32::MAX, false)] {
            let count = (max as usize / 118).max(one.into()).min(batches.len());
            let read = log.read_bytes(at, max, HighWatermark, one).unwrap();
            assert_eq!(read.records, batches[..count].concat(), "{start}..{end}, {max}");
            let next = (at.get() / 3 + i64::try_from(count).unwrap()) * 3;
            assert_eq!((read.next_offset.get(), read.aborted), (next.max(at.get()), None));
        }
    }
    for outside in [i64::MIN, -1, 10, i64::MAX].map(Offset::new) {
        rolled.read_bytes(outside, 1, LogEnd, true).unwrap_err();
        rolled.serving().readable_bytes(outside, LogEnd).unwrap_err();
    }
}

#[test]
fn each_isolation_level_counts_only_its_visible_bytes() {
    let (_disk, log) = Disk::with_log();
    let is_short = || {
        [LogEnd, HighWatermark, TxnCommitted]
            .map(|it| log.serving().readable_bytes(ZERO, it).unwrap() < 100)
    };
    append(&log, &transactional(7, 0));
    log.roll().unwrap();
    assert_eq!(is_short(), [true; 3]);
    assert_eq!(log.serving().readable_bytes(ZERO, LogEnd).unwrap(), log.size_bytes());
    append(&log, &transactional(7, 1));
    assert_eq!(is_short(), [false, true, true]);
    log.advance_high_watermark().unwrap();
    assert_eq!(is_short(), [false, false, true]);
    append_marker(&log, &marker(7, TxnOutcome::Abort)).unwrap();
    log.advance_high_watermark().unwrap();
    assert_eq!(is_short(), [false; 3]);
    let read = log.read_bytes(ZERO, 1000, TxnCommitted, true).unwrap();
    assert_eq!((read.next_offset.get(), read.aborted.unwrap().len()), (3, 1));
}

#[test]
fn a_truncation_between_the_sync_and_the_poll_changes_the_result() {
    let (_disk, log) = Disk::with_log();
    append_records(&log, 3);
    log.commit_all().unwrap();
    let [kept, replaced] = [0, 2].map(|last| log.commit_through_async(last.into()));
    log.truncate_to(1.into()).unwrap();
    append_records(&log, 3);
    assert_eq!(block_on(kept).unwrap(), 1.into());
    assert!(matches!(block_on(replaced), Err(LogError::OffsetOutOfRange { .. })));
}

#[test]
fn a_corrupt_base_offset_makes_no_read_skip_records() {
    let (disk, log) = Disk::with_log();
    append_records(&log, 1);
    let second = usize::try_from(log.size_bytes()).unwrap();
    append_records(&log, 1);
    log.roll().unwrap();
    append_records(&log, 8);
    testkit::flip(&disk.dir().join("00000000000000000000.log"), second + 7, 4);
    assert_eq!(log.read_bytes(ZERO, 1 << 20, LogEnd, true).unwrap().next_offset, 1.into());
    log.read_bytes(1.into(), 1 << 20, LogEnd, true).unwrap_err();

    // An append in progress hides nothing.
    let ((start, started), (resume, resumed)) = (channel(), channel::<()>());
    let (reader, resumed) = (thread::current().id(), Mutex::new(resumed));
    disk.faults.watch(move |_| {
        if thread::current().id() != reader {
            _ = start.send(());
            _ = resumed.lock().unwrap().recv();
        }
    });
    let appended = log.clone();
    let append = thread::spawn(move || append_records(&appended, 1));
    started.recv().unwrap();
    let read = log.read_bytes(1.into(), 1 << 20, LogEnd, true);
    drop(resume);
    append.join().unwrap();
    read.unwrap_err();
}

/// A truncation lowers the log end offset before it changes the segment.
#[test]
fn a_read_takes_no_batch_that_is_being_truncated_for_corrupt() {
    let (disk, log) = Disk::with_log();
    append_records(&log, 1);
    append_records(&log, 1);
    let ((start, started), (resume, resumed)) = (channel(), channel::<()>());
    let (watched, reader, resumed) = (log.clone(), thread::current().id(), Mutex::new(resumed));
    let is_hidden = move || watched.log_end_offset() == 1.into();
    disk.faults.watch(move |_| {
        if thread::current().id() == reader {
            _ = start.send(());
            eventually(&is_hidden);
        } else if is_hidden() {
            _ = resumed.lock().unwrap().recv();
        }
    });
    let truncated = log.clone();
    let truncation =
        thread::spawn(move || started.recv().map(|()| truncated.truncate_to(1.into())));
    let read = log.read_bytes(1.into(), 1, LogEnd, true);
    drop(resume);
    disk.faults.clear();
    assert!(truncation.join().unwrap().unwrap().unwrap());
    assert!(read.unwrap().records.is_empty());
}
