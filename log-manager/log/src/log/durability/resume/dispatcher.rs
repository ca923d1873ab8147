//! Runs the pacers of all log directories on a few threads.
//!
//! One thread checks the pacers while any log has a backlog, and hands their I/O to their disks.
//! The log's `Background` is not used: it may run inline in an append, and writeback would delay
//! its `flush.ms` timers.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use alluvium_tasks::{Disk, Lane};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Backlog;
use super::pacer::{PAUSE, Pacer, Turn, Work};

/// The dispatcher thread runs exactly while this is not empty.
static DIRS: Mutex<BTreeMap<Key, Dir>> = Mutex::new(BTreeMap::new());
static TURN_ENDED: Condvar = Condvar::new();

/// A disk's ID and a log directory.
type Key = ((u64, usize), Arc<Path>);

struct Dir {
    disk: Disk,
    pacer: Pacer,
    is_running: bool,
    /// The earliest start of the next turn.
    turn_at: Instant,
}

/// Queues a log, which is not due before `delay`. Returns `false` if no thread can be started.
pub(super) fn add(
    disk: &Disk,
    dir: &Path,
    backlog: &Arc<Backlog>,
    work: Work,
    delay: Duration,
) -> bool {
    let mut dirs = DIRS.lock();
    if dirs.is_empty() && thread::Builder::new().name("log-resume".into()).spawn(run).is_err() {
        return false;
    }
    let new = || Dir {
        disk: disk.clone(),
        pacer: Pacer::default(),
        is_running: false,
        turn_at: Instant::now(),
    };
    dirs.entry((disk.id(), dir.into())).or_insert_with(new).pacer.add(backlog, work, delay);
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

/// Returns the turns that are due. A directory has at most one in its disk's queue.
fn take_turns(dirs: &mut BTreeMap<Key, Dir>, now: Instant) -> Vec<(Disk, Key, Turn)> {
    let rested = dirs.iter_mut().filter(|(_, it)| !it.is_running && it.turn_at <= now);
    let turns = rested.filter_map(|(key, dir)| {
        let turn = dir.pacer.take_turn(now)?;
        dir.is_running = true;
        Some((dir.disk.clone(), key.clone(), turn))
    });
    turns.collect()
}

fn start((disk, key, mut turn): (Disk, Key, Turn)) {
    disk.spawn(Lane::Resume, move || {
        // The panic hook has already reported any panic.
        let rest = catch_unwind(AssertUnwindSafe(|| turn.run())).unwrap_or(PAUSE);
        if let Some(dir) = DIRS.lock().get_mut(&key) {
            (dir.is_running, dir.turn_at) = (false, Instant::now() + rest);
        }
        TURN_ENDED.notify_one();
    });
}

#[test]
fn stalled_devices_hold_few_threads_and_block_no_other_device() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    const MAX_TURNS_PER_DEVICE: usize = 4;
    static STALL: Mutex<()> = Mutex::new(());
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let queue = |device: u64, dir: u64, work: Box<dyn FnOnce() + Send>| {
        let backlog = Backlog::new(Some(0), super::MIN_BYTES);
        assert!(add(
            &Disk::of(u64::MAX - device),
            dir.to_string().as_ref(),
            &backlog,
            Work::of(work),
            Duration::ZERO
        ));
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
