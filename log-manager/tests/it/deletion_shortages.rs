//! A deletion or truncation that cannot store its offset changes nothing, and can be repeated.

use std::io::ErrorKind;

use alluvium_log_manager::hosting::ShortagePolicy;
use alluvium_log_manager::{Log, LogManager, NewLog};
use alluvium_record_format::Offset;
use alluvium_recovery::Copies;
use alluvium_segment::IoCall;

use crate::cluster::{Cluster, t};
use crate::standalone::fill;

/// Returns a checkpointed log of nine records. The next write of `checkpoint` finds the disk full.
fn failing(checkpoint: &'static str) -> (Cluster, LogManager, Log) {
    let cluster = Cluster::new(1);
    let (manager, _) = cluster.options().shortage_policy(ShortagePolicy::Retry).start().unwrap();
    let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    fill(&log);
    log.flush(true).unwrap();
    manager.write_checkpoints();
    cluster.faults.fail_once(ErrorKind::StorageFull, move |it| {
        matches!(it, IoCall::Write { .. }) && format!("{it:?}").contains(checkpoint)
    });
    (cluster, manager, log)
}

#[test]
fn a_committed_log_start_offset_moves_only_once_it_is_stored() {
    let (cluster, manager, log) = failing("log-start-offset");
    for refused in [10, 4] {
        log.hosting().commit_log_start_offset(Offset::new(refused)).unwrap_err();
        assert_eq!(log.log_start_offset(), Offset::new(0));
    }
    for (offset, frees_segment) in [(2, false), (4, true)] {
        assert!(log.hosting().commit_log_start_offset(Offset::new(offset)).unwrap());
        assert_eq!(log.hosting().has_segment_below_start(), frees_segment);
    }
    drop((log, manager));
    assert_eq!(cluster.start().0.log(&t(0)).unwrap().log_start_offset(), Offset::new(4));
}

#[test]
fn a_repeated_truncation_still_lowers_the_stored_recovery_point() {
    let (cluster, _manager, log) = failing("recovery-point");
    log.hosting().unhosted().truncate_to(Offset::new(3)).unwrap_err();
    assert_eq!([log.recovery_point(), log.log_end_offset()], [Offset::new(9); 2]);
    log.hosting().unhosted().truncate_to(Offset::new(3)).unwrap();
    assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n1\nt 0 3\n");
}

#[test]
fn a_failed_removal_keeps_the_files_and_is_retried_only_after_a_shortage() {
    for (kind, is_retried) in [(ErrorKind::OutOfMemory, true), (ErrorKind::Other, false)] {
        let cluster = Cluster::new(1);
        let (manager, _) = cluster.options().copies(Copies::Sole).start().unwrap();
        let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
        fill(&log);
        manager.delete(&t(0)).unwrap();
        let is_left = || cluster.list("d1").iter().any(|it| it.ends_with("-delete"));
        cluster.faults.fail_once(kind, |it| matches!(it, IoCall::Remove { .. }));
        cluster.clock.advance_ms(60_000);
        manager.hosting().remove_deleted_logs().unwrap_err();
        assert!(is_left());
        assert_eq!(manager.offline_dirs().is_empty(), is_retried);

        cluster.clock.advance_ms(60_000);
        manager.hosting().remove_deleted_logs().unwrap();
        assert_eq!(is_left(), !is_retried);
        assert_eq!(cluster.read("d1/recovery-point-offset-checkpoint"), "0\n0\n");
    }
}

#[test]
fn a_full_disk_takes_only_replicas_offline() {
    for copies in [Copies::Sole, Copies::Replicated] {
        let cluster = Cluster::new(1);
        // Only a declared replica fails over.
        let declared = (cluster.options().copies(copies), copies.is_sole());
        for (options, stays_online) in [declared, (cluster.undeclared(), true)] {
            let (manager, _) = options.start().unwrap();
            fill(&manager.get_or_create(&t(0), &NewLog::new()).unwrap());
            cluster.faults.fail_once(ErrorKind::StorageFull, |it| {
                matches!(it, IoCall::Write { .. })
                    && format!("{it:?}").contains("offset-checkpoint")
            });
            manager.write_checkpoints();
            assert_eq!(manager.offline_dirs().is_empty(), stays_online, "{copies:?}");
        }
    }
}
