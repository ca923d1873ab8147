//! The manager validates topic names, and never deletes records under a guessed config.

use std::fs;
use std::io::ErrorKind;
use std::sync::Arc;

use alluvium_log_manager::append::ErrorCode;
use alluvium_log_manager::config::CleanupPolicy;
use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::tasks::ManualClock;
use alluvium_log_manager::{BrokerConfig, Log, LogConfig, LogManager, NewLog, OffsetQuery};
use alluvium_metadata::Message;
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp, Uuid};
use alluvium_recovery::TopicPartition;

use crate::batches::NOW;
use crate::cluster::{Cluster, t};
use crate::disk::{append, is_about, read};
use crate::standalone::{fill, offsets, open};

fn compacted() -> LogConfig {
    LogConfig::builder().cleanup_policy(CleanupPolicy::COMPACT).build().unwrap()
}

fn delete_all() -> LogConfig {
    LogConfig::from_properties([("cleanup.policy", "delete"), ("retention.bytes", "0")]).unwrap()
}

/// A broker config whose default retention deletes every record.
fn deleting(cluster: &Cluster) -> BrokerConfig {
    cluster.config().to_builder().log_defaults(delete_all()).build().unwrap()
}

fn stopped_with(partition: &TopicPartition, config: Option<LogConfig>) -> Cluster {
    let (cluster, manager) = Cluster::started(2);
    fill(&manager.get_or_create(partition, &NewLog::new()).unwrap());
    if let Some(config) = config {
        manager.alter_topic_config(partition.topic(), config).unwrap();
    }
    manager.stop(None).unwrap();
    cluster
}

fn retain(manager: &LogManager, partition: &TopicPartition) -> usize {
    manager.log(partition).unwrap().delete_old_segments().unwrap()
}

fn write_metadata(cluster: &Cluster, dir: &str, key: &str, value: &str) {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let topic = Message::topic("t", Uuid::from_bytes([7; 16]));
    for message in [topic, Message::topic_config("t", key, Some(value))] {
        batch.append(&SimpleRecord::new().value(&message.encode().unwrap())).unwrap();
    }
    let log = open(&cluster.path(dir).join("__cluster_metadata-0"));
    append(&log, batch.finish().unwrap());
    log.close().unwrap();
}

#[test]
fn a_topic_config_survives_restarts_moves_and_new_partitions() {
    let cluster = stopped_with(&t(0), Some(compacted().complete()));
    let manager = LogManager::start(deleting(&cluster)).unwrap();
    assert_eq!(retain(&manager, &t(0)), 0);
    fill(&manager.create_future(&t(0), cluster.path("d2")).unwrap());
    manager.promote_future(&t(0)).unwrap();
    drop(manager);
    let manager = LogManager::start(deleting(&cluster)).unwrap();
    for number in 0..2 {
        assert_eq!(
            manager.get_or_create(&t(number), &NewLog::new()).unwrap().config(),
            compacted()
        );
    }
    (0..2).for_each(|number| manager.delete(&t(number)).unwrap());
    // Only the first manager has named a default retention time.
    let defaults = delete_all().to_builder().retention_ms(None).build().unwrap();
    assert_eq!(manager.get_or_create(&t(0), &NewLog::new()).unwrap().config(), defaults);
}

#[test]
fn the_callers_config_replaces_the_stored_one() {
    let cluster = stopped_with(&t(0), Some(compacted()));
    let options = cluster.options().store_configs(false).topic("t", delete_all());
    options.start().unwrap().0.get_or_create(&t(1), &NewLog::new()).unwrap();
    assert!(!cluster.list("d2/t-1").contains(&StoredConfig::FILE_NAME.to_owned()));
    assert_eq!(retain(&cluster.start().0, &t(0)), 3);
}

#[test]
fn a_failed_config_write_is_reported_and_retried() {
    let cluster = stopped_with(&t(0), Some(delete_all()));
    let (manager, _) = cluster.start();
    cluster.faults.fail_once(ErrorKind::StorageFull, |call| is_about(call, "tmp"));
    manager.alter_topic_config("t", compacted()).unwrap_err();
    manager.tick();
    drop(manager);
    assert_eq!(retain(&cluster.start().0, &t(0)), 0);
}

#[test]
fn a_standalone_logs_cleanup_policy_is_honoured() {
    let cluster = Cluster::new(1);
    let dir = cluster.path("d1/t-0");
    drop(Log::open(&dir, delete_all()).unwrap());
    drop(open(&dir));
    assert_eq!(Log::options().open(&dir).unwrap().config(), LogConfig::default());
    fill(&Log::open(&dir, compacted()).unwrap());
    drop(open(&dir));
    assert_eq!(Log::options().open(&dir).unwrap().config(), compacted());
    assert_eq!(retain(&LogManager::start(deleting(&cluster)).unwrap(), &t(0)), 0);
}

#[test]
fn defaults_apply_to_user_topics_but_not_to_internal_ones() {
    for (topic, deleted) in [("t", 3), ("__consumer_offsets", 0), ("__transaction_state", 0)] {
        let partition = TopicPartition::new(topic, 0);
        let cluster = stopped_with(&partition, None);
        assert_eq!(retain(&LogManager::start(deleting(&cluster)).unwrap(), &partition), deleted);
    }
}

#[test]
fn an_unknown_config_suspends_retention_until_the_caller_sets_one() {
    for (file, content) in [
        ("d1/meta.properties", "#\nversion=1\nnode.id=1\ncluster.id=c\n"),
        ("d1/t-0/alluvium-config.properties", ""),
        ("d1/cleaner-offset-checkpoint", "0\n1\nt 0 6\n"),
    ] {
        let cluster = stopped_with(&t(0), None);
        fs::write(cluster.path(file), content).unwrap();
        // A first run must not erase the evidence.
        cluster.start().0.stop(None).unwrap();
        let (manager, report) = LogManager::options(deleting(&cluster)).start().unwrap();
        assert_eq!(report.dirs[0].unknown_configs.len(), 1, "{file}");
        assert_eq!(retain(&manager, &t(0)), 0, "{file}");
        manager.alter_topic_config("t", delete_all()).unwrap();
        assert_eq!((manager.unknown_config(&t(0)), retain(&manager, &t(0))), (None, 3));
    }
}

#[test]
fn configs_come_from_a_metadata_log_on_any_disk() {
    for dir in ["d2", "metadata"] {
        let cluster = stopped_with(&t(0), None);
        write_metadata(&cluster, dir, "cleanup.policy", "compact");
        let mut options = LogManager::options(deleting(&cluster));
        if dir == "metadata" {
            options = options.metadata_log_dir(cluster.path(dir));
        }
        let (manager, _) = options.start().unwrap();
        assert_eq!((manager.unknown_config(&t(0)), retain(&manager, &t(0))), (None, 0));
    }
}

#[test]
fn a_tiered_log_keeps_its_log_start_offset_and_local_segments() {
    let cluster = stopped_with(&t(0), None);
    write_metadata(&cluster, "d1", "remote.storage.enable", "true");
    fs::remove_file(cluster.path("d1/t-0/00000000000000000000.log")).unwrap();
    let (checkpoint, entry) = ("d1/log-start-offset-checkpoint", "0\n1\nt 0 1\n");
    fs::write(cluster.path(checkpoint), entry).unwrap();
    let check = |log: Log| {
        assert_eq!((log.delete_old_segments().unwrap(), offsets(&log)), (0, [1, 9, 9]));
        let local = log.offset_for(OffsetQuery::EarliestLocal).unwrap().unwrap();
        assert_eq!(local.offset, Offset::new(3));
        assert_eq!(read(&log, 2).unwrap_err().to_string(), "offset 2 is out of range (3..=9)");
    };
    for _ in 0..2 {
        check(Log::open(cluster.path("d1/t-0"), delete_all()).unwrap());
        let (manager, _) = cluster.options().topic("t", delete_all()).start().unwrap();
        check(manager.log(&t(0)).unwrap());
        manager.stop(None).unwrap();
        assert_eq!(cluster.read(checkpoint), entry);
    }
}

#[test]
fn invalid_names_are_rejected_before_touching_the_disk() {
    let (cluster, manager) = Cluster::started(1);
    let long = "x".repeat(300);
    let topics = ["my events", "a/b", "../x", "", "..", "a\nb", "é", &long, "__cluster_metadata"];
    for partition in topics.map(|topic| TopicPartition::new(topic, 0)).iter().chain(&[t(-1)]) {
        let error = manager.get_or_create(partition, &NewLog::new()).unwrap_err();
        assert_eq!(error.code(), ErrorCode::InvalidTopic, "{partition}");
    }
    assert_eq!(cluster.list(""), ["d1"]);
    assert_eq!(
        cluster.list("d1"),
        [".lock", StoredConfig::FILE_NAME, "replication-offset-checkpoint"]
    );
    assert_eq!(manager.offline_dirs(), []);
}

#[test]
fn an_existing_log_with_an_invalid_name_loads_without_corrupting_checkpoints() {
    let cluster = Cluster::new(1);
    fill(&open(&cluster.path("d1/my events-0")));
    cluster.start().0.stop(None).unwrap();
    let (manager, report) = cluster.start();
    assert!(report.dirs[0].bad_checkpoints.is_empty());
    let log = manager.get_or_create(&TopicPartition::new("my events", 0), &NewLog::new()).unwrap();
    assert_eq!(log.log_end_offset(), Offset::new(9));
}

#[test]
fn a_standalone_log_deletes_only_by_a_named_limit() {
    const WEEK_MS: u64 = 7 * 86_400_000;
    type Prepare = fn(&Cluster);
    let cases: [(&str, Prepare); 7] = [
        ("t-0", |_| {}),
        ("__consumer_offsets-0", |_| {}),
        ("t-0", |it| write_metadata(it, "d1", "cleanup.policy", "compact")),
        ("t-0", |it| write_metadata(it, "d1", "retention.ms", "-1")),
        ("t-0", |it| write_metadata(it, "d1", "retention.ms", "31536000000")),
        ("t-0", |it| fs::write(it.path("d1/meta.properties"), "").unwrap()),
        ("t-0", |it| drop(Log::open(it.path("d1/t-0"), compacted()).unwrap())),
    ];
    for (case, (name, prepare)) in cases.into_iter().enumerate() {
        let cluster = Cluster::new(1);
        let dir = cluster.path("d1").join(name);
        fill(&open(&dir));
        prepare(&cluster);
        let retain = |config| {
            let later = Arc::new(ManualClock::new(Timestamp::new(NOW.get() + 8 * 86_400_000)));
            let log = Log::options().config(config).clock(later).open(&dir).unwrap();
            log.delete_old_segments().unwrap()
        };
        let config = LogConfig::builder().segment_bytes(64 << 20);
        assert_eq!(retain(config.clone().build().unwrap()), 0, "case {case}");
        let explicit = config
            .cleanup_policy(CleanupPolicy::DELETE)
            .retention_ms(Some(WEEK_MS))
            .retention_by_timestamp(true);
        assert_eq!(retain(explicit.build().unwrap()), 3, "case {case}");
    }
}

#[test]
fn a_directory_of_the_wrong_level_is_refused_unchanged() {
    let mut cluster = Cluster::new(1);
    fill(&open(&cluster.path("data-0/log/t-0")));
    fs::write(cluster.path("data-0/log/meta.properties"), "version=0\nbroker.id=1\n").unwrap();
    for name in ["data-0", "data-0/log/t-0"] {
        let before = cluster.list(name);
        cluster.names = vec![name.to_owned()];
        let error = cluster.try_start().unwrap_err().to_string();
        assert!(error.ends_with("data-0/log?"), "{error}");
        assert_eq!(cluster.list(name), before);
    }
    for name in ["data-0", "data-0/log"] {
        let before = cluster.list(name);
        let error = Log::open(cluster.path(name), LogConfig::default()).unwrap_err();
        let cause = std::error::Error::source(&error).unwrap().to_string();
        assert!(cause.contains("data-0/log is a log directory"), "{cause}");
        assert_eq!(cluster.list(name), before);
    }
}
