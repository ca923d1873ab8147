//! What a directory records binds `load`, `clean`, `Log` and `LogManager` alike.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanError, CleanOptions, clean};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogConfig, LogManager, NewLog, ReadOptions,
    TopicPartition,
};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Position, SimpleRecord, Timestamp, Uuid,
};
use alluvium_recovery::{
    LoadConfig, LoadError, LoadedLog, MetaProperties, PartitionMetadata, journal, load, plan,
};
use alluvium_segment::{ActiveSegment, Birth, DirLock, FilePool, PartitionDir, files};
use tempfile::{TempDir, tempdir};

const NOW: Timestamp = Timestamp::new(1_700_000_000_000);
const DEFAULTS: LoadConfig = LoadConfig::new(NOW);
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// Whether a manager hosts the log, and its copies.
type Host = (bool, Copies);
const HOSTS: [Host; 4] = [
    (false, Copies::Sole),
    (true, Copies::Sole),
    (false, Copies::Replicated),
    (true, Copies::Replicated),
];

fn batch(offset: i64, value: Option<&[u8]>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchSettings::new(offset.into()));
    let record = SimpleRecord::new().timestamp(NOW).key(b"k");
    builder.append(&value.map_or(record, |it| record.value(it))).unwrap();
    builder.finish().unwrap().to_vec()
}

/// Runs `work` on the open log, and shuts down cleanly.
fn with_log<T>(root: &Path, (is_managed, copies): Host, work: impl FnOnce(&Log) -> T) -> T {
    if !is_managed {
        let log = Log::options().copies(copies).open(root.join("t-0")).unwrap();
        let result = work(&log);
        log.close().unwrap();
        return result;
    }
    let config = BrokerConfig::builder().log_dirs(vec![root.into()]).build().unwrap();
    let manager = LogManager::options(config).copies(copies).start().unwrap().0;
    let log = manager.get_or_create(&TopicPartition::new("t", 0), &NewLog::new()).unwrap();
    let result = work(&log);
    manager.stop(None).unwrap();
    result
}

/// Writes three segments of three tombstones, and commits `committed` of them.
fn written(host: Host, settings: &[(&str, &str)], committed: i64) -> TempDir {
    let root = tempdir().unwrap();
    with_log(root.path(), host, |log| {
        if !settings.is_empty() {
            log.alter_config(settings.iter().map(|it| (it.0, Some(it.1)))).unwrap();
        }
        for offset in 0..9 {
            if offset > 0 && offset % 3 == 0 {
                log.roll().unwrap();
            }
            log.append_as_follower(&batch(offset, None), 0.into()).unwrap();
            if offset < committed {
                log.advance_high_watermark().unwrap();
            }
        }
    });
    root
}

fn partition(root: &Path) -> Arc<PartitionDir> {
    fs::create_dir_all(root.join("t-0")).unwrap();
    let lock = DirLock::acquire(root).unwrap();
    PartitionDir::open(&root.join("t-0"), &lock, &FilePool::new(16)).unwrap()
}

fn loaded(root: &Path, config: LoadConfig) -> LoadedLog {
    load(&partition(root), &config, &mut |_| ControlFlow::Continue(())).unwrap()
}

fn active(root: &Path, config: LoadConfig) -> ActiveSegment {
    let last = loaded(root, config).segments.pop().unwrap();
    ActiveSegment::reopen(last, config.segment, Birth::default()).unwrap()
}

fn flip(root: &Path, base: i64, position: usize, mask: u8) {
    let path = root.join(format!("t-0/{base:020}.log"));
    let mut bytes = fs::read(&path).unwrap();
    bytes[position] ^= mask;
    fs::write(path, bytes).unwrap();
}

/// Returns the files as a process crash would leave them.
fn crashed(root: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    fs::create_dir(copy.path().join("t-0")).unwrap();
    for dir in ["", "t-0"] {
        for name in testkit::names(root.join(dir)) {
            // A directory or a renamed temporary file is skipped.
            drop(fs::copy(root.join(dir).join(&name), copy.path().join(dir).join(name)));
        }
    }
    copy
}

fn offsets(log: &Log) -> Vec<i64> {
    log.reader(ReadOptions::new().isolation(Isolation::LogEnd))
        .into_iter()
        .map(|it| it.unwrap().offset.get())
        .collect()
}

fn compact(root: &Path, end: i64, days_later: i64) -> Result<(), CleanError> {
    let now = NOW.get() + days_later * 86_400_000;
    let options = CleanOptions::new(0.into(), end.into(), now.into());
    clean(&loaded(root, DEFAULTS).segments, &options).map(drop)
}

#[test]
fn only_named_options_let_a_load_truncate_synced_records() {
    for host in HOSTS {
        let root = written(host, &[], 9);
        let end = |config| loaded(root.path(), config).log_end_offset.get();
        flip(root.path(), 0, 66, 1);
        assert_eq!(end(DEFAULTS), 9, "{host:?}");
        let full_scan = DEFAULTS.recovery_point(0.into());
        assert_eq!(end(full_scan), 9, "{host:?}");
        assert_eq!([end(full_scan.copies(Copies::Replicated)), end(DEFAULTS)], [0, 0]);
    }
}

#[test]
fn deleted_records_stay_deleted_after_a_crash() {
    for host in HOSTS {
        let root = written(host, &[], 9);
        let copy = with_log(root.path(), host, |log| {
            log.increment_log_start_offset(7.into()).unwrap();
            crashed(root.path())
        });
        assert_eq!(loaded(copy.path(), DEFAULTS).log_start_offset.get(), 7, "{host:?}");
        assert_eq!(with_log(copy.path(), host, offsets), [7, 8], "{host:?}");
    }
}

#[test]
fn an_inclusive_flush_stores_the_high_watermark() {
    for host in HOSTS {
        let root = written(host, &[], 2);
        let copy = with_log(root.path(), host, |log| {
            log.flush(true).and_then(|()| log.advance_high_watermark()).unwrap();
            log.flush(true).unwrap();
            crashed(root.path())
        });
        assert_eq!(with_log(copy.path(), host, Log::high_watermark).get(), 9, "{host:?}");
    }
}

#[test]
fn a_load_keeps_the_start_of_a_tiered_log() {
    let root = written(HOSTS[2], &[], 9);
    loaded(root.path(), DEFAULTS).segments[0].delete_files().unwrap();
    fs::write(root.path().join("t-0").join(files::REMOTE_CATALOG), "").unwrap();
    let start = |config| loaded(root.path(), config).log_start_offset.get();
    assert_eq!([DEFAULTS, DEFAULTS.tiered(false)].map(start), [0, 3]);
}

#[test]
fn a_torn_append_after_a_load_is_recovered() {
    for host in HOSTS {
        let root = written(host, &[], 9);
        active(root.path(), DEFAULTS).append(&batch(9, Some(&[1; 2000]))).unwrap();
        (512..1024).for_each(|position| flip(root.path(), 6, position, 1));
        assert_eq!(with_log(root.path(), host, Log::log_end_offset).get(), 9, "{host:?}");
    }
}

#[test]
fn zeros_in_a_value_do_not_make_corruption_a_torn_write() {
    for (base, mask) in [(0, 1), (0, 0xff), (3, 4)] {
        let root = tempdir().unwrap();
        let mut active = active(root.path(), DEFAULTS.copies(Copies::Sole));
        for offset in 0..6 {
            if offset == 3 {
                let (sealed, birth) = (active.seal().unwrap(), Birth::default());
                active =
                    ActiveSegment::create(sealed.dir(), 3.into(), DEFAULTS.segment, birth).unwrap();
            }
            active.append(&batch(offset, Some(&[0; 2000]))).and_then(|_| active.flush()).unwrap();
        }
        drop(active);
        flip(root.path(), base, 100, mask);
        assert_eq!(loaded(crashed(root.path()).path(), DEFAULTS).log_end_offset.get(), 6);
        for host in &HOSTS[..2] {
            assert_eq!(with_log(crashed(root.path()).path(), *host, Log::log_end_offset).get(), 6);
        }
    }
}

#[test]
fn a_journal_is_replayed_before_any_other_change() {
    let root = written(HOSTS[0], &[COMPACT], 9);
    let segments = loaded(root.path(), DEFAULTS).segments;
    let (mut bytes, end) = (journal::header(1).to_vec(), Position::new(segments[2].size_bytes()));
    journal::Entry::batches("t-0", 6.into(), end, &batch(9, None)).encode(1, 0, &mut bytes);
    fs::write(root.path().join(files::JOURNAL[0]), bytes).unwrap();
    let (dir, go_on) = (segments[0].dir(), &mut |_| ControlFlow::Continue(()));
    assert!(clean(&segments, &CleanOptions::new(0.into(), 6.into(), NOW)).is_err());
    assert!(plan(dir, &DEFAULTS, go_on).is_err());
    let log = load(dir, &DEFAULTS, go_on).unwrap();
    assert_eq!([log.log_end_offset, log.segments[2].next_offset().unwrap()], [10.into(); 2]);
}

#[test]
fn a_topic_config_overrides_only_the_keys_that_it_names() {
    let root = written(HOSTS[0], &[("retention.ms", "-1"), ("min.compaction.lag.ms", "9")], 9);
    for (keys, first) in [(&[COMPACT][..], 0), (&[COMPACT, ("min.compaction.lag.ms", "0")], 5)] {
        let config = LogConfig::from_properties(keys.iter().copied()).unwrap();
        let options = CleanOptions::new(0.into(), 6.into(), NOW).topic(&config);
        clean(&loaded(root.path(), DEFAULTS).segments, &options).unwrap();
        assert_eq!(with_log(root.path(), HOSTS[0], offsets)[0], first);
    }
}

#[test]
fn a_plan_is_outdated_once_the_recorded_state_changes() {
    let root = written(HOSTS[2], &[], 9);
    let dir = partition(root.path());
    let planned = plan(&dir, &DEFAULTS, &mut |_| ControlFlow::Continue(())).unwrap();
    Copies::Sole.record(dir.io(), root.path()).unwrap();
    assert!(matches!(planned.apply(&dir), Err(LoadError::Changed { .. })));
}

#[test]
fn extreme_load_options_keep_the_log() {
    let root = written(HOSTS[0], &[], 9);
    for (threads, point) in [(1, i64::MAX), (0, i64::MIN), (2, 0), (usize::MAX, 0)] {
        for copies in [Copies::Sole, Copies::Replicated] {
            let mut config = DEFAULTS.copies(copies).recovery_point(point.into());
            (config.scan.threads, config.scan.chunk_bytes) = (threads, 0);
            (config.segment.max_index_bytes, config.segment.index_interval_bytes) = (0, 0);
            config.producers.producer_id_expiration_ms = point;
            assert_eq!(loaded(root.path(), config).log_end_offset.get(), 9);
        }
    }
}

#[test]
fn clean_refuses_a_log_that_is_not_known_to_be_compacted() {
    for host in HOSTS {
        for settings in [&[][..], &[("cleanup.policy", "delete"), ("retention.ms", "-1")]] {
            let root = written(host, settings, 9);
            assert!(matches!(compact(root.path(), 6, 0), Err(CleanError::Refused { .. })));
        }
    }
}

#[test]
fn clean_compacts_a_composed_log_unless_its_disk_shows_a_broker() {
    let id = Uuid::from_bytes([7; 16]);
    let (identity, topic) =
        (MetaProperties::new("c", 1, id).to_text(), PartitionMetadata::new(id).to_text());
    let ours = (files::META_PROPERTIES, &*identity);
    let kafkas = (files::META_PROPERTIES, &*format!("#Thu Jan 01\n{identity}"));
    let (topic_id, entry) = (("t-0/partition.metadata", &*topic), "0\n1\nt 0 3\n");
    let checkpoints = [files::RECOVERY_POINTS, files::CLEANER_OFFSETS].map(|it| (it, entry));
    let epochs = ("t-0/leader-epoch-checkpoint", "0\n1\n0 0\n");
    for (present, kept) in [
        (&[ours][..], Some(1)),
        (&[kafkas, topic_id], Some(1)),
        (&checkpoints, Some(1)),
        (&[ours, topic_id, checkpoints[0], (files::CLEAN_SHUTDOWN, "")], Some(1)),
        (&[ours, epochs], None),
        (&[kafkas, epochs], None),
        (&[kafkas, topic_id, epochs], None),
        (&[checkpoints[0], epochs], None),
        (&[ours, (files::HIGH_WATERMARKS, entry)], None),
        (&[(files::BOOTSTRAP, ""), epochs], None),
        (&[(files::CLUSTER_MARKER, "")], None),
    ] {
        let root = tempdir().unwrap();
        let dir = partition(root.path());
        let segments = [0, 3].map(|base| {
            let mut active =
                ActiveSegment::create(&dir, base.into(), DEFAULTS.segment, Birth::default())
                    .unwrap();
            active.append(&[0, 1, 2].map(|it| batch(base + it, Some(b"v"))).concat()).unwrap();
            active.seal().unwrap()
        });
        present.iter().try_for_each(|it| fs::write(root.path().join(it.0), it.1)).unwrap();
        let report = clean(&segments, &CleanOptions::new(0.into(), 3.into(), NOW));
        assert!(matches!(report, Ok(_) | Err(CleanError::Refused { .. })), "{report:?}");
        assert_eq!(report.ok().map(|it| it.counts.records_written), kept, "{present:?}");
    }
}

#[test]
fn clean_obeys_the_stored_high_watermark_and_times() {
    const WEEK: &str = "604800000";
    for host in HOSTS {
        for (key, committed, first) in [
            ("segment.ms", 9, 6),
            ("delete.retention.ms", 9, 5),
            ("min.compaction.lag.ms", 9, 0),
            ("segment.ms", 4, if host.1.is_sole() { 6 } else { 3 }),
        ] {
            let root = written(host, &[COMPACT, (key, WEEK)], committed);
            compact(root.path(), 6, 0).and_then(|()| compact(root.path(), 6, 2)).unwrap();
            assert_eq!(with_log(root.path(), host, offsets)[0], first, "{host:?} {key}");
        }
    }
}

#[test]
fn compacting_the_last_segment_keeps_the_stored_offsets() {
    for host in HOSTS {
        let root = written(host, &[COMPACT], 9);
        with_log(root.path(), host, |log| log.increment_log_start_offset(7.into())).unwrap();
        compact(root.path(), 9, 0).unwrap();
        let bounds = |log: &Log| (log.log_start_offset().get(), log.high_watermark().get());
        assert_eq!(with_log(root.path(), host, bounds), (7, 9), "{host:?}");
    }
}

#[test]
fn a_segment_truncation_after_a_load_lowers_the_stored_offsets() {
    for host in HOSTS {
        let root = written(host, &[], 9);
        with_log(root.path(), host, |log| log.delete_records(Some(7.into()))).unwrap();
        active(root.path(), DEFAULTS).truncate_to(8.into(), NOW).unwrap();
        active(root.path(), DEFAULTS).append(&batch(8, None)).unwrap();
        let found = with_log(root.path(), host, |log| (offsets(log), log.high_watermark().get()));
        assert_eq!(found, (vec![7, 8], if host.1.is_sole() { 9 } else { 8 }), "{host:?}");
    }
}

#[test]
fn a_segment_truncation_in_a_log_without_a_host_is_not_a_loss() {
    let root = tempdir().unwrap();
    let start = || active(root.path(), DEFAULTS.copies(Copies::Sole));
    for offset in [0, 1, 5, 6] {
        start().append(&batch(offset, None)).unwrap();
    }
    start().truncate_to(5.into(), NOW).unwrap();
    assert_eq!(start().next_offset().get(), 2);
}
