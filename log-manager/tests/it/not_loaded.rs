//! Logs that fail to load at startup, and their effect on other logs.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use alluvium_log_manager::append::ErrorCode;
use alluvium_log_manager::{LogError, LogManager, ManagerError, NewLog};
use alluvium_record_format::{LeaderEpoch, Offset, Uuid};
use alluvium_recovery::LoadError;
use alluvium_segment::{Io, IoCall, IoVerdict, SegmentError};

use crate::batches::{NOW, batch, l3};
use crate::cluster::{Cluster, MARKER, stop_dirs, t};
use crate::disk::{append, read};

/// Creates something other than a regular file at a path.
type Place = fn(&Path);

/// Creates a log with three records and deletes the first.
fn make(manager: &LogManager, number: i32) {
    let log = manager.get_or_create(&t(number), &NewLog::new().is_new()).unwrap();
    append(&log, &batch(&[(None, NOW.get()); 3]));
    log.update_high_watermark(Offset::new(3)).unwrap();
    log.delete_records(Some(Offset::new(1))).unwrap();
}

/// Creates `logs` such logs in `dirs` log directories, and shuts down cleanly.
fn stopped_with_logs(dirs: usize, logs: i32) -> Cluster {
    let (cluster, manager) = Cluster::started(dirs);
    (0..logs).for_each(|number| make(&manager, number));
    manager.stop(None).unwrap();
    cluster
}

/// Creates `t-0` on `d1` with an empty future replica on `d2`, and shuts down cleanly. Sets the
/// replica's checkpoint entries to 9 and returns its directory.
fn make_with_copy(cluster: &Cluster) -> PathBuf {
    let (manager, _) = cluster.start();
    make(&manager, 0);
    let copy = manager.create_future(&t(0), cluster.path("d2")).unwrap().dir().path();
    assert!(manager.stop(None).unwrap().dirs.iter().all(|dir| dir.is_clean));
    for name in CHECKPOINTS {
        fs::write(cluster.path("d2").join(name), "0\n1\nt 0 9\n").unwrap();
    }
    copy
}

const CHECKPOINTS: [&str; 3] = [
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
    "replication-offset-checkpoint",
];

/// Returns the entries for `t-0` in a directory's checkpoints.
fn checkpointed(cluster: &Cluster, dir: &str) -> [Option<i64>; 3] {
    CHECKPOINTS.map(|name| {
        let text = cluster.read(&format!("{dir}/{name}"));
        let offset = text.lines().find_map(|line| line.strip_prefix("t 0 "));
        offset.map(|offset| offset.parse().unwrap())
    })
}

/// Replaces the log's first offset index with a directory.
fn break_log(dir: &Path) {
    let index = dir.join("00000000000000000000.index");
    fs::remove_file(&index).unwrap_or_default();
    fs::create_dir(index).unwrap();
}

#[test]
fn a_move_replaces_the_entries_of_an_unloadable_future_replica() {
    let cluster = Cluster::new(2);
    let dead = make_with_copy(&cluster);
    break_log(&dead);
    let (manager, report) = cluster.start();
    assert_eq!(report.dirs[1].not_loaded[0].0, t(0));
    manager.write_checkpoints();
    assert_eq!(checkpointed(&cluster, "d2"), [Some(9); 3], "kept until then");
    let log = manager.log(&t(0)).unwrap();
    let copy = manager.create_future(&t(0), cluster.path("d2")).unwrap();
    copy.append_as_follower(&l3()[0], LeaderEpoch::new(0)).unwrap();
    assert_eq!(copy.log_end_offset(), log.log_end_offset());
    manager.promote_future(&t(0)).unwrap();
    assert_eq!(checkpointed(&cluster, "d2"), [Some(3), Some(1), Some(3)]);
    manager.truncate_to(&t(0), Offset::new(0)).unwrap();
    manager.write_checkpoints();
    assert_eq!(checkpointed(&cluster, "d2"), [Some(0), None, Some(0)]);
    assert!(dead.is_dir());
    let clean = stop_dirs(&manager);
    assert_eq!(clean, [true, false], "the copy that did not load may not have been recovered");
    assert_eq!(checkpointed(&cluster, "d2"), [Some(0), None, Some(0)]);
    drop((manager, log, copy));

    // The log and the unloadable future replica now share a log directory.
    let (manager, report) = cluster.start();
    assert_eq!(report.dirs[1].not_loaded.len(), 1);
    append(&manager.log(&t(0)).unwrap(), &l3()[0]);
    manager.stop(None).unwrap();
    assert_eq!(checkpointed(&cluster, "d2")[0], Some(3));
}

#[test]
fn unloadable_replicas_keep_their_checkpoint_entries() {
    let cluster = Cluster::new(2);
    break_log(&make_with_copy(&cluster));
    break_log(&cluster.path("d1/t-0"));
    let before = checkpointed(&cluster, "d1");
    assert_eq!(before, [Some(3), Some(1), Some(3)]);
    let (manager, report) = cluster.start();
    assert!(report.dirs.iter().all(|dir| dir.not_loaded.len() == 1), "{report:?}");
    assert!(matches!(manager.log(&t(0)), Err(ManagerError::NotLoaded { .. })));
    assert!(manager.stop(None).unwrap().dirs.iter().all(|dir| !dir.is_clean));
    assert_eq!(
        [checkpointed(&cluster, "d1"), checkpointed(&cluster, "d2")],
        [before, [Some(9); 3]]
    );
}

#[test]
fn a_future_replica_disk_failure_leaves_the_partition_online() {
    for is_running in [false, true] {
        let cluster = Cluster::new(2);
        drop(make_with_copy(&cluster));
        fs::create_dir(cluster.path("d2/__cluster_metadata-0")).unwrap();
        let d2 = cluster.path("d2");
        let fail = || {
            cluster.faults.set(move |call| match call {
                IoCall::Open { path, .. } | IoCall::Write { path, .. }
                    if path.starts_with(&d2) && (is_running || path.parent() != Some(&d2)) =>
                {
                    IoVerdict::Fail(io::Error::from_raw_os_error(5))
                }
                _ => IoVerdict::Proceed,
            });
        };
        let manager = if is_running {
            let (manager, _) = cluster.start();
            fail();
            manager.write_checkpoints();
            manager
        } else {
            fail();
            cluster.start().0
        };
        assert_eq!(manager.live_dirs(), [cluster.path("d1")]);
        assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(3));
        manager.delete(&t(0)).unwrap();
        let new =
            NewLog::new().is_new().topic_id(alluvium_record_format::Uuid::from_bytes([7; 16]));
        manager.get_or_create(&t(0), &new).unwrap();
        let metadata = alluvium_recovery::TopicPartition::new("__cluster_metadata", 0);
        let unknown = manager.log(&metadata);
        assert!(matches!(unknown, Err(ManagerError::Unknown { .. })), "{unknown:?}");
    }
}

/// A directory, socket or dangling link with a segment file's name affects only its own log.
#[test]
fn a_log_whose_files_are_none_is_out_of_service_alone() {
    let (index, log) = ("00000000000000000000.index", "00000000000000000000.log");
    let time_index = "00000000000000000000.timeindex";
    let epochs = "leader-epoch-checkpoint";
    let directory: Place = |path| fs::create_dir(path).unwrap();
    let dangling: Place = |path| symlink("/nowhere/file", path).unwrap();
    let socket: Place = |path| drop(UnixListener::bind(path).unwrap());
    let cases = [
        (index, directory),
        (log, directory),
        (log, dangling),
        (log, socket),
        (time_index, directory),
        (time_index, socket),
        (epochs, directory),
    ];
    for (name, place) in cases {
        let (cluster, manager) = Cluster::started(1);
        (0..3).for_each(|number| make(&manager, number));
        assert!(manager.stop(None).unwrap().dirs[0].is_clean);
        drop(manager);
        let broken = cluster.path("d1/t-1").join(name);
        let sound = fs::read(&broken).unwrap();
        fs::remove_file(&broken).unwrap();
        place(&broken);

        let (manager, report) = cluster.start();
        assert_eq!(report.dirs[0].failure, None, "{name}");
        assert_eq!(report.dirs[0].loaded.len(), 2, "{name}");
        assert_eq!(report.dirs[0].not_loaded[0].0, t(1), "{name}");
        for number in [0, 2] {
            append(&manager.log(&t(number)).unwrap(), &batch(&[(None, NOW.get())]));
        }
        let refused = manager.get_or_create(&t(1), &NewLog::new().is_new()).unwrap_err();
        assert!(matches!(refused, ManagerError::NotLoaded { .. }), "{name}: {refused:?}");
        assert_eq!(refused.code(), ErrorCode::KafkaStorageError);
        // The log may still need recovery, so the shutdown is not clean.
        assert!(!manager.stop(None).unwrap().dirs[0].is_clean, "{name}");
        assert!(!cluster.list("d1").contains(&MARKER.to_owned()), "{name}");
        drop(manager);

        fs::remove_dir(&broken).or_else(|_| fs::remove_file(&broken)).unwrap();
        fs::write(&broken, sound).unwrap();
        let (manager, _) = cluster.start();
        let log = manager.log(&t(1)).unwrap();
        let offsets = [log.log_start_offset(), log.high_watermark(), log.log_end_offset()];
        assert_eq!(offsets, [1, 3, 3].map(Offset::new), "{name}: the checkpoints forgot it");
    }
}

/// Makes the time index unopenable at each system call of the load in turn.
#[test]
fn a_time_index_that_cannot_be_opened_takes_its_log_alone_out_of_service() {
    let mut by_index = 0;
    for place in 0.. {
        let cluster = stopped_with_logs(1, 2);
        let dir = cluster.path("d1/t-1");
        let broken = dir.join("00000000000000000000.timeindex");
        let (mut left, index) = (place, broken.clone());
        cluster.faults.set(move |call| {
            if let IoCall::Open { path, .. } | IoCall::Read { path, .. } = call
                && path.starts_with(&dir)
            {
                if left == 0 {
                    fs::remove_file(&index).unwrap();
                    drop(UnixListener::bind(&index).unwrap());
                }
                left -= 1;
            }
            IoVerdict::Proceed
        });
        let (manager, report) = cluster.start();
        assert!(manager.offline_dirs().is_empty(), "{place}: {:?}", manager.offline_dirs());
        append(&manager.log(&t(0)).unwrap(), &batch(&[(None, NOW.get())]));
        if let [(partition, reason)] = &report.dirs[0].not_loaded[..] {
            assert_eq!(*partition, t(1));
            let segment = match &**reason {
                LogError::Segment { source, .. }
                | LogError::Load { source: LoadError::Segment { source, .. }, .. } => Some(source),
                _ => None,
            };
            by_index += usize::from(matches!(segment, Some(SegmentError::Index { .. })));
        }
        cluster.faults.clear();
        if !fs::symlink_metadata(&broken).unwrap().file_type().is_socket() {
            break;
        }
    }
    assert!(by_index > 0, "no place lies behind the load");
}

/// Logs in the failed directory must not be recreated elsewhere.
#[test]
fn a_disk_that_fails_while_it_is_loaded_takes_all_its_logs_offline_by_name() {
    let (cluster, manager) = Cluster::started(2);
    (0..6).for_each(|number| make(&manager, number));
    drop(manager);
    let d2 = cluster.path("d2");
    cluster.faults.set(move |call| match call {
        IoCall::Read { path, .. } if path.starts_with(&d2) => {
            IoVerdict::Fail(io::Error::from_raw_os_error(5))
        }
        _ => IoVerdict::Proceed,
    });
    let (manager, report) = cluster.start();
    assert!(report.dirs[1].failure.is_some());
    for number in [1, 3, 5] {
        let refused = manager.log(&t(number)).unwrap_err();
        assert!(matches!(refused, ManagerError::Offline { .. }), "{number}: {refused:?}");
    }
    assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(3));
}

/// Startup fails fatally before recovery has finished.
#[test]
fn a_failed_startup_leaves_no_clean_shutdown_marker() {
    let cluster = stopped_with_logs(2, 2);
    let copy = cluster.path("d2/t-0");
    fs::create_dir(&copy).unwrap();
    assert!(matches!(cluster.try_start(), Err(ManagerError::SamePartition { .. })));
    for name in ["d1", "d2"] {
        assert!(!cluster.list(name).contains(&MARKER.to_owned()), "{name}");
    }
    fs::remove_dir_all(copy).unwrap();
    let (manager, report) = cluster.start();
    assert!(report.dirs.iter().all(|dir| !dir.was_clean));
    assert_eq!(read(&manager.log(&t(1)).unwrap(), 1).unwrap(), [(0, 2)]);
}

/// Any failed fsync during shutdown makes it unclean.
#[test]
fn a_failed_sync_makes_the_shutdown_unclean() {
    for wanted in ["log", "index", "timeindex", "snapshot", "tmp", "the directory"] {
        let (cluster, manager) = Cluster::started(2);
        make(&manager, 0);
        append(&manager.log(&t(0)).unwrap(), &batch(&[(None, NOW.get())]));
        make(&manager, 1);
        let d1 = cluster.path("d1");
        // Fail only once, since a retry would succeed.
        cluster.faults.fail_once(ErrorKind::Other, move |call| match call {
            IoCall::Sync { path, .. } => {
                path.starts_with(&d1) && path.extension().is_some_and(|it| it == wanted)
            }
            IoCall::SyncDir { path, .. } => path.starts_with(&d1) && wanted == "the directory",
            _ => false,
        });
        assert_eq!(stop_dirs(&manager), [false, true], "{wanted}");
        assert!(!cluster.list("d1").contains(&MARKER.to_owned()), "{wanted}");
        assert!(cluster.list("d2").contains(&MARKER.to_owned()), "{wanted}");
        drop(manager);
        cluster.faults.clear();
        let (manager, _) = cluster.start();
        assert_eq!(manager.log(&t(0)).unwrap().log_end_offset(), Offset::new(4), "{wanted}");
    }
}

/// An operator may have created the directory, or a failed creation may have left it.
#[test]
fn an_existing_partition_directory_is_recovered() {
    let id = Uuid::from_bytes([7; 16]);
    let (cluster, manager) = Cluster::started(1);
    let dir = cluster.path("d1/t-0");
    fs::create_dir(&dir).unwrap();
    let torn = [&l3()[0][..], &l3()[1][..50]].concat();
    fs::write(dir.join("00000000000000000000.log"), torn).unwrap();
    let log = manager.get_or_create(&t(0), &NewLog::new().is_new().topic_id(id)).unwrap();
    assert_eq!(log.log_end_offset(), Offset::new(3));
    log.append_as_follower(&l3()[1], LeaderEpoch::new(0)).unwrap();
    assert!(manager.offline_dirs().is_empty());

    let other = cluster.path("d1/t-1");
    fs::create_dir(&other).unwrap();
    fs::copy(dir.join("partition.metadata"), other.join("partition.metadata")).unwrap();
    let new = NewLog::new().is_new().topic_id(Uuid::from_bytes([8; 16]));
    let refused = manager.get_or_create(&t(1), &new).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::InconsistentTopicId);
}

/// Silently skipping the link would drop its log start offset from the next checkpoint.
#[test]
fn a_dangling_or_ambiguous_symlink_is_not_loaded_and_its_checkpoints_stay() {
    for leads_somewhere in [true, false] {
        let cluster = stopped_with_logs(1, 2);
        let (dir, elsewhere) = (cluster.path("d1/t-0"), cluster.path("elsewhere"));
        Io::new().rename(&dir, &elsewhere).unwrap();
        // A link within the log directory would alias another log.
        let links = [("t-0", &elsewhere), ("t-2", &cluster.path("d1/t-1")), ("t-4", &elsewhere)];
        let other = cluster.path("nowhere");
        for (name, to) in links {
            symlink(if leads_somewhere { to } else { &other }, cluster.path("d1").join(name))
                .unwrap();
        }
        symlink(&elsewhere, cluster.path("d1/t-3.00000000000000000000000000000000-delete"))
            .unwrap();

        let (manager, report) = cluster.start();
        let failed: Vec<_> = report.dirs[0].not_loaded.iter().map(|(name, _)| name).collect();
        assert_eq!(failed, [&t(0), &t(2), &t(4)], "{leads_somewhere}");
        let new = NewLog::new().is_new();
        let refused = manager.get_or_create(&t(0), &new).unwrap_err();
        assert!(matches!(refused, ManagerError::NotLoaded { .. }), "{refused:?}");
        assert_eq!(read(&manager.log(&t(1)).unwrap(), 1).unwrap(), [(0, 2)]);
        cluster.clock.advance_ms(10_000);
        manager.tick();
        manager.write_checkpoints();
        assert_eq!(checkpointed(&cluster, "d1"), [Some(3), Some(1), Some(3)]);
        manager.stop(None).unwrap();
        drop(manager);

        fs::remove_file(&dir).unwrap();
        Io::new().rename(&elsewhere, &dir).unwrap();
        let (manager, _) = cluster.start();
        assert_eq!(manager.log(&t(0)).unwrap().log_start_offset(), Offset::new(1));
    }
}

#[test]
fn a_partition_symlinked_to_another_disk_is_served() {
    let (cluster, manager) = Cluster::started(1);
    make(&manager, 0);
    manager.stop(None).unwrap();
    let (link, target) = (cluster.path("d1/t-0"), cluster.path("elsewhere"));
    Io::new().rename(&link, &target).unwrap();
    symlink(&target, &link).unwrap();

    let (manager, _) = cluster.start();
    let log = manager.log(&t(0)).unwrap();
    assert_eq!(log.log_start_offset(), Offset::new(1));
    assert_eq!(read(&log, 1).unwrap(), [(0, 2)]);
    manager.delete(&t(0)).unwrap();
    assert!(!link.is_symlink());
}
