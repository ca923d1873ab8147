//! An unchanged program keeps the records that an earlier release kept.

use std::fs;
use std::path::Path;

use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::{BrokerConfig, Log, LogConfig, LogManager, NewLog};

use crate::cluster::t;

type Keys<'a> = &'a [(&'a str, &'a str)];

const POLICY: &str = "cleanup.policy";
const TIME: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
const WEEK: &str = "604800000";

fn config(keys: Keys<'_>) -> LogConfig {
    LogConfig::from_properties(keys.iter().copied()).unwrap()
}

fn open(dir: &Path, keys: Keys<'_>) -> Log {
    Log::open(dir.join("t-0"), config(keys)).unwrap()
}

fn serve(dir: &Path, defaults: Keys<'_>) -> (LogManager, Log) {
    let broker = BrokerConfig::builder().log_dirs(vec![dir.into()]).log_defaults(config(defaults));
    let manager = LogManager::start(broker.build().unwrap()).unwrap();
    let log = manager.get_or_create(&t(0), &NewLog::new()).unwrap();
    (manager, log)
}

fn cleanup(log: &Log) -> [String; 3] {
    [POLICY, TIME, SIZE].map(|key| log.config().value(key).unwrap())
}

/// Writes a version 1 file, whose values and defaults are Kafka's apart from `lines`.
fn write_old(dir: &Path, has_overrides: bool, lines: &str) {
    let values = LogConfig::default().on_kafka_node(true).to_properties();
    let suffixes = if has_overrides { &["", ".default"][..] } else { &[""] };
    let line = |suffix| values.iter().map(move |(key, value)| format!("{key}{suffix}={value}\n"));
    let text: String = suffixes.iter().flat_map(line).collect();
    fs::create_dir_all(dir).unwrap();
    let text = format!("{text}{}\nversion=1\n", lines.replace(' ', "\n"));
    fs::write(dir.join(StoredConfig::FILE_NAME), text).unwrap();
}

#[test]
fn a_version_1_file_keeps_its_named_limits_and_follows_no_shorter_default() {
    let floors = "cleanup.policy.floor=delete retention.ms.floor=604800000";
    let size = "retention.bytes=900 overrides=retention.bytes";
    let (short, table) = (&[(TIME, "5")][..], &[(POLICY, "compact")][..]);
    let compacted = "cleanup.policy=compact cleanup.policy.default=compact overrides= altered=";
    let cases: [(&str, bool, Keys<'_>, [&str; 3]); 9] = [
        // A manager's topic follows the default that is named now, and not Kafka's.
        (&format!("{size} altered="), false, short, ["delete", "5", "900"]),
        (&format!("{size} altered="), false, &[], ["delete", "-1", "900"]),
        // A standalone log of formats 7 and 8, of format 6 and of format 5.
        (&format!("{size} altered= {floors}"), true, short, ["delete", "-1", "900"]),
        (&format!("{size} altered= {floors}"), true, table, ["delete", "-1", "900"]),
        (size, true, short, ["delete", "-1", "900"]),
        ("retention.bytes=900 retention.ms.inherited=true", true, short, ["delete", "-1", "900"]),
        // A value that a person has edited, and a store's file.
        ("retention.ms=77 overrides= altered=", false, short, ["delete", "77", "-1"]),
        ("retention.ms=77", false, short, ["delete", "77", "-1"]),
        // The log directory has no record of this policy.
        (compacted, false, short, ["compact", "5", "-1"]),
    ];
    for (lines, is_standalone, defaults, expected) in cases {
        let disk = tempfile::tempdir().unwrap();
        let dir = disk.path().join("t-0");
        if is_standalone {
            drop(open(disk.path(), &[]));
        }
        write_old(&dir, lines.contains("overrides"), lines);
        for _ in 0..2 {
            let (_manager, log) = serve(disk.path(), defaults);
            assert_eq!(cleanup(&log), expected, "{lines}: {:?}", log.unknown_config());
        }
        let text = fs::read_to_string(dir.join(StoredConfig::FILE_NAME)).unwrap();
        assert!(text.starts_with("checksum=") && !text.contains(".default"), "{text}");
    }
}

#[test]
fn a_policy_in_a_version_1_record_must_be_named_again() {
    let disk = tempfile::tempdir().unwrap();
    write_old(disk.path(), false, "cleanup.policy=compact retention.ms=5");
    let followed = "cleanup.policy=compact cleanup.policy.default=compact overrides= altered=";
    write_old(&disk.path().join("t-0"), true, followed);
    for _ in 0..2 {
        assert_eq!(cleanup(&serve(disk.path(), &[(TIME, "5")]).1), ["", "-1", "-1"]);
    }
    let (_manager, log) = serve(disk.path(), &[(POLICY, "compact")]);
    assert_eq!((&*cleanup(&log)[0], log.config().overrides()), ("compact", [].into()));
}

#[test]
fn no_default_of_a_later_manager_reaches_a_standalone_log_before_an_unset() {
    let disk = tempfile::tempdir().unwrap();
    let (dir, defaults) = (disk.path(), &[(TIME, "5"), (POLICY, "compact,delete")]);
    drop(open(dir, &[(SIZE, "900")]));
    assert_eq!(cleanup(&serve(dir, defaults).1), ["delete", "-1", "900"]);
    serve(dir, defaults).1.alter_config([(TIME, None)]).unwrap();
    assert_eq!(cleanup(&serve(dir, defaults).1), ["delete", "5", "900"]);
}

#[test]
fn an_open_lifts_the_limits_that_its_config_does_not_name() {
    let dir = tempfile::tempdir().unwrap();
    let without_config = || cleanup(&Log::options().open(dir.path().join("t-0")).unwrap());
    drop(open(dir.path(), &[(TIME, "5"), (SIZE, "900"), (POLICY, "compact,delete")]));
    assert_eq!(without_config(), ["compact,delete", "5", "900"]);
    drop(open(dir.path(), &[(TIME, WEEK)]));
    assert_eq!(without_config(), ["compact,delete", WEEK, "-1"]);
}

#[test]
fn a_compacted_topic_does_not_follow_a_default_of_delete() {
    let (dir, both) = (tempfile::tempdir().unwrap(), "compact,delete");
    serve(dir.path(), &[(POLICY, both)]);
    fs::write(dir.path().join("cleaner-offset-checkpoint"), "0\n1\nt 0 0\n").unwrap();
    for (default, policy) in [(both, both), ("delete", "")] {
        assert_eq!(cleanup(&serve(dir.path(), &[(POLICY, default)]).1)[0], policy);
    }
}

#[test]
fn a_change_that_misses_other_partitions_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let (manager, only) = serve(dir.path(), &[]);
    let logs = manager.create_topic("two", 2, [], &NewLog::new()).unwrap();
    drop(manager);
    only.alter_config([(TIME, Some("-1"))]).unwrap();
    let error = logs[0].alter_config([(TIME, Some("-1"))]).unwrap_err();
    assert!(format!("{error:?}").contains("the log manager was dropped"), "{error:?}");
    assert!(logs[0].config().overrides().is_empty());
}
