//! Tiered storage with a directory as the bucket.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use alluvium_log_manager::{Log as RawLog, LogConfig};
use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Result, Store};
use tempfile::TempDir;

use crate::support::{eventually, small_segments, values};

pub(crate) struct Disk(pub(crate) TempDir);

impl Disk {
    /// Creates a closed store whose log is mostly in `bucket`, and returns its values.
    pub(crate) fn tiered() -> (Self, Vec<String>) {
        let disk = Self(tempfile::tempdir().unwrap());
        let store = disk.open("bucket").unwrap();
        let written = fill(&store.log_with("log", config()).unwrap());
        store.run_maintenance().unwrap();
        (disk, written)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn open(&self, bucket: &str) -> Result<Store> {
        (Store::options().tiered_storage(self.path(bucket).to_str().unwrap()))
            .durability(Durability::Buffered)
            .maintenance_interval(Duration::from_millis(20))
            .open(self.path("store"))
    }

    pub(crate) fn values(&self) -> Vec<String> {
        let store = self.open("bucket").unwrap();
        store.run_maintenance().unwrap();
        values(&store.log("log").unwrap())
    }

    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        let list = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        list(self.path("bucket")).flat_map(list).flat_map(list).collect()
    }
}

pub(crate) fn config() -> Config {
    small_segments(Config::new()).local_retention_bytes(16 << 10)
}

pub(crate) fn fill(log: &Log) -> Vec<String> {
    let append = |n: u64| {
        let value = format!("{n:02000}");
        log.append(
            [Record::unkeyed(value.as_str()).timestamp(UNIX_EPOCH + Duration::from_secs(n))],
        )
        .unwrap();
        value
    };
    (0..80).map(append).collect()
}

#[test]
fn an_existing_log_moves_to_the_bucket_in_the_background_and_stays_readable() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = Store::open(disk.path("store")).unwrap();
    let mut written = fill(&store.log_with("log", small_segments(Config::new())).unwrap());
    assert!(store.log_with("log", config()).unwrap_err().to_string().contains("tiered_storage"));
    drop(store);

    let log = disk.open("bucket").unwrap().log_with("log", config()).unwrap();
    let mut aborted = log.transaction();
    aborted.append([Record::unkeyed("aborted")]).unwrap();
    written.extend(fill(&log));
    aborted.abort().unwrap();
    eventually(|| {
        assert_eq!(values(&log), written);
        let files = fs::read_dir(disk.path("store/log-0")).unwrap().flatten();
        files.filter(|file| file.file_name().to_str().unwrap().contains(".log")).count() <= 3
    });
    assert_eq!(values(&log), written);
    assert_eq!(log.offset_at(UNIX_EPOCH + Duration::from_secs(33)).unwrap(), 33);
    assert_eq!(log.tail(5).next().unwrap().unwrap().offset, 5);
}

#[test]
fn the_reader_of_a_partition_directory_names_the_remote_records() {
    let (disk, written) = Disk::tiered();
    let dir = disk.path("store/log-0");
    let all = || alluvium_store::read_partition(&dir, ..).unwrap();
    let last = written.len() as u64 - 1;
    assert_eq!(all().next_back().unwrap().unwrap().offset, last);
    for item in [all().next(), all().rev().find(Result::is_err)] {
        let error = item.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains("only in tiered storage"), "{error}");
    }
    assert_eq!(alluvium_store::read_partition(&dir, last..).unwrap().flatten().count(), 1);
}

#[test]
fn opening_without_the_right_bucket_fails_and_loses_nothing() {
    let ((disk, written), (other, _)) = (Disk::tiered(), Disk::tiered());
    fs::create_dir(disk.path("empty")).unwrap();
    for (result, cause) in [
        (Store::open(disk.path("store")), "log `log` uses tiered storage"),
        (disk.open("empty"), "not the bucket"),
        (disk.open(other.path("bucket").to_str().unwrap()), "not the bucket"),
        (disk.open("absent"), "cannot open the bucket directory"),
    ] {
        let error = result.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(disk.values(), written);
}

#[test]
fn a_lost_state_file_never_deletes_remote_segments() {
    let (disk, written) = Disk::tiered();
    for name in ["alluvium-remote-segments", "alluvium-config.properties"] {
        let path = disk.path("store/log-0").join(name);
        let saved = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(disk.open("bucket").unwrap_err().to_string().contains(name));
        fs::write(path, saved).unwrap();
        assert_eq!(disk.values(), written);
    }
    for name in
        ["log-start-offset-checkpoint", ".kafka_cleanshutdown", "log-0/leader-epoch-checkpoint"]
    {
        fs::remove_file(disk.path("store").join(name)).unwrap();
        assert_eq!(disk.values(), written);
    }
}

#[test]
fn opening_the_partition_with_a_local_config_deletes_no_remote_segment() {
    let (disk, written) = Disk::tiered();
    RawLog::open(disk.path("store/log-0"), LogConfig::default()).unwrap().close().unwrap();
    assert_eq!(disk.values().len(), written.len());
}

/// Retention or deletion of the copy would delete the original's objects.
#[test]
fn a_partition_that_was_copied_under_another_name_is_refused() {
    let (disk, _) = Disk::tiered();
    fs::create_dir(disk.path("store/copy-0")).unwrap();
    for file in fs::read_dir(disk.path("store/log-0")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), disk.path("store/copy-0").join(file.file_name())).unwrap();
    }
    let error = disk.open("bucket").unwrap_err().to_string();
    assert!(error.contains("copy-0") && error.contains("belongs to log-0"), "{error}");
}

#[test]
fn a_pending_deletion_spares_a_log_that_exists() {
    let (disk, written) = Disk::tiered();
    let pending = disk.path("store/id.remote-delete");
    fs::copy(disk.path("store/log-0/alluvium-remote-segments"), &pending).unwrap();
    assert_eq!(disk.values(), written);
    assert!(!pending.exists());
}

#[test]
fn a_deletion_that_cannot_be_recorded_changes_nothing() {
    let (disk, mut written) = Disk::tiered();
    let store = disk.open("bucket").unwrap();
    let topic = fs::read_dir(disk.path("bucket")).unwrap().next().unwrap().unwrap().file_name();
    let id = topic.to_str().unwrap().strip_prefix("log-").unwrap();
    let obstacle = disk.path(&format!("store/{id}.remote-delete"));
    fs::create_dir(&obstacle).unwrap();
    store.delete_log("log").unwrap_err();
    fs::remove_dir(obstacle).unwrap();
    written.extend(fill(&store.log("log").unwrap()));
    store.run_maintenance().unwrap();
    drop(store);
    assert_eq!(disk.values(), written);

    let store = disk.open("bucket").unwrap();
    store.delete_log("log").unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(disk.objects().len(), 0);
}

#[test]
fn a_backup_outlives_the_deleted_log_and_its_objects() {
    let (disk, written) = Disk::tiered();
    let foreign = disk.objects()[0].with_file_name("notes.txt");
    fs::write(&foreign, "keep").unwrap();
    let store = disk.open("bucket").unwrap();
    store.backup(disk.path("backup")).unwrap();
    store.delete_log("log").unwrap();
    drop(store);
    assert_eq!(disk.values(), [""; 0]);
    assert_eq!(disk.objects(), [foreign]);
    assert_eq!(values(&Store::open(disk.path("backup")).unwrap().log("log").unwrap()), written);
}

#[test]
fn a_missing_object_is_reported_as_corruption() {
    let (disk, _) = Disk::tiered();
    let first = disk.objects().into_iter().min().unwrap();
    fs::remove_file(&first).unwrap();
    let error = disk.open("bucket").unwrap().log("log").unwrap().get(0).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.to_string().contains(first.to_str().unwrap()), "{error}");
}

#[test]
fn compacted_logs_stay_local() {
    let (disk, _) = Disk::tiered();
    let store = disk.open("bucket").unwrap();
    assert!(!store.log_with("table", Config::compacted()).unwrap().raw().config().remote_storage());
    let error = store.log_with("log", Config::compacted()).unwrap_err().to_string();
    assert!(error.contains("cannot be both tiered and compacted"), "{error}");
    for invalid in
        [Config::compacted(), config().retention_bytes(1), config().set("local.retention.ms", "1h")]
    {
        assert_eq!(store.log_with("log", invalid).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[test]
fn a_segment_lost_before_its_upload_is_reported_from_both_tiers() {
    use crate::gaps::{record, remove, survey_log};

    for (base, is_emptied) in [(0, false), (8, false), (8, true)] {
        let disk = Disk(tempfile::tempdir().unwrap());
        let store = Store::open(disk.path("store")).unwrap();
        let log = store.log_with("log", small_segments(Config::new())).unwrap();
        for key in 0..22 {
            log.append([record(key)]).unwrap();
        }
        drop((store, log));
        remove(disk.path("store"), base);
        if is_emptied {
            fs::write(disk.path(&format!("store/log-0/{base:020}.log")), "").unwrap();
        }
        if base > 0 {
            let store = disk.open("bucket").unwrap();
            let log = store.log_with("log", config()).unwrap();
            assert_eq!(store.run_maintenance().unwrap_err().missing_offsets(), Some(8..12));
            assert!(log.raw().local_log_start_offset().get() <= 8);
            // Release 8 uploads across a loss that is not accepted. This leaves the same files.
            log.accept_missing(8..12).unwrap();
            store.run_maintenance().unwrap();
            drop((store, log));
            fs::remove_file(disk.path("store/log-0/alluvium.checkpointed-gaps")).unwrap();
        }
        let kept: Vec<_> = (0..base).chain(base + 4..22).collect();
        for _ in 0..2 {
            let store = disk.open("bucket").unwrap();
            let log = store.log_with("log", config()).unwrap();
            store.run_maintenance().unwrap();
            assert!(log.raw().local_log_start_offset().get() >= 16);
            assert_eq!(survey_log(&log), (kept.clone(), vec![(base, base + 4)]));
            let error = store.backup(disk.path("copy")).unwrap_err();
            assert_eq!(error.missing_offsets(), Some(base..base + 4), "{error}");
        }
        let store = disk.open("bucket").unwrap();
        let missing = store.log("log").unwrap().missing_offsets().unwrap();
        assert_eq!(missing, Vec::from_iter(Some(base..base + 4)));
        store.log("log").unwrap().accept_missing(base..base + 4).unwrap();
        assert_eq!(survey_log(&store.log("log").unwrap()), (kept, Vec::new()));
        store.backup(disk.path("copy")).unwrap();
    }
}

#[test]
fn a_consumer_loses_nothing_when_a_remote_marker_is_trimmed() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = disk.open("bucket").unwrap();
    let log = store.log_with("log", config()).unwrap();
    let [done, idle] = ["done", "idle"].map(|it| log.consumer(it).unwrap());
    store.atomic().append(&log, [Record::unkeyed("first")]).commit().unwrap();
    done.ack(0).unwrap();
    fill(&log);
    store.run_maintenance().unwrap();
    assert!(log.raw().local_log_start_offset().get() > 2);
    log.trim(2).unwrap();
    assert_eq!(done.records().next().unwrap().unwrap().offset, 2);
    assert_eq!(idle.records().next().unwrap().unwrap_err().kind(), ErrorKind::OutOfRange);
}

#[test]
fn a_start_offset_is_stored_before_a_remote_segment_is_deleted_for_it() {
    let (disk, _) = Disk::tiered();
    let log = disk.open("bucket").unwrap().log("log").unwrap();
    let objects = testkit::files_below(&disk.path("bucket"));
    // A trim is in this state until its checkpoint is written.
    log.raw().increment_log_start_offset(41.into()).unwrap();
    eventually(|| objects.iter().any(|it| !it.exists()));
    let stored = fs::read_to_string(disk.path("store/log-start-offset-checkpoint")).unwrap();
    assert!(stored.contains("log 0 41"), "{stored}");
}
