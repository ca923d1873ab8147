//! The order of a journaled log's syncs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{
    BrokerConfig, Copies, LeaderRequest, Log, LogConfig, LogManager, TopicPartition,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};
use alluvium_recovery::DurableOffset;
use alluvium_segment::{FilePool, Io, IoCall, IoHook, IoVerdict, files};
use parking_lot::Mutex;

use super::Journal;
use crate::disk::create_partition;

const SIDE_FILES: [&str; 2] = [DurableOffset::FILE_NAME, files::FIRST_SEGMENT];

/// Tracks the side files whose directory entries would survive a power failure.
#[derive(Default)]
struct SideFiles {
    dir: PathBuf,
    durable: Mutex<Vec<&'static str>>,
    /// The durable ones when the newest segment was created.
    at_roll: Mutex<Vec<&'static str>>,
}

impl IoHook for SideFiles {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let mut durable = self.durable.lock();
        match call {
            IoCall::SyncDir { path, .. } if path.ends_with("log-0") => {
                *durable = SIDE_FILES.into_iter().filter(|it| self.dir.join(it).exists()).collect();
            }
            IoCall::Remove { path, .. } => durable.retain(|it| !path.ends_with(it)),
            IoCall::Open { path, create: true, .. } if path.extension() == Some("log".as_ref()) => {
                self.at_roll.lock().clone_from(&durable);
            }
            _ => {}
        }
        IoVerdict::Proceed
    }
}

fn create_log(dir: &Path) -> (LogManager, Log, Arc<SideFiles>) {
    let side_files = Arc::new(SideFiles { dir: dir.join("log-0"), ..SideFiles::default() });
    let config = BrokerConfig::builder().log_dirs(vec![dir.into()]).build().unwrap();
    let (manager, _) = LogManager::options(config)
        .copies(Copies::Sole)
        .pool(FilePool::with_io(100, Io::with_hook(Arc::clone(&side_files) as _)))
        .journal(|disk, background| Journal::new(disk, background, true))
        .start()
        .unwrap();
    let partition = TopicPartition::new("log", 0);
    let log = create_partition(&manager, &partition, LogConfig::default()).unwrap();
    (manager, log, side_files)
}

fn append(log: &Log) {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    batch.append(&SimpleRecord::new().timestamp(SystemClock.now())).unwrap();
    let request = LeaderRequest::new(LeaderEpoch::new(0));
    log.append_as_leader(&mut batch.finish().unwrap().to_vec(), request).unwrap();
}

/// The journal lacks a segment's end until the next commit. If that end is a lost commit marker and
/// recovery keeps the next segment, part of a later atomic write joins the committed transaction.
#[test]
fn the_side_files_are_durable_before_the_second_segment_exists() {
    let dir = tempfile::tempdir().unwrap();
    let (_manager, log, side_files) = create_log(dir.path());
    append(&log);
    assert_eq!(log.roll().unwrap(), Offset::new(1));
    assert_eq!(*side_files.at_roll.lock(), SIDE_FILES);
}

/// A truncation inside the active segment renames nothing, so it need not fsync the directory.
#[test]
fn the_side_files_are_durable_before_a_roll_that_follows_a_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let (_manager, log, side_files) = create_log(dir.path());
    append(&log);
    log.roll().unwrap();
    append(&log);
    append(&log);
    log.flush(true).unwrap();
    log.truncate_to(Offset::new(2)).unwrap();
    append(&log);
    assert_eq!(log.roll().unwrap(), Offset::new(3));
    assert_eq!(*side_files.at_roll.lock(), SIDE_FILES);
}
