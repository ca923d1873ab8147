//! Configuration values are accepted and rejected as in Kafka.

use alluvium_node::{BrokerConfig, ConfigError, LogConfig};

/// Columns: kind, key, default, accepted values and rejected values.
const KAFKAS: &str = include_str!("../golden/4.4.0/settings.tsv");

/// Values that Kafka accepts at first, but that make it fail or stall later.
const REFUSED_HERE: &[(&str, &[&str])] = &[
    ("internal.segment.bytes", &["0", "-1", "-2", "-131072", "-131073", "-2147483648"]),
    ("min.cleanable.dirty.ratio", &["NaN", "0x1p-1"]),
    ("log.cleaner.min.cleanable.ratio", &["NaN", "0x1p-1"]),
    (
        "log.cleaner.io.buffer.load.factor",
        &["5.", "NaN", "Infinity", "-Infinity", "0x1p-1", "1.0000001", "1e400", "-0.1", "1000000"],
    ),
    (
        "log.cleaner.io.max.bytes.per.second",
        &["NaN", "-Infinity", "-0.0", "0", "0x1p-1", "1e-400", "-0.1"],
    ),
];

/// A line of the table.
struct Row {
    kind: &'static str,
    key: &'static str,
    default: &'static str,
    taken: Vec<&'static str>,
    refused: Vec<&'static str>,
}

fn rows() -> Vec<Row> {
    let texts = |field: &'static str| field.split('|').collect();
    let row = |line: &'static str| {
        let [kind, key, default, taken, refused] =
            line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        Row { kind, key, default, taken: texts(taken), refused: texts(refused) }
    };
    KAFKAS.lines().map(row).collect()
}

/// Parses a configuration with `key` set to `text`.
fn read(kind: &str, key: &str, text: &str) -> Result<BrokerConfig, ConfigError> {
    if kind == "topic" {
        let log = LogConfig::from_properties([(key, text)])?;
        return BrokerConfig::builder().log_defaults(log).build();
    }
    BrokerConfig::from_properties([(key, text)]).map(|(broker, _)| broker)
}

#[test]
fn each_text_of_a_setting_is_taken_or_refused_as_by_kafka() {
    for Row { kind, key, taken, refused, .. } in rows() {
        let excepted = REFUSED_HERE.iter().find(|(other, _)| *other == key);
        let excepted = excepted.map_or(&[][..], |(_, texts)| texts);
        for text in taken {
            let read = read(kind, key, text);
            assert_eq!(read.is_ok(), !excepted.contains(&text), "{key}={text}: {read:?}");
        }
        for text in refused {
            assert!(read(kind, key, text).is_err(), "{key}={text}");
        }
    }
}

#[test]
fn each_default_matches_kafka() {
    for Row { kind, key, default, .. } in rows() {
        if key == "log.dir" {
            assert_eq!((default, BrokerConfig::default().log_dirs()), ("/tmp/kafka-logs", vec![]));
        } else if default != "null" {
            let read = read(kind, key, default).unwrap();
            let of_node = |it: BrokerConfig| {
                it.to_builder().log_defaults(it.log_defaults().on_kafka_node(true)).build()
            };
            assert_eq!(of_node(read), of_node(BrokerConfig::default()), "{key}={default}");
        }
    }
}

#[test]
fn each_setting_of_a_log_and_of_a_broker_is_in_the_table() {
    let rows = rows();
    let is_there = |key: &&str| rows.iter().any(|row| row.key == *key);
    // Kafka's log ignores this key, so its table has no row.
    let unlisted: Vec<_> = LogConfig::KEYS.iter().filter(|key| !is_there(key)).collect();
    assert_eq!(unlisted, [&"alluvium.retention.by.timestamp", &"min.insync.replicas"]);
    let own: Vec<_> = BrokerConfig::KEYS.iter().copied().filter(|key| !is_there(key)).collect();
    assert_eq!(own, ["alluvium.recovery.budget.bytes", "alluvium.recovery.full.scan"]);
    assert_eq!(rows.len(), 75);
}

/// A topic may have any of Kafka's keys.
#[test]
fn topic_keys_of_other_parts_of_a_broker_are_accepted() {
    for key in LogConfig::OTHER_KEYS {
        let read = LogConfig::from_properties([(*key, "true")]);
        let expected = LogConfig::builder().remote_storage(*key == "remote.storage.enable");
        let mut tiering = alluvium_node::TieringConfig::default();
        tiering.copy_disable = *key == "remote.log.copy.disable";
        tiering.delete_on_disable = *key == "remote.log.delete.on.disable";
        assert_eq!(read, Ok(expected.tiering(tiering).build().unwrap()), "{key}");
    }
    // The number of keys in Kafka 4.4.0's `LogConfig.configDef`.
    let keys = LogConfig::KEYS.iter().chain(LogConfig::OTHER_KEYS);
    assert_eq!(keys.filter(|it| !it.starts_with("alluvium.")).count(), 38);
}

/// Kafka runs a task once if its period is not positive.
#[test]
fn a_period_below_zero_is_one_run() {
    let read = |pairs: &[(&str, &str)]| {
        BrokerConfig::from_properties(pairs.iter().copied()).map(|(broker, _)| broker)
    };
    let watermarks = read(&[("replica.high.watermark.checkpoint.interval.ms", "-1")]).unwrap();
    assert_eq!(watermarks.high_watermark_interval_ms(), 0);
    // The scheduler interval is also the default flush interval, where -1 is invalid.
    let (look, time) = (("log.flush.scheduler.interval.ms", "-1"), ("log.flush.interval.ms", "5"));
    let refused = read(&[look]).unwrap_err().to_string();
    assert!(refused.starts_with("`log.flush.scheduler.interval.ms` is -1, expected"), "{refused}");
    let both = read(&[look, time]).unwrap();
    assert_eq!((both.flush_check_interval_ms(), both.log_defaults().flush_ms()), (0, 5));
}

#[test]
fn every_thread_of_the_cleaner_needs_its_room_for_keys() {
    let with = |threads, bytes| {
        BrokerConfig::builder().cleaner_threads(threads).cleaner_dedupe_buffer_bytes(bytes).build()
    };
    assert!(with(2, 2 * 1_048_577).is_ok());
    let refused = with(2, 2 * 1_048_577 - 1).unwrap_err().to_string();
    let expected = "`log.cleaner.dedupe.buffer.size` is 2097153, expected a whole number from \
                    2097154 to 9223372036854775807";
    assert_eq!(refused, expected);
    // The minimum applies even if the cleaner is disabled.
    let off = BrokerConfig::builder().cleaner_enable(false).cleaner_dedupe_buffer_bytes(0);
    assert!(off.build().is_err());
}

#[test]
fn a_log_directory_without_a_name_is_refused_and_one_given_twice_counts_once() {
    let read = |pairs: &[(&str, &str)]| {
        let read = BrokerConfig::from_properties(pairs.iter().copied());
        read.map(|(broker, _)| broker.log_dirs()).map_err(|refused| refused.to_string())
    };
    assert_eq!(read(&[("log.dirs", "/b,/a, /b ")]), Ok(vec!["/b".into(), "/a".into()]));
    let hidden = read(&[("log.dirs", "/a"), ("log.dir", "")]);
    let expected = "`log.dir` is empty, expected a comma-separated list of directories";
    assert_eq!(hidden, Err(expected.to_owned()));
    assert!(read(&[("log.dirs", "/a,,/b")]).is_err());
}
