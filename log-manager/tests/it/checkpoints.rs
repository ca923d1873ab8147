//! Checkpoints of a directory, written by several threads.

use std::thread;

use alluvium_log_manager::NewLog;

use crate::cluster::{Cluster, t};

/// Concurrent writers share a temporary file name. If one renamed the other's file, the resulting
/// error would take the directory offline.
#[test]
fn checkpoints_that_are_written_at_the_same_time_leave_the_disk_in_service() {
    let (_cluster, manager) = Cluster::started(1);
    thread::scope(|scope| {
        for worker in 0..3 {
            let manager = &manager;
            scope.spawn(move || {
                for round in 0..8 {
                    let partition = t(worker * 100 + round);
                    manager.get_or_create(&partition, &NewLog::new().is_new()).unwrap();
                    manager.write_checkpoints();
                    manager.delete(&partition).unwrap();
                }
            });
        }
    });
    assert_eq!(manager.offline_dirs(), []);
}
