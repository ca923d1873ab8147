//! A directory bucket that disappears, and catalog changes that are interrupted.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use alluvium_log_manager::node::StoredConfig;
use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Result, Store, TaskKind};
use tempfile::TempDir;

use crate::support::{eventually, values};
use crate::tiered::config;

const CATALOG: &str = "alluvium-remote-segments";

#[derive(Clone, Copy, Debug)]
enum Outage {
    EmptyMountPoint,
    Missing,
    NotADirectory,
}

struct Disk(TempDir);

impl Disk {
    /// Creates a store without background passes, whose log is mostly in the bucket.
    fn tiered() -> (Self, Store, Log) {
        let disk = Self(tempfile::tempdir().unwrap());
        let store = disk.open().unwrap();
        let log = store.log_with("log", config()).unwrap();
        fill(&log);
        store.run_maintenance().unwrap();
        assert_ne!(disk.files("bucket").len(), 0);
        (disk, store, log)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self) -> Result<Store> {
        self.open_with(Duration::from_secs(3600))
    }

    fn open_with(&self, interval: Duration) -> Result<Store> {
        (Store::options().tiered_storage(self.path("bucket").to_str().unwrap()))
            .durability(Durability::Buffered)
            .maintenance_interval(interval)
            .open(self.path("store"))
    }

    fn files(&self, dir: impl AsRef<Path>) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.0.path().join(dir)).into_iter().flatten();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.flat_map(|path| if path.is_dir() { self.files(path) } else { vec![path] }).collect()
    }

    fn pending_files(&self) -> usize {
        let names = fs::read_dir(self.path("store")).unwrap().map(|it| it.unwrap().file_name());
        names.filter(|name| name.to_str().unwrap().contains(".remote-delete")).count()
    }

    #[expect(clippy::disallowed_methods, reason = "simulates unmounting and crashes")]
    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn begin(&self, outage: Outage) {
        self.rename("bucket", "away");
        match outage {
            Outage::EmptyMountPoint => fs::create_dir(self.path("bucket")).unwrap(),
            Outage::NotADirectory => fs::write(self.path("bucket"), "").unwrap(),
            Outage::Missing => {}
        }
    }

    /// Fails if the store has written to the mount point.
    fn end_outage(&self) {
        if self.path("bucket").is_file() {
            fs::remove_file(self.path("bucket")).unwrap();
        }
        self.rename("away", "bucket");
    }
}

fn fill(log: &Log) {
    for _ in 0..4 {
        log.append([Record::unkeyed("v".repeat(12_000))]).unwrap();
    }
}

#[track_caller]
fn assert_unavailable<T: std::fmt::Debug>(result: Result<T>) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Storage, "{error}");
    let text = error.to_string();
    assert!(text.contains("is unavailable") && text.contains("/bucket"), "{error}");
}

#[test]
fn an_outage_is_a_storage_error_and_receives_no_upload() {
    for outage in [Outage::EmptyMountPoint, Outage::Missing, Outage::NotADirectory] {
        let (disk, store, log) = Disk::tiered();
        disk.begin(outage);
        assert_unavailable(log.get(0));
        assert_unavailable(store.backup(disk.path("backup")));
        assert_unavailable(store.run_maintenance());
        let new = store.log_with("new", config()).unwrap();
        fill(&new);
        fill(&log);
        assert_unavailable(store.run_maintenance());
        assert_eq!(values(&new).len(), 4, "{outage:?}");
        disk.end_outage();
        store.run_maintenance().unwrap();
        assert_eq!((values(&log).len(), values(&new).len()), (8, 4), "{outage:?}");
    }
}

#[test]
fn retention_stays_pending_until_the_bucket_is_back() {
    let (disk, store, log) = Disk::tiered();
    disk.begin(Outage::EmptyMountPoint);
    store.log_with("log", config().retention_bytes(0).local_retention_bytes(0)).unwrap();
    assert_unavailable(store.run_maintenance());
    let health = store.health();
    assert_eq!(health.pending_remote_deletions, disk.files("away").len() / 3);
    for kind in [TaskKind::Tiering, TaskKind::RemoteDeletion] {
        assert!(health.task(kind).unwrap().failing.contains("log-0"), "{health:?}");
    }
    drop((log, store));
    disk.end_outage();
    let old = disk.files("bucket");
    let _store = disk.open_with(Duration::from_millis(5)).unwrap();
    eventually(|| old.iter().all(|path| !path.exists()));
}

/// A store from before the identity file has only the catalog to go by.
#[test]
fn the_deletion_of_the_only_log_stays_pending_across_a_restart() {
    for has_identity_file in [true, false] {
        let (disk, store, log) = Disk::tiered();
        disk.begin(Outage::EmptyMountPoint);
        store.delete_log("log").unwrap();
        assert_unavailable(store.run_maintenance());
        drop((log, store));
        if !has_identity_file {
            fs::remove_file(disk.path("store/alluvium-bucket")).unwrap();
        }
        let store = disk.open_with(Duration::from_millis(5)).unwrap();
        assert_unavailable(store.run_maintenance());
        assert_eq!(store.health().pending_remote_deletions, disk.files("away").len() / 3);
        disk.end_outage();
        eventually(|| store.health().is_healthy());
        assert_eq!((disk.files("bucket").len(), disk.pending_files()), (0, 0));
        assert_eq!(store.health().pending_remote_deletions, 0);
    }
}

#[test]
fn a_deletion_finishes_if_the_objects_were_removed_by_hand() {
    let (disk, store, log) = Disk::tiered();
    store.delete_log("log").unwrap();
    drop((log, store));
    let topic = fs::read_dir(disk.path("bucket")).unwrap().next().unwrap().unwrap().path();
    fs::remove_dir_all(topic).unwrap();
    disk.open().unwrap().run_maintenance().unwrap();
    assert_eq!(disk.pending_files(), 0);
}

#[test]
fn a_bucket_that_has_been_used_is_recognized_without_any_remote_segment() {
    let (disk, store, log) = Disk::tiered();
    store.delete_log("log").unwrap();
    store.run_maintenance().unwrap();
    drop((log, store));
    disk.begin(Outage::EmptyMountPoint);
    let store = disk.open().unwrap();
    fill(&store.log_with("new", config()).unwrap());
    let error = store.run_maintenance().unwrap_err().to_string();
    assert_eq!(fs::read_dir(disk.path("bucket")).unwrap().count(), 0);

    // Follow the error's advice for a bucket that was replaced on purpose.
    let advised = error.split_once("lacks the directory ").unwrap().1.split(';').next().unwrap();
    fs::create_dir_all(disk.path("bucket").join(advised)).unwrap();
    store.run_maintenance().unwrap();
    assert_ne!(disk.files("bucket").len(), 0);
}

#[test]
fn a_log_that_was_deleted_before_its_catalog_was_moved_leaves_no_object() {
    let (disk, store, log) = Disk::tiered();
    drop((log, store));
    disk.rename("store/log-0", &format!("store/log-0.{}-delete", "0".repeat(32)));
    disk.open().unwrap().run_maintenance().unwrap();
    assert_eq!((disk.files("bucket").len(), disk.pending_files()), (0, 0));
}

#[test]
fn a_config_change_that_is_interrupted_does_not_tier_a_compacted_log() {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = disk.open().unwrap();
    store.log_with("table", Config::compacted()).unwrap();
    let path = disk.path("store/table-0").join(StoredConfig::FILE_NAME);
    let compacted = fs::read(&path).unwrap();
    store.log_with("table", config()).unwrap();
    drop(store);
    fs::write(&path, compacted).unwrap();
    let config = disk.open().unwrap().log("table").unwrap().raw().config();
    assert!(config.cleanup_policy().compacts() && !config.remote_storage());
    assert!(!disk.path("store/table-0").join(CATALOG).exists());
}

#[test]
fn a_bucket_that_is_unmounted_before_its_first_upload_receives_nothing() {
    if !crate::tight_resources::is_on_small_disk() {
        return;
    }
    let store = Store::options().tiered_storage("disk").open("store").unwrap();
    assert!(std::process::Command::new("umount").arg("disk").status().unwrap().success());
    fill(&store.log_with("log", config()).unwrap());
    let error = store.run_maintenance().unwrap_err().to_string();
    assert!(error.contains("is not mounted"), "{error}");
    assert_eq!(fs::read_dir("disk").unwrap().count(), 0);
}
