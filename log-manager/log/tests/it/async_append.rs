//! An async append waits for the disk only on the disk's threads.

use std::io::ErrorKind;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};

use alluvium_log::{AppendError, Appended, Durability, LeaderRequest, Log};
use alluvium_segment::IoCall;
use testkit::{block_on, eventually};

use crate::batches::{NOW, batch, sequenced};
use crate::disk::Disk;

fn append(log: &Log) -> impl Future<Output = Result<Appended, AppendError>> + use<> {
    log.append_as_leader_async(batch(&[(None, NOW.get())]), LeaderRequest::new(0.into()))
}

/// Blocks the matching calls until the sender is dropped. The receiver reports each of them.
pub(crate) fn stall(disk: &Disk, matches: fn(&IoCall<'_>) -> bool) -> (Sender<()>, Receiver<()>) {
    let ((release, released), (block, blocked)) = (channel(), channel());
    let released = Mutex::new(released);
    disk.faults.watch(move |call| {
        if matches(call) && block.send(()).is_ok() {
            released.lock().unwrap().iter().for_each(drop);
        }
    });
    (release, blocked)
}

#[test]
fn appends_keep_the_order_of_the_calls_and_only_a_started_one_survives_its_future() {
    let (disk, log) = Disk::with_log();
    let (release, blocked) = stall(&disk, |it| matches!(it, IoCall::Write { .. }));
    let started = append(&log);
    blocked.recv().unwrap();
    let (kept, dropped): (Vec<_>, Vec<_>) = (0..50).map(|_| (append(&log), append(&log))).unzip();
    assert!(log.disk().oldest_pending().is_some());
    drop((started, dropped, release));
    let offsets =
        kept.into_iter().rev().map(|it| block_on(it).unwrap().first_offset.unwrap().get());
    assert!(offsets.eq((1..=50).rev()));
    assert_eq!(log.log_end_offset().get(), 51);
}

#[test]
fn a_synced_append_resolves_after_its_sync_and_delays_no_later_write() {
    for (messages, durability) in [(1, Durability::PageCache), (1000, Durability::GroupCommit)] {
        let disk = Disk::with(|config| config.flush_messages(messages));
        let log = disk.options().durability(durability).open(disk.dir()).unwrap();
        block_on(append(&log)).unwrap();
        let (release, blocked) = stall(&disk, |it| matches!(it, IoCall::Sync { .. }));
        let first = append(&log);
        blocked.recv().unwrap();
        let later = append(&log);
        eventually(|| log.log_end_offset().get() == 3);
        assert_eq!(log.durable_offset().get(), 1);
        drop(release);
        for appended in [first, later].map(|it| block_on(it).unwrap()) {
            assert!(Some(appended.durable_offset) > appended.last_offset, "{appended:?}");
        }
    }
}

#[test]
fn appends_during_a_sync_share_the_next_one() {
    for is_async in [true, false] {
        let disk = Disk::with(|config| config.flush_messages(1));
        let log = disk.open_clean();
        let is_sync = |it: &IoCall<'_>| matches!(it, IoCall::Sync { path, .. } if path.extension() == Some("log".as_ref()));
        let (release, syncs) = stall(&disk, is_sync);
        let write = || {
            let (mut batch, request) = (batch(&[(None, NOW.get())]), LeaderRequest::new(0.into()));
            let appended = if is_async {
                block_on(append(&log))
            } else {
                log.append_as_leader(&mut batch, request)
            };
            assert!(appended.unwrap().last_offset < Some(log.durable_offset()));
        };
        std::thread::scope(|scope| {
            scope.spawn(write);
            syncs.recv().unwrap();
            let _writers = [(); 16].map(|()| scope.spawn(write));
            eventually(|| log.log_end_offset().get() == 17);
            drop(release);
        });
        assert_eq!(syncs.try_iter().count(), 1);
    }
}

#[test]
fn a_failed_sync_fails_every_append_that_waited_for_it() {
    let disk = Disk::with(|config| config.flush_messages(1));
    let log = disk.open_clean();
    disk.faults.fail_once(ErrorKind::Other, |it| matches!(it, IoCall::Sync { .. }));
    for appended in [(); 20].map(|()| append(&log)) {
        block_on(appended).unwrap_err();
    }
    assert_eq!(log.serving().acknowledgeable_offset().get(), 0);
}

#[test]
fn a_retry_waits_for_the_sync_of_its_original() {
    let disk = Disk::with(|config| config.flush_messages(1));
    let log = disk.open_clean();
    let send = |log: &Log| {
        let mut batch = sequenced(7, 0, &[NOW.get()]);
        log.append_as_leader(&mut batch, LeaderRequest::new(0.into())).unwrap()
    };
    send(&log.serving().deferring_syncs());
    assert_eq!(
        (log.serving().owes_sync(), log.serving().acknowledgeable_offset().get()),
        (true, 0)
    );
    let retry = send(&log);
    assert_eq!(
        (retry.is_duplicate, retry.durable_offset.get(), log.serving().owes_sync()),
        (true, 1, false)
    );
}

#[test]
fn an_append_that_has_written_its_batch_succeeds_across_a_close_a_drop_or_a_truncation() {
    let ends: [fn(Log); 3] =
        [|log| _ = log.close().unwrap(), drop, |log| _ = log.truncate_to(1.into()).unwrap()];
    for (end, kept) in ends.into_iter().zip([3, 3, 1]) {
        let disk = Disk::new();
        let options = || disk.options().durability(Durability::GroupCommit);
        let log = options().open(disk.dir()).unwrap();
        block_on(append(&log)).unwrap();
        let (release, blocked) = stall(&disk, |it| matches!(it, IoCall::Sync { .. }));
        let first = append(&log);
        blocked.recv().unwrap();
        let second = append(&log);
        eventually(|| log.log_end_offset().get() == 3);
        let ending = std::thread::spawn(move || end(log));
        drop(release);
        ending.join().unwrap();
        let offsets = [first, second].map(|it| block_on(it).unwrap().first_offset.unwrap().get());
        assert_eq!(offsets, [1, 2]);
        assert_eq!(options().open(disk.dir()).unwrap().log_end_offset().get(), kept);
    }
}

#[test]
fn the_log_has_exactly_the_appends_that_succeed_during_a_close() {
    for delay in 0..40 {
        let disk = Disk::new();
        let log = disk.options().durability(Durability::GroupCommit).open(disk.dir()).unwrap();
        let appends = [(); 40].map(|()| append(&log));
        while log.log_end_offset().get() < delay {
            std::thread::yield_now();
        }
        log.close().unwrap();
        let succeeded = appends.into_iter().filter_map(|it| block_on(it).ok()).count();
        assert_eq!(log.log_end_offset().get(), i64::try_from(succeeded).unwrap());
    }
}

#[test]
fn an_append_keeps_its_log_open_without_another_handle() {
    let disk = Disk::new();
    for offset in 0..20 {
        let options = disk.options().durability(Durability::GroupCommit);
        let appended = append(&options.open(disk.dir()).unwrap());
        assert_eq!(block_on(appended).unwrap().durable_offset.get(), offset + 1);
    }
}
