//! A call on a managed log equals the same call on its manager, and neither leaves a thread.

use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig, clean_log};
use alluvium_log_manager::{
    BrokerConfig, LeaderRequest, Log, LogConfig, LogManager, NewLog, TopicPartition,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord};

fn start(root: &Path) -> (LogManager, TopicPartition, Log) {
    let config = BrokerConfig::builder().log_dirs(vec![root.join("a"), root.join("b")]).build();
    let (manager, name) =
        (LogManager::start(config.unwrap()).unwrap(), TopicPartition::new("t", 0));
    let log = manager.get_or_create(&name, &NewLog::new()).unwrap();
    (manager, name, log)
}

#[test]
fn a_config_survives_a_restart_unless_its_log_was_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let config = |ms| LogConfig::builder().retention_ms(ms).build().unwrap();
    let (manager, name, deleted) = start(dir.path());
    manager.delete(&name).unwrap();
    manager.get_or_create(&name, &NewLog::new()).unwrap().try_set_config(config(None)).unwrap();
    assert!(deleted.try_set_config(config(Some(1))).is_err());
    let sibling = manager.get_or_create(&TopicPartition::new("t", 1), &NewLog::new()).unwrap();
    assert_eq!(sibling.config(), config(None));
    drop((manager, deleted, sibling));
    assert_eq!(start(dir.path()).2.config(), config(None));
}

#[test]
fn a_truncation_lowers_the_cleaner_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let (manager, name, log) = start(dir.path());
    for key in [b"a", b"b", b"c"] {
        let mut builder = BatchBuilder::new(BatchSettings::new(0.into()));
        builder.append(&SimpleRecord::new().key(key).value(key)).unwrap();
        log.append_as_leader(builder.finish_mut().unwrap(), LeaderRequest::new(0.into())).unwrap();
    }
    log.roll().and_then(|_| log.advance_high_watermark()).unwrap();
    assert!(clean_log(&log).unwrap_err().to_string().contains("cleanup.policy"));
    log.try_set_config(LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap())
        .unwrap();
    LogCleaner::for_manager(&manager).tick();
    assert_eq!(manager.cleaner_checkpoint(&name).unwrap(), Some(3.into()));
    log.truncate_to(1.into()).unwrap();
    assert_eq!(manager.cleaner_checkpoint(&name).unwrap(), Some(0.into()));
}

#[test]
fn a_gate_that_the_manager_did_not_start_with_gets_its_pauses() {
    let dir = tempfile::tempdir().unwrap();
    let (manager, name, _log) = start(dir.path());
    let other = manager.live_dirs().into_iter().find(|it| *it != manager.dir_of(&name).unwrap());
    manager.create_future(&name, other.unwrap()).unwrap();
    let (gate, config) = (CleanerGate::new(), LogCleanerConfig::of(manager.config()));
    let _cleaner = LogCleaner::new(manager.clone(), Arc::clone(&gate), config);
    assert!(gate.is_paused(&name));
    manager.delete_future(&name).unwrap();
    assert!(!gate.is_paused(&name));
}

#[test]
fn closing_the_last_log_leaves_no_thread() {
    if testkit::child::delegate("managed_calls::closing_the_last_log_leaves_no_thread") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let threads = || std::fs::read_dir("/proc/self/task").unwrap().count();
    let (before, open) = (threads(), |name| Log::options().open(dir.path().join(name)).unwrap());
    let ((manager, _, _managed), closed, dropped) = (start(dir.path()), open("one"), open("two"));
    manager.stop(None).unwrap();
    drop(dropped);
    assert!(threads() > before);
    closed.close().unwrap();
    testkit::within::<60>(|| threads() == before);
}
