//! Creating and finding whole topics.

use std::io::ErrorKind;
use std::thread;

use alluvium_log_manager::append::ErrorCode;
use alluvium_log_manager::{Log, LogConfig, LogManager, NewLog, TopicPartition};

use crate::cluster::{Cluster, t};
use crate::disk::append_records;

fn create(manager: &LogManager, count: i32, key: &str) -> Result<Vec<Log>, ErrorCode> {
    let value = count.to_string();
    manager.create_topic("t", count, [(key, &*value)], &NewLog::new()).map_err(|it| it.code())
}

fn check_whole(logs: &[Log]) {
    for (number, log) in logs.iter().enumerate() {
        assert_eq!(log.name(), format!("t-{number}"));
        assert_eq!(log.config().overrides(), [("segment.ms", logs.len().to_string())].into());
    }
}

#[test]
fn one_of_concurrent_creations_wins_and_no_thread_finds_a_part() {
    let (cluster, manager) = Cluster::started(2);
    let errors = thread::scope(|scope| {
        let threads = [2, 3, 4, 5].map(|count| {
            let manager = &manager;
            scope.spawn(move || {
                check_whole(&manager.topic("t").unwrap_or_default());
                create(manager, count, "segment.ms").map(|it| check_whole(&it)).err()
            })
        });
        threads.into_iter().filter_map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(errors, [ErrorCode::TopicAlreadyExists; 3]);
    drop(manager);
    check_whole(&cluster.start().0.topic("t").unwrap());
}

#[test]
fn a_second_call_completes_a_failed_creation_with_its_own_overrides() {
    for failed in ["t-2/alluvium-config", "t-1/alluvium-config"] {
        let (cluster, manager) = Cluster::started(1);
        cluster
            .faults
            .fail_all(ErrorKind::OutOfMemory, move |it| format!("{it:?}").contains(failed));
        create(&manager, 3, "retention.ms").unwrap_err();
        assert_eq!(manager.topic("t").unwrap_err().code(), ErrorCode::UnknownTopicOrPartition);
        cluster.faults.clear();
        check_whole(&create(&manager, 3, "segment.ms").unwrap());
    }
}

#[test]
fn a_refused_creation_changes_nothing() {
    let (_cluster, manager) = Cluster::started(1);
    for count in [-1, 0, i32::MAX] {
        assert_eq!(
            create(&manager, count, "segment.ms").unwrap_err(),
            ErrorCode::InvalidPartitions
        );
    }
    assert_eq!(create(&manager, 2, "segment.m").unwrap_err(), ErrorCode::InvalidConfig);
    let log = manager.get_or_create(&t(1), &NewLog::new()).unwrap();
    append_records(&log, 1);
    assert_eq!(create(&manager, 2, "retention.ms").unwrap_err(), ErrorCode::TopicAlreadyExists);
    assert_eq!((manager.partitions(), log.config().overrides().len()), (vec![t(1)], 0));
}

#[test]
fn a_topic_with_a_partition_on_an_unreadable_disk_is_neither_shortened_nor_changed() {
    for (failed, left) in [("d1", 0), ("d2", 1)] {
        let (cluster, manager) = Cluster::started(2);
        create(&manager, 2, "segment.ms").unwrap();
        drop(manager);
        std::fs::remove_dir_all(cluster.path(failed)).unwrap();
        std::fs::write(cluster.path(failed), "").unwrap();
        let (manager, _) = cluster.start();
        assert_eq!(manager.topic("t").unwrap_err().code(), ErrorCode::KafkaStorageError);
        create(&manager, 2, "retention.ms").unwrap_err();
        assert_eq!(manager.log(&t(left)).unwrap().config().segment_ms(), 2);
    }
}

#[test]
fn a_default_that_is_no_longer_named_does_not_conflict_with_a_new_topic() {
    let cluster = Cluster::new(2);
    let lag = LogConfig::builder().min_compaction_lag_ms(1000).build().unwrap();
    let config = cluster.config().to_builder().log_defaults(lag).build().unwrap();
    let manager = LogManager::start(config).unwrap();
    manager.create_topic("old", 1, [], &NewLog::new()).unwrap();
    manager.stop(None).unwrap();

    let (manager, _) = cluster.start();
    let lag_of = |log: &Log| log.config().min_compaction_lag_ms();
    let logs = create(&manager, 3, "max.compaction.lag.ms").unwrap();
    assert_eq!(logs.iter().map(lag_of).collect::<Vec<_>>(), [0; 3]);
    let old = manager.topic("old").unwrap().remove(0);
    assert_eq!(old.unknown_config(), None, "the lag does not matter without compaction");
    old.alter_config([("cleanup.policy", Some("compact"))]).unwrap();
    assert_eq!(old.unknown_config().unwrap().key_to_set(), "min.compaction.lag.ms");
}

#[test]
fn a_wide_topic_alternates_between_directories_and_can_be_completed() {
    let (cluster, manager) = Cluster::started(2);
    let new = (0..40).map(|it| (TopicPartition::new("wide", it), NewLog::new()));
    let logs = manager.get_or_create_all(new).unwrap();
    assert!(logs.windows(2).all(|it| it[0].disk().id() != it[1].disk().id()));
    assert_eq!(logs[39].name(), "wide-39");

    cluster.faults.fail_all(ErrorKind::OutOfMemory, |it| format!("{it:?}").contains("/t-20/"));
    create(&manager, 40, "segment.ms").unwrap_err();
    manager.log(&t(0)).unwrap_err();
    cluster.faults.clear();
    check_whole(&create(&manager, 40, "segment.ms").unwrap());
}
