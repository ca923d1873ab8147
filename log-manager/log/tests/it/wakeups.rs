//! The events that wake threads and futures waiting on a log.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Instant;

use alluvium_log::Log;
use alluvium_record_format::Offset;
use alluvium_segment::IoCall;

use crate::batches::{NOW, batch, l3};
use crate::disk::{Disk, append, follow};

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns `true` if `work` wakes a pending future. Asserts that a thread also sees the change.
fn wakes<T>(log: &Log, work: impl FnOnce() -> T) -> bool {
    let seen = log.version();
    let count = Arc::new(Count::default());
    let waker = Waker::from(Arc::clone(&count));
    let mut context = Context::from_waker(&waker);
    let mut changed = pin!(log.changed(seen));
    assert!(changed.as_mut().poll(&mut context).is_pending());
    thread::scope(|scope| {
        // The thread may or may not be blocked yet. `schedules::waiting` covers the interleavings.
        let waiting = scope.spawn(|| log.wait_for_change(seen, None));
        work();
        assert!(waiting.join().unwrap());
    });
    let is_ready = matches!(changed.poll(&mut context), Poll::Ready(now) if now > seen);
    is_ready && count.0.load(Ordering::SeqCst) == 1
}

#[test]
fn every_visible_change_wakes_waiters() {
    let (_disk, log) = Disk::with_log();
    assert!(wakes(&log, || append(&log, &batch(&[(None, NOW.get())]))));
    let follower = Disk::new();
    let followed = follower.open_clean();
    assert!(wakes(&followed, || follow(&followed, &l3()[0])));
    assert!(wakes(&log, || log.update_high_watermark(Offset::new(1)).unwrap()));
    append(&log, &batch(&[(None, NOW.get())]));
    assert!(wakes(&log, || log.increment_high_watermark(Offset::new(2)).unwrap()));
    // Deleting an open transaction's records can advance the last stable offset.
    assert!(wakes(&log, || log.increment_log_start_offset(Offset::new(1)).unwrap()));
    assert!(wakes(&log, || log.truncate_to(Offset::new(1)).unwrap()));
    assert!(wakes(&log, || log.truncate_fully_and_start_at(Offset::new(5), None).unwrap()));
    assert!(wakes(&log, || log.close().unwrap()));
}

#[test]
fn disk_failure_and_abandonment_wake_waiters() {
    let (disk, log) = Disk::with_log();
    append(&log, &batch(&[(None, NOW.get())]));
    disk.faults.fail_once(std::io::ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
    assert!(wakes(&log, || log.flush(false).unwrap_err()));
    let other = Disk::new();
    let log = other.open_clean();
    assert!(wakes(&log, || log.hosting().abandon()));
}

#[test]
fn reads_and_flushes_do_not_wake_waiters() {
    let (_disk, log) = Disk::with_log();
    append(&log, &batch(&[(None, NOW.get())]));
    let seen = log.version();
    log.flush(false).unwrap();
    log.read(Offset::new(0), 100, alluvium_log::Isolation::LogEnd, true).unwrap();
    assert!(!log.wait_for_change(seen, Some(Instant::now())));
}
