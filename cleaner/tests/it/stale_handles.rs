//! Handles, scans and replicas that are outdated by the time they are used.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanOptions, clean};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogConfig, LogManager, ManagerError, NewLog, ReadOptions,
    TopicPartition,
};
use alluvium_recovery::{LoadConfig, load};
use alluvium_segment::replace::Replacement;
use alluvium_segment::{
    ActiveSegment, Birth, DirLock, FileKind, FilePool, PartitionDir, Segment, SegmentConfig,
    SegmentError, Suffix,
};

const CONFIG: SegmentConfig = SegmentConfig::new();

fn batch(offset: i64) -> Vec<u8> {
    crate::support::batch(offset, &[("k", Some("v"))])
}

fn partition(root: &Path) -> Arc<PartitionDir> {
    fs::create_dir(root.join("t-0")).unwrap();
    PartitionDir::open(&root.join("t-0"), &DirLock::acquire(root).unwrap(), &FilePool::new(16))
        .unwrap()
}

fn sealed(
    dir: &Arc<PartitionDir>,
    base: i64,
    suffix: Suffix,
) -> Result<Arc<Segment>, SegmentError> {
    let mut active =
        ActiveSegment::create_suffixed(dir, base.into(), suffix, CONFIG, Birth::default())?;
    active.append(&batch(base)).and_then(|_| active.seal())
}

fn extend(segment: &Arc<Segment>) -> Result<(), SegmentError> {
    let mut active = ActiveSegment::reopen(Arc::clone(segment), CONFIG, Birth::default())?;
    active.append(&batch(active.next_offset().get())).and_then(|_| active.flush())
}

fn offsets(log: &Log) -> Vec<i64> {
    log.reader(ReadOptions::new().isolation(Isolation::LogEnd))
        .into_iter()
        .map(|it| it.unwrap().offset.get())
        .collect()
}

#[test]
fn a_replacement_excludes_appends_to_its_old_segment() {
    let root = tempfile::tempdir().unwrap();
    let dir = partition(root.path());
    let [old, new] = [Suffix::None, Suffix::Cleaned].map(|it| sealed(&dir, 0, it).unwrap());
    let prepare = || Replacement::new(&dir, vec![new.clone()], vec![old.clone()]).unwrap();
    let mut outdated = prepare();
    extend(&old).unwrap();
    assert!(outdated.to_swap().is_err());
    let inside = sealed(&dir, 1, Suffix::Cleaned).unwrap();
    assert!(inside.rename(Suffix::None).is_err() && old.rename(Suffix::Cleaned).is_err());
    inside.delete_files().and_then(|()| extend(&new)).unwrap();
    prepare().to_swap().unwrap();
    assert!(extend(&old).is_err());

    let loaded =
        load(&dir, &LoadConfig::new(0.into()), &mut |_| ControlFlow::Continue(())).unwrap();
    extend(&loaded.segments[0]).unwrap();
    assert_eq!(fs::read(old.path(FileKind::Log)).unwrap(), [0, 1, 2].map(batch).concat());
}

#[test]
fn a_torn_segment_needs_recovery() {
    let root = tempfile::tempdir().unwrap();
    let dir = partition(root.path());
    fs::write(dir.path().join("00000000000000000000.log"), [0; 4096]).unwrap();
    assert!(sealed(&dir, 5, Suffix::None).unwrap_err().to_string().contains("needs recovery"));
    let segment = Segment::open(&dir, 0.into(), CONFIG).unwrap();
    segment.recover().unwrap();
    extend(&segment).unwrap();
}

#[test]
fn an_offline_run_needs_a_compacted_topic_and_leaves_no_apparent_loss() {
    let root = tempfile::tempdir().unwrap();
    let dir = partition(root.path());
    let segments = [0, 1, 2, 3].map(|it| sealed(&dir, it, Suffix::None).unwrap());
    let options = CleanOptions::new(0.into(), 3.into(), 0.into()).segment_bytes(1);
    assert!(clean(&segments, &options.clone().topic(&LogConfig::default())).is_err());
    clean(&segments, &options).unwrap();
    drop((segments, dir));
    let log = Log::options().copies(Copies::Sole).open(root.path().join("t-0")).unwrap();
    assert_eq!(offsets(&log), [2, 3]);
}

#[test]
fn a_config_without_a_retention_keeps_the_stored_one() {
    let root = tempfile::tempdir().unwrap();
    let open = || Log::options().open(root.path().join("t-0")).unwrap();
    let config = |pair| LogConfig::from_properties([pair]).unwrap();
    open().alter_config(config(("retention.ms", "-1"))).unwrap();
    let log = open();
    log.alter_config(config(("max.message.bytes", "5000"))).unwrap();
    let live = log.config();
    drop(log);
    assert_eq!((live.retention_ms(), live), (None, open().config()));
}

#[test]
fn a_future_replica_is_promoted_only_with_the_records_of_its_log() {
    let root = tempfile::tempdir().unwrap();
    let dirs = ["a", "b"].map(|it| root.path().join(it));
    let manager =
        LogManager::start(BrokerConfig::builder().log_dirs(dirs.to_vec()).build().unwrap())
            .unwrap();
    let name = TopicPartition::new("t", 0);
    let log = manager.get_or_create(&name, &NewLog::new()).unwrap();
    let future = dirs.iter().find_map(|it| manager.create_future(&name, it).ok()).unwrap();
    let append = |log: &Log, offset| log.append_as_follower(&batch(offset), 0.into()).map(drop);
    (0..3).try_for_each(|it| append(&log, it).and(append(&future, it))).unwrap();
    log.truncate_to(2.into()).unwrap();
    append(&log, 2).unwrap();
    assert!(matches!(manager.promote_future(&name), Err(ManagerError::NotCaughtUp { .. })));
    append(&future, 2).unwrap();
    log.advance_high_watermark().and_then(|_| log.increment_log_start_offset(1.into())).unwrap();
    assert_eq!(offsets(&manager.promote_future(&name).unwrap()), [1, 2]);
    manager.stop(None).unwrap();
    assert!(manager.alter_topic_config("t", LogConfig::default()).is_err());
}
