//! A call on a managed log equals the same call on its manager, and neither leaves a thread.

use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig, clean_log};
use alluvium_log_manager::tasks::ManualClock;
use alluvium_log_manager::{
    BrokerConfig, Copies, LeaderRequest, Log, LogConfig, LogManager, NewLog, TopicPartition,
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
    manager.get_or_create(&name, &NewLog::new()).unwrap().alter_config(config(None)).unwrap();
    assert!(deleted.alter_config(config(Some(1))).is_err());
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
    log.alter_config(LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap()).unwrap();
    LogCleaner::for_manager(&manager).tick();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&name).unwrap(), Some(3.into()));
    log.truncate_to(1.into()).unwrap();
    assert_eq!(manager.cleaning().cleaner_checkpoint(&name).unwrap(), Some(0.into()));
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

#[test]
fn the_cleaner_of_a_manager_uses_its_clock() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(1_000.into()));
    let config = BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build().unwrap();
    let options = LogManager::options(config).copies(Copies::Sole).clock(Arc::clone(&clock) as _);
    let (manager, _) = options.start().unwrap();
    let log = manager.get_or_create(&TopicPartition::new("t", 0), &NewLog::new()).unwrap();
    log.alter_config([("cleanup.policy", Some("compact")), ("min.compaction.lag.ms", Some("500"))])
        .unwrap();
    log.append_records(&[SimpleRecord::new().key(b"k").value(b"v"); 2]).unwrap();
    log.roll().unwrap();
    let cleaner = LogCleaner::for_manager(&manager);
    assert!(cleaner.tick().is_idle());
    clock.advance_ms(501);
    assert_eq!(cleaner.tick().report().unwrap().counts.records_written, 1);
}

#[test]
fn dropping_a_manager_or_a_started_cleaner_warns_while_logs_are_in_use() {
    let warnings = |stops: bool| {
        let dir = tempfile::tempdir().unwrap();
        let lines = testkit::traced(|| {
            let (manager, _, _log) = start(dir.path());
            let cleaner = LogCleaner::for_manager(&manager);
            cleaner.start_threads().unwrap();
            if stops {
                cleaner.stop();
                manager.stop(None).unwrap();
            }
            drop((cleaner, manager));
        });
        ["cleaner", "log manager"]
            .map(|it| lines.iter().any(|line| line.contains(&format!("{it} was dropped"))))
    };
    assert_eq!([warnings(false), warnings(true)], [[true; 2], [false; 2]]);
}
