//! The order of a journaled log's syncs.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_log_manager::{
    BrokerConfig, Clock, Copies, LeaderRequest, LogConfig, LogManager, SystemClock, TopicPartition,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};
use alluvium_recovery::DurableOffset;
use alluvium_segment::{FilePool, Io, IoCall, IoHook, IoVerdict, files};

use super::Journal;
use crate::disk::create_partition;

/// Notices an fsync of `dir` while it has the side files, but no second segment.
struct SideFileSync {
    dir: PathBuf,
    is_seen: AtomicBool,
}

impl IoHook for SideFileSync {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let has = |name| self.dir.join(name).exists();
        if matches!(call, IoCall::SyncDir { path, .. } if path.ends_with("log-0"))
            && has(DurableOffset::FILE_NAME)
            && has(files::FIRST_SEGMENT)
            && !has("00000000000000000001.log")
        {
            self.is_seen.store(true, Ordering::SeqCst);
        }
        IoVerdict::Proceed
    }
}

/// The journal lacks a segment's end until the next commit. If that end is a lost commit marker and
/// recovery keeps the next segment, part of a later atomic write joins the committed transaction.
#[test]
fn the_side_files_are_durable_before_the_second_segment_exists() {
    let dir = tempfile::tempdir().unwrap();
    let sync = Arc::new(SideFileSync { dir: dir.path().join("log-0"), is_seen: false.into() });
    let config = BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build().unwrap();
    let (manager, _) = LogManager::options(config)
        .copies(Copies::Sole)
        .pool(FilePool::with_io(100, Io::with_hook(Arc::clone(&sync) as _)))
        .journal(|disk, background| Journal::new(disk, background, true))
        .start()
        .unwrap();
    let partition = TopicPartition::new("log", 0);
    let log = create_partition(&manager, &partition, LogConfig::default()).unwrap();
    log.track_start();

    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    batch.append(&SimpleRecord::new().timestamp(SystemClock.now())).unwrap();
    let request = LeaderRequest::new(LeaderEpoch::new(0));
    log.append_as_leader(&mut batch.finish().unwrap().to_vec(), request).unwrap();
    assert_eq!(log.roll().unwrap(), Offset::new(1));
    assert!(sync.is_seen.load(Ordering::SeqCst));
}
