//! The manifest of an only copy matches its segments at every step of a swap.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_cleaner::clean_log;
use alluvium_log_manager::tasks::Inline;
use alluvium_log_manager::{Copies, Isolation, Log, LogConfig, ReadOptions, RecordReader};
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::{FilePool, Io, IoCall, IoHook, IoVerdict};

use crate::crash::Crash;
use crate::support::batch;

/// Fails the writes and renames from the point of a crash on, as a full disk does.
struct FullDisk(Arc<Crash>);

impl IoHook for FullDisk {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if matches!(call, IoCall::Write { .. } | IoCall::Rename { .. })
            && matches!(self.0.before(call), IoVerdict::Fail(_))
        {
            return IoVerdict::Fail(ErrorKind::StorageFull.into());
        }
        IoVerdict::Proceed
    }
}

#[test]
fn neither_a_crash_nor_a_full_disk_during_compaction_causes_a_false_loss() {
    for is_full in [false, true] {
        assert!((0..1000).find(|calls| completes(*calls, is_full)) > Some(10));
    }
}

/// Interrupts a second compaction after `calls` system calls. Returns whether it needed fewer.
fn completes(calls: usize, is_full: bool) -> bool {
    let (dir, crash) =
        (tempfile::tempdir().unwrap(), Arc::new(Crash { left: AtomicUsize::new(usize::MAX) }));
    let hook: Arc<dyn IoHook> =
        if is_full { Arc::new(FullDisk(Arc::clone(&crash))) } else { Arc::clone(&crash) as _ };
    let path = dir.path().join("t-0");
    let open = |io| {
        let config = LogConfig::builder().properties([("cleanup.policy", "compact")]).unwrap();
        let options = Log::options().config(config.build().unwrap()).copies(Copies::Sole);
        options
            .background(Arc::new(Inline::default()))
            .pool(FilePool::with_io(64, io))
            .open(&path)
            .unwrap()
    };
    let log = open(Io::with_hook(hook));
    log.hosting().track_start();
    for (offset, key) in (0..).zip(["a", "b", "b", "a"]) {
        log.append_as_follower(&batch(offset, &[(key, Some("1"))]), LeaderEpoch::new(0)).unwrap();
        log.roll().unwrap();
        log.flush(true).unwrap();
        if offset == 2 {
            clean_log(&log).unwrap();
        }
    }
    assert_eq!(
        Ledger::read(&Io::new(), &path).unwrap().manifest.end_offset(),
        Some(Offset::new(3))
    );
    crash.left.store(calls, Ordering::Relaxed);
    let is_complete = clean_log(&log).is_ok() && crash.left.load(Ordering::Relaxed) > 0;
    let check = |reader: RecordReader| {
        let offsets: Vec<_> = reader.into_iter().map(|it| it.unwrap().offset.get()).collect();
        assert!(offsets.ends_with(&[2, 3]), "{offsets:?} after {calls} calls");
    };
    if is_full {
        assert_eq!(log.missing_offsets().unwrap(), [], "after {calls} calls");
        check(log.reader(ReadOptions::new().isolation(Isolation::LogEnd)));
    }
    drop(log);
    check(RecordReader::open(&path, ReadOptions::new().isolation(Isolation::LogEnd)).unwrap());
    let log = open(Io::new());
    assert_eq!(log.missing_offsets().unwrap(), [], "after {calls} calls");
    check(log.reader(ReadOptions::new().isolation(Isolation::LogEnd)));
    is_complete
}
