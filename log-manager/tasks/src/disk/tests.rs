//! Tests of a disk's lanes, calls and timers.

use std::sync::mpsc::{Sender, channel};
use std::thread;

use testkit::{block_on, eventually};

use super::*;
use crate::Task;

/// Returns work that blocks until the sender is dropped.
fn stall() -> (Sender<()>, impl FnOnce() + Send) {
    let (sender, receiver) = channel();
    (sender, move || receiver.iter().for_each(drop))
}

#[test]
fn a_stalled_lane_has_few_threads_and_delays_no_other_lane_or_disk() {
    let (bad, good) = (Disk::nth(101, 0), Disk::nth(101, 1));
    let stalled = (0..100).map(|_| stall()).map(|it| (it.0, bad.run(Lane::Commit, it.1)));
    let (senders, calls): (Vec<_>, Vec<_>) = stalled.unzip();
    assert_eq!(Disk::of(101).pool(Lane::Commit).threads(), 16);
    assert_eq!(block_on(bad.run(Lane::Append, || 1)) + block_on(good.run(Lane::Commit, || 2)), 3);
    eventually(|| good.oldest_pending().is_none());
    assert!(bad.oldest_pending().is_some());
    drop(senders);
    calls.into_iter().for_each(block_on);
    eventually(|| bad.oldest_pending().is_none() && bad.pool(Lane::Commit).threads() == 0);
}

#[test]
fn calls_with_one_key_keep_their_order_and_a_dropped_one_is_released_at_once() {
    let (disk, order, (sender, wait)) = (Disk::of(102), Arc::new(Mutex::new(Vec::new())), stall());
    let _first = disk.run_in_order(Lane::Append, 7, wait);
    let push = |number| {
        let order = Arc::clone(&order);
        disk.run_in_order(Lane::Append, 7, move || order.lock().push(number))
    };
    let kept: Vec<_> = (0..100).map(push).collect::<Vec<_>>().into_iter().step_by(2).collect();
    assert_eq!((Arc::strong_count(&order), disk.pool(Lane::Append).threads()), (51, 1));
    drop((push(100).uncancellable(), sender));
    kept.into_iter().chain([push(102)]).for_each(block_on);
    assert_eq!(*order.lock(), (0..=102).step_by(2).collect::<Vec<_>>());
}

#[test]
fn withdrawing_the_first_call_of_a_key_lets_the_next_one_run() {
    let (disk, (sender, wait)) = (Disk::of(103), stall());
    disk.spawn(Lane::Background, wait);
    let [first, second] = [1, 2].map(|it| disk.run_in_order(Lane::Background, 7, move || it));
    drop((first, sender));
    assert_eq!(block_on(second), 2);
}

#[test]
fn a_panic_reaches_only_its_caller() {
    let disk = Disk::of(104);
    let call = disk.run_in_order(Lane::Read, 7, || panic!("in a call"));
    assert!(thread::spawn(|| block_on::<()>(call)).join().is_err());
    assert_eq!(block_on(disk.run_in_order(Lane::Read, 7, || 1)), 1);
}

#[test]
fn the_timers_of_a_disk_fire_while_many_others_are_stalled() {
    let executors: Vec<_> = (0..20).map(|it| Disk::nth(105, it).background().unwrap()).collect();
    let stalled = executors[1..].iter().map(|it| {
        let (sender, wait) = stall();
        it.after(0, Task::new("stall", wait));
        sender
    });
    let (_senders, (sender, receiver)): (Vec<_>, _) = (stalled.collect(), channel());
    executors[0].after(1, Task::new("reply", move || sender.send("done").unwrap()));
    assert_eq!(receiver.recv_timeout(Duration::from_secs(60)), Ok("done"));
}

#[test]
fn a_burst_of_blocking_calls_wakes_a_thread_for_each() {
    let disk = Disk::of(122);
    // The first round starts the threads, and the later ones find them asleep.
    for _ in 0..50 {
        let all = Arc::new(std::sync::Barrier::new(8));
        let calls =
            [(); 8].map(|()| Arc::clone(&all)).map(|it| disk.run(Lane::Read, move || it.wait()));
        assert_eq!(calls.map(block_on).iter().filter(|it| it.is_leader()).count(), 1);
    }
}

#[test]
fn a_caller_runs_its_call_only_on_an_idle_lane_and_later_calls_follow_it() {
    let (disk, own) = (Disk::of(121), thread::current().id());
    let inner = disk.clone();
    let call = disk.run_in_order_or_block(Lane::Commit, 7, move || {
        let next = inner.run_in_order_or_block(Lane::Commit, 7, || thread::current().id());
        (thread::current().id(), next)
    });
    let (first, next) = block_on(call);
    assert_eq!(first, own);
    assert_ne!(block_on(next), own);
}
