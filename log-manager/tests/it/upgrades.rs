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

/// Removes the lines of the stored config that an earlier format lacks.
fn rewrite_as(dir: &Path, format: u8) {
    let added = [(7, "altered="), (7, ".floor="), (6, ".default="), (6, "overrides=")];
    let is_known = |line: &&str| added.iter().all(|it| it.0 <= format || !line.contains(it.1));
    let path = dir.join("t-0").join(StoredConfig::FILE_NAME);
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.split_inclusive('\n').filter(is_known).collect::<String>()).unwrap();
}

#[test]
fn a_shorter_default_applies_to_a_standalone_log_only_after_an_unset() {
    for format in 5..=7 {
        let disk = tempfile::tempdir().unwrap();
        let (dir, short) = (disk.path(), &[(TIME, "5")]);
        open(dir, &[(SIZE, "900")]);
        rewrite_as(dir, format);
        for _ in 0..2 {
            assert_eq!(cleanup(&serve(dir, short).1), ["delete", WEEK, "900"], "{format}");
            open(dir, &[(SIZE, "900")]);
        }
        assert_eq!(cleanup(&serve(dir, &[(TIME, "-1")]).1)[1], "-1");
        assert_eq!(cleanup(&serve(dir, short).1)[1], WEEK);
        serve(dir, short).1.alter_config([(TIME, None)]).unwrap();
        assert_eq!(cleanup(&serve(dir, short).1)[1], "5");
    }
}

#[test]
fn a_standalone_log_gets_only_the_cleanup_that_both_defaults_have() {
    for format in 6..=7 {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), &[(TIME, "9")]);
        rewrite_as(dir.path(), format);
        for (default, policy) in [("compact", ""), ("compact", ""), ("compact,delete", "delete")] {
            let (_manager, log) = serve(dir.path(), &[(POLICY, default)]);
            assert_eq!(cleanup(&log), [policy, "9", "-1"]);
            assert_eq!(log.config().overrides(), [(TIME, "9".into())].into());
        }
    }
}

#[test]
fn a_managers_own_topic_follows_its_default_after_a_standalone_open() {
    for format in 6..=7 {
        let dir = tempfile::tempdir().unwrap();
        serve(dir.path(), &[]).1.alter_config([(SIZE, Some("900"))]).unwrap();
        rewrite_as(dir.path(), format);
        open(dir.path(), &[(SIZE, "800")]);
        assert_eq!(cleanup(&serve(dir.path(), &[(TIME, "5")]).1), ["delete", "5", "800"]);
    }
}

#[test]
fn an_empty_config_resets_the_limits_of_an_earlier_open_but_no_altered_one() {
    for (format, time, size) in [(5, WEEK, "-1"), (6, "5", "900"), (7, WEEK, "900")] {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), &[]).alter_config([(SIZE, Some("900"))]).unwrap();
        open(dir.path(), &[(TIME, "5")]);
        rewrite_as(dir.path(), format);
        let without_config = || cleanup(&Log::options().open(dir.path().join("t-0")).unwrap());
        assert_eq!(without_config(), ["delete", "5", "900"]);
        assert_eq!(cleanup(&open(dir.path(), &[])), ["delete", time, size]);
        assert_eq!(without_config(), ["delete", time, size]);
    }
}

#[test]
fn a_new_topic_expires_nothing_that_an_earlier_default_kept() {
    for default in [(TIME, "-1"), (POLICY, "compact")] {
        let dir = tempfile::tempdir().unwrap();
        serve(dir.path(), &[default]);
        for (topic, named, time) in [("a", &[][..], "-1"), ("b", &[(TIME, "5")], "5")] {
            let logs = serve(dir.path(), named).0.create_topic(topic, 1, [], &NewLog::new());
            assert_eq!(cleanup(&logs.unwrap()[0]), ["delete", time, "-1"]);
        }
    }
}

#[test]
fn compaction_casts_no_doubt_on_a_policy_that_compacts() {
    let (dir, both) = (tempfile::tempdir().unwrap(), "compact,delete");
    serve(dir.path(), &[(POLICY, both)]);
    fs::write(dir.path().join("cleaner-offset-checkpoint"), "0\n1\nt 0 0\n").unwrap();
    for (named, policy) in [(&[(POLICY, both)][..], both), (&[], both), (&[(POLICY, "delete")], "")]
    {
        assert_eq!(cleanup(&serve(dir.path(), named).1)[0], policy);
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
}
