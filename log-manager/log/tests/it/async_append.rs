//! An async append waits for the disk only on the disk's threads.

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};

use alluvium_log::{AppendError, Appended, Durability, LeaderRequest, Log};
use alluvium_segment::IoCall;
use testkit::{block_on, eventually};

use crate::batches::{NOW, batch};
use crate::disk::Disk;

fn append(log: &Log) -> impl Future<Output = Result<Appended, AppendError>> + use<> {
    log.append_as_leader_async(batch(&[(None, NOW.get())]), LeaderRequest::new(0.into()))
}

/// Blocks the matching calls until the sender is dropped. The receiver reports each of them.
fn stall(disk: &Disk, matches: fn(&IoCall<'_>) -> bool) -> (Sender<()>, Receiver<()>) {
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
