//! Runs the pacers of all log directories on a few threads.
//!
//! One thread checks the pacers while any log has a backlog, and hands their I/O to a pool. The
//! log's `Background` is not used: it may run inline in an append, and writeback would delay its
//! `flush.ms` timers.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use alluvium_tasks::ElasticPool;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Backlog;
use super::pacer::{PAUSE, Pacer, Turn};
use crate::Task;

/// The most turns that run on one device, and so the most threads that a stalled disk holds.
const MAX_TURNS_PER_DEVICE: usize = 4;
/// The most turns that run in the process, apart from slow ones. One disk can have a device ID for
/// each directory, as with Btrfs subvolumes.
const MAX_TURNS: usize = 16;
/// The time after which a turn no longer keeps those of other devices from starting.
const SLOW: Duration = Duration::from_secs(1);

/// The dispatcher thread runs exactly while this is not empty.
static DIRS: Mutex<BTreeMap<Key, Dir>> = Mutex::new(BTreeMap::new());
static TURN_ENDED: Condvar = Condvar::new();
/// [`admits`] bounds the threads.
static POOL: ElasticPool = ElasticPool::new("log-resume-io", usize::MAX);

/// A device ID and a log directory.
type Key = (u64, Arc<Path>);

struct Dir {
    pacer: Pacer,
    is_running: bool,
    /// The start of the running turn, or else the earliest start of the next.
    turn_at: Instant,
}

/// Queues a log, which is not due before `delay`. Returns `false` if no thread can be started.
pub(super) fn add(dir: &Path, backlog: &Arc<Backlog>, advance: Task, delay: Duration) -> bool {
    let mut dirs = DIRS.lock();
    if dirs.is_empty() && thread::Builder::new().name("log-resume".into()).spawn(run).is_err() {
        return false;
    }
    let new = || Dir { pacer: Pacer::default(), is_running: false, turn_at: Instant::now() };
    dirs.entry((backlog.device, dir.into())).or_insert_with(new).pacer.add(backlog, advance, delay);
    true
}

fn run() {
    let mut dirs = DIRS.lock();
    loop {
        let now = Instant::now();
        dirs.retain(|_, it| it.is_running || it.turn_at > now || !it.pacer.is_empty());
        if dirs.is_empty() {
            return;
        }
        let turns = take_turns(&mut dirs, now);
        if turns.is_empty() {
            TURN_ENDED.wait_for(&mut dirs, PAUSE);
        } else {
            MutexGuard::unlocked(&mut dirs, || turns.into_iter().for_each(start));
        }
    }
}

/// Returns the turns that can start. The directory that has waited longest goes first.
fn take_turns(dirs: &mut BTreeMap<Key, Dir>, now: Instant) -> Vec<(Key, Turn)> {
    let running = dirs.iter().filter(|(_, it)| it.is_running);
    let mut running: Vec<_> = running.map(|(key, it)| (key.0, now - it.turn_at)).collect();
    let mut rested: Vec<_> =
        dirs.iter_mut().filter(|(_, it)| !it.is_running && it.turn_at <= now).collect();
    rested.sort_by_key(|(_, it)| it.turn_at);
    let mut turns = Vec::new();
    for (key, dir) in rested {
        if admits(&running, key.0)
            && let Some(turn) = dir.pacer.take_turn(now)
        {
            (dir.is_running, dir.turn_at) = (true, now);
            running.push((key.0, Duration::ZERO));
            turns.push((key.clone(), turn));
        }
    }
    turns
}

/// Returns whether a turn may start on `device`, given the device and age of each running turn.
fn admits(running: &[(u64, Duration)], device: u64) -> bool {
    running.iter().filter(|it| it.0 == device).count() < MAX_TURNS_PER_DEVICE
        && running.iter().filter(|it| it.1 < SLOW).count() < MAX_TURNS
}

fn start((key, mut turn): (Key, Turn)) {
    POOL.run(move || {
        // The panic hook has already reported any panic.
        let rest = catch_unwind(AssertUnwindSafe(|| turn.run())).unwrap_or(PAUSE);
        if let Some(dir) = DIRS.lock().get_mut(&key) {
            (dir.is_running, dir.turn_at) = (false, Instant::now() + rest);
        }
        TURN_ENDED.notify_one();
        ControlFlow::Break(())
    });
}

#[test]
fn stalled_devices_hold_few_threads_and_block_no_other_device() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    static STALL: Mutex<()> = Mutex::new(());
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let queue = |device: u64, dir: u64, work: Box<dyn FnOnce() + Send>| {
        let backlog = Backlog::new(u64::MAX - device, Some(0), super::MIN_BYTES);
        assert!(add(dir.to_string().as_ref(), &backlog, Task::new("test", work), Duration::ZERO));
        backlog
    };
    let (stall, started) = (STALL.lock(), || STARTED.load(Ordering::SeqCst));
    let wait = || drop((STARTED.fetch_add(1, Ordering::SeqCst), STALL.lock()));
    let _stalled: Vec<_> = (0..200).map(|dir| queue(dir % 5, dir, Box::new(wait))).collect();
    testkit::eventually(|| started() >= 5 * MAX_TURNS_PER_DEVICE);
    let (advanced, has_advanced) = std::sync::mpsc::channel();
    let _healthy = queue(5, 0, Box::new(move || advanced.send(()).unwrap()));
    has_advanced.recv_timeout(Duration::from_secs(60)).unwrap();
    assert_eq!(started(), 5 * MAX_TURNS_PER_DEVICE);
    drop(stall);
    testkit::eventually(|| started() == 200);
}
