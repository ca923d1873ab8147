//! Slow disk operations must not block appends.
//!
//! Each system call under test is blocked until another thread completes an append. That would
//! deadlock if the call held the writer lock.

use std::io::ErrorKind;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use alluvium_log::Log;
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_segment::IoCall;

use crate::batches::{NOW, batch, l3};
use crate::disk::{Disk, append, append_segments, bases, follow};
use crate::segment_replacement::{first_two, three_sealed, with_three_sealed};

/// Blocks the system calls of one thread.
struct Held {
    thread: ThreadId,
    ask: Sender<()>,
    answered: Mutex<Receiver<()>>,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Held {
    /// Waits for an append.
    fn before(&self, call: &IoCall<'_>) {
        let waits = match call {
            IoCall::Sync { .. } => "sync",
            IoCall::SyncDir { .. } => "sync-dir",
            IoCall::Rename { .. } => "rename",
            IoCall::Remove { .. } => "remove",
            _ => return,
        };
        if thread::current().id() == self.thread {
            self.ask.send(()).unwrap();
            // The timeout only turns a deadlock into a failure.
            let answered = self.answered.lock().unwrap();
            answered.recv_timeout(Duration::from_secs(60)).expect(waits);
            self.calls.lock().unwrap().push(waits.to_owned());
        }
    }
}

/// Runs `work`, requiring a concurrent append to complete during each slow system call. Returns
/// those calls.
fn appends_beside(disk: &Disk, log: &Log, work: impl FnOnce()) -> Vec<String> {
    let ((ask, asked), (answer, answered)) = (channel(), channel());
    let (answered, calls) = (Mutex::new(answered), Arc::default());
    let held = Held { thread: thread::current().id(), ask, answered, calls: Arc::clone(&calls) };
    let before = log.log_end_offset().get();
    thread::scope(|scope| {
        scope.spawn(move || {
            while asked.recv() == Ok(()) {
                append(log, &batch(&[(None, NOW.get())]));
                answer.send(()).unwrap();
            }
        });
        disk.faults.watch(move |call| held.before(call));
        work();
        // Dropping the hook closes the channel and ends the appending thread.
        disk.faults.clear();
    });
    let calls = std::mem::take(&mut *calls.lock().unwrap());
    let appended = log.log_end_offset().get() - before;
    assert_eq!(usize::try_from(appended).unwrap(), calls.len(), "one append for each call");
    calls
}

fn count(calls: &[String], wanted: &str) -> usize {
    calls.iter().filter(|call| *call == wanted).count()
}

/// Replaces two segments with one. Each has three files.
#[test]
fn replacement_does_not_block_appends() {
    let (disk, log) = with_three_sealed();
    let replacement = first_two(&log);
    let calls =
        appends_beside(&disk, &log, || log.cleaning().replace_segments(replacement).unwrap());
    assert_eq!(count(&calls, "sync-dir"), 3, "{calls:?}");
    assert!(count(&calls, "rename") >= 12, "{calls:?}");
    assert_eq!(bases(&log), [0, 6, 9]);
    let log = disk.reopen(log);
    assert_eq!(bases(&log), [0, 6, 9]);
}

/// A concurrent roll adds to the segment list that the replacement is changing.
#[test]
fn segments_rolled_during_a_replacement_are_kept() {
    let (disk, log) = with_three_sealed();
    let replacement = first_two(&log);
    let rolling = log.clone();
    disk.faults.watch(move |call| {
        if matches!(call, IoCall::SyncDir { .. }) {
            append(&rolling, &batch(&[(None, NOW.get())]));
            rolling.roll().unwrap();
        }
    });
    log.cleaning().replace_segments(replacement).unwrap();
    disk.faults.clear();
    assert_eq!(bases(&log), [0, 6, 9, 10, 11, 12]);
}

/// Holding the writer lock across these fsyncs would stall appends for the whole run.
#[test]
fn retention_does_not_block_appends() {
    const COUNT: usize = 100;
    let disk = Disk::with(|config| config.retention_bytes(Some(0)));
    let log = disk.open_clean();
    append_segments(&log, COUNT.try_into().unwrap());
    disk.tasks.run_due();
    log.update_high_watermark(log.log_end_offset()).unwrap();
    let calls = appends_beside(&disk, &log, || {
        assert_eq!(log.delete_old_segments().unwrap(), COUNT);
    });
    assert!(count(&calls, "rename") >= 3 * COUNT, "{calls:?}");
    assert_eq!(bases(&log)[0], i64::try_from(COUNT).unwrap());
    let calls = appends_beside(&disk, &log, || {
        disk.clock.advance_ms(1000);
        disk.tasks.run_due();
    });
    assert!(count(&calls, "remove") >= 3 * COUNT, "{calls:?}");
    assert!(!disk.names().iter().any(|name| name.ends_with(".deleted")));
}

/// Covers the first flush, a roll and the background flush after it.
#[test]
fn flushes_do_not_block_appends_and_rolls_do_not_sync() {
    let (disk, log) = Disk::with_log();
    follow(&log, &l3()[0]);
    let calls = appends_beside(&disk, &log, || log.flush(false).unwrap());
    assert!(count(&calls, "sync") >= 1 && count(&calls, "sync-dir") >= 1, "{calls:?}");
    disk.faults.calls.lock().unwrap().clear();
    log.roll().unwrap();
    assert_eq!(*disk.faults.calls.lock().unwrap(), [""; 0]);
    let calls = appends_beside(&disk, &log, || {
        disk.tasks.run_due();
    });
    assert!(count(&calls, "sync") >= 1 && count(&calls, "sync-dir") >= 1, "{calls:?}");
    log.assign_epoch(LeaderEpoch::new(9), log.log_end_offset()).unwrap();
    let calls = appends_beside(&disk, &log, || {
        disk.tasks.run_due();
    });
    assert!(count(&calls, "rename") >= 1, "the epochs: {calls:?}");
}

/// Closing waits for the segment deletion in progress. Appends are rejected meanwhile.
#[test]
fn closing_stops_retention_at_the_next_segment() {
    let disk = Disk::with(|config| config.retention_bytes(Some(0)));
    let log = three_sealed(&disk);
    let ((begin, begun), closing) = (channel(), log.clone());
    let closer = thread::spawn(move || {
        begun.recv().unwrap();
        closing.close().unwrap()
    });
    let watched = log.clone();
    disk.faults.watch(move |call| {
        if let IoCall::Rename { to, .. } = call
            && to.ends_with("00000000000000000000.log.deleted")
        {
            begin.send(()).unwrap();
            // Fail instead of hanging if the close never starts.
            testkit::eventually(|| watched.cleaning().view().is_err());
        }
    });
    let deleted = log.delete_old_segments();
    assert!(deleted.is_err(), "{deleted:?}");
    let closed = closer.join().unwrap();
    disk.faults.clear();
    assert!(closed.clean);
    assert_eq!(closed.log_start_offset, Offset::new(9));
    drop(log);
    let log = disk.options().state(closed.into()).open(disk.dir()).unwrap();
    assert_eq!((bases(&log), log.log_start_offset()), (vec![3, 6, 9], Offset::new(9)));
}

/// The caller may reopen the directory even after a failed close, so the old log must not touch it.
#[test]
fn nothing_runs_in_the_background_of_a_log_whose_close_has_failed() {
    // Preallocation makes the close truncate the active segment.
    let disk = Disk::with(|config| config.retention_bytes(Some(0)).preallocate(true));
    let log = three_sealed(&disk);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    append(&log, &batch(&[(None, NOW.get())]));
    assert!(log.delete_old_segments().unwrap() > 0);
    let is_marked = |name: &String| name.ends_with(".deleted");
    let marked = disk.names().into_iter().filter(is_marked).count();
    disk.faults.fail_once(ErrorKind::Other, |call| matches!(call, IoCall::SetLen { .. }));
    log.close().unwrap_err();
    disk.clock.advance_ms(1000);
    disk.tasks.run_due();
    assert!(marked > 0);
    assert_eq!(disk.names().into_iter().filter(is_marked).count(), marked);
}
