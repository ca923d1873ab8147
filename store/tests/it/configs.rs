//! Defaults keep data, configs persist, and each setting takes effect in the background.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use alluvium_store::log_manager::node::StoredConfig;
use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Store};

use crate::support::{eventually, open, open_busy, values};

/// Writes three sealed segments, each with an ancient record for the same key.
fn fill(log: &Log) {
    for value in ["a", "b", "c"] {
        log.append([Record::new("k", value).timestamp(UNIX_EPOCH + Duration::from_secs(1))])
            .unwrap();
        log.raw().roll().unwrap();
    }
}

#[test]
fn a_default_log_keeps_everything_even_without_its_stored_config() {
    let (dir, store, log) = open();
    fill(&log);
    store.run_maintenance().unwrap();
    drop((store, log));
    fs::remove_file(dir.path().join("log-0").join(StoredConfig::FILE_NAME)).unwrap();
    let store = Store::open(&dir).unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(values(&store.log("log").unwrap()), ["a", "b", "c"]);
}

#[test]
fn a_reopened_log_is_compacted_by_its_stored_config() {
    let dir = tempfile::tempdir().unwrap();
    open_busy(&dir)
        .log_with("log", Config::compacted().set("min.cleanable.dirty.ratio", 0))
        .unwrap();
    let log = open_busy(&dir).log("log").unwrap();
    fill(&log);
    eventually(|| values(&log) == ["c"]);
}

#[test]
fn maintenance_runs_on_request() {
    let (_dir, store, log) = open();
    fill(&log);
    store.log_with("log", Config::compacted()).unwrap();
    store.run_maintenance().unwrap();
    assert_eq!(values(&log), ["c"]);
}

#[test]
fn retention_runs_in_the_background() {
    let day = Duration::from_secs(24 * 3600);
    for config in [
        Config::new().retention(day),
        Config::compacted().retention(day),
        Config::new().retention_bytes(1),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let config = config.set("alluvium.retention.by.timestamp", true);
        let log =
            open_busy(&dir).log_with("log", config.set("min.cleanable.dirty.ratio", 1)).unwrap();
        fill(&log);
        log.append([Record::new("k", "new")]).unwrap();
        eventually(|| log.start_offset() == 3);
        assert_eq!(values(&log), ["new"]);
        assert_eq!(log.get(0).unwrap_err().kind(), ErrorKind::OutOfRange);
    }
}

#[test]
fn buffered_appends_are_flushed_on_request_and_by_interval() {
    let dir = tempfile::tempdir().unwrap();
    // Frequent maintenance would sync the log as idle, if this thread were delayed.
    let options = Store::options().maintenance_interval(Duration::from_secs(3600));
    let store = options.durability(Durability::Buffered).open(&dir).unwrap();
    let log = store.log_with("log", Config::new().flush_interval(Duration::MAX)).unwrap();
    let durable = || log.raw().durable_offset().get();
    log.append([Record::unkeyed("a")]).unwrap();
    assert_eq!((durable(), values(&log).len()), (0, 1));
    log.sync().unwrap();
    assert_eq!(durable(), 1);
    store.log_with("log", Config::new().flush_interval(Duration::from_millis(10))).unwrap();
    log.append([Record::unkeyed("b")]).unwrap();
    eventually(|| durable() == 2);
}

#[test]
fn invalid_or_ineffective_settings_are_rejected() {
    let (_dir, store, _) = open();
    for (config, cause) in [
        (Config::new().set("segment.byte", 1), "did you mean `segment.bytes`"),
        (Config::new().segment_bytes(1), "segment.bytes"),
        (Config::new().max_batch_bytes(1 << 30), "256 MiB"),
        (Config::new().max_batch_bytes(70), "128 bytes"),
        (Config::new().set("min.insync.replicas", 2), "no effect"),
        (Config::new().set("remote.storage.enable", true), "no effect"),
        (Config::new().retention_bytes(1).set("cleanup.policy", "compact"), "requires `delete`"),
    ] {
        let error = store.log_with("new", config).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(store.log_names(), ["log"]);
}

#[test]
fn health_reports_an_emptied_config_until_it_is_replaced() {
    let dir = crate::gaps::closed(Config::new().retention_bytes(1 << 20));
    fs::write(dir.path().join("log-0").join(StoredConfig::FILE_NAME), "").unwrap();
    let store = Store::open(&dir).unwrap();
    let health = store.health().to_string();
    assert!(health.starts_with("log `log` has no retention: "), "{health}");
    store.log_with("log", Config::new()).unwrap();
    assert!(store.health().is_healthy());
}

#[test]
fn a_power_failure_in_the_creation_of_a_preallocated_log_loses_no_config() {
    let dir = tempfile::tempdir().unwrap();
    Store::open(&dir).unwrap().close().unwrap();
    fs::create_dir(dir.path().join("new-0")).unwrap();
    fs::write(dir.path().join("new-0/00000000000000000000.log"), [0; 968]).unwrap();
    fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
    assert_eq!(Store::open(&dir).unwrap().health().unknown_configs, []);
}
