//! A topic config that cannot be stored is stored later or reported, and a new log waits for it.

use std::io::ErrorKind;

use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::{LogConfig, ManagerError, NewLog};
use alluvium_segment::IoCall;

use crate::cluster::{Cluster, t};

fn writes_config(call: &IoCall<'_>) -> bool {
    let IoCall::Write { path, .. } = call else { return false };
    path.to_string_lossy().contains(StoredConfig::FILE_NAME)
}

#[test]
fn creation_fails_until_the_config_is_stored() {
    let config = LogConfig::builder().retention_ms(Some(1 << 40)).build().unwrap();
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.options().topic("t", config.complete()).start().unwrap();
    cluster.faults.fail_once(ErrorKind::StorageFull, writes_config);
    let error = manager.get_or_create(&t(0), &NewLog::new()).unwrap_err();
    assert!(matches!(error, ManagerError::File { .. }), "{error}");
    manager.log(&t(0)).unwrap_err();

    manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    drop(manager);
    assert_eq!(cluster.start().0.log(&t(0)).unwrap().config(), config);
}

#[test]
fn a_shutdown_reports_a_config_that_it_cannot_store() {
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.start();
    let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    cluster.faults.fail_all(ErrorKind::StorageFull, writes_config);
    log.alter_config([("retention.ms", Some("-1"))]).unwrap_err();
    let stopped = manager.stop(None).unwrap().dirs.remove(0);
    assert_eq!(stopped.failed.into_iter().map(|it| it.0).collect::<Vec<_>>(), [t(0)]);
    assert!(stopped.is_clean);
}

#[test]
fn a_dropped_manager_stores_the_config_that_a_full_disk_refused() {
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.start();
    let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    cluster.faults.fail_once(ErrorKind::StorageFull, writes_config);
    log.alter_config([("retention.ms", Some("123456789"))]).unwrap_err();
    drop((log, manager));
    assert_eq!(cluster.start().0.log(&t(0)).unwrap().config().retention_ms(), Some(123_456_789));
}
