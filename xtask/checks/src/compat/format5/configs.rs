//! The effective values of stored manager defaults and stored topic configs.
//!
//! The checks compare what a log uses, so a later release can store its configs in another form.
//! A key that the log names keeps its value. Any other may change only so that it deletes less.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{BrokerConfig, Log, LogConfig, LogManager, NewLog};
use alluvium_record_format::Timestamp;
use alluvium_recovery::TopicPartition;
use alluvium_segment::files::STORED_CONFIG;
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;

use crate::compat::format3::copy_out;
use crate::compat::format3::workload::STATE;
use crate::compat::format6::configs::LOGS;
use crate::compat::read;
use crate::compat::store_workload::open;
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::{NOW, check_append};

pub(crate) type Properties = &'static [(&'static str, &'static str)];
/// Effective values, by partition name and key.
pub(crate) type Values = BTreeMap<String, String>;
/// Opens a directory, returns the values of its logs and closes it.
pub(crate) type Reader = fn(&Path) -> Result<Values>;
/// A directory, the name of a case, and the program that opens a copy of the directory.
pub(crate) type Case = (&'static str, &'static str, Reader);

/// A manager's directory with the defaults [`STORED`].
pub(crate) const RETAINING: &str = "defaults-retaining";
/// A manager's directory whose default policy is `compact`.
pub(crate) const COMPACTING: &str = "defaults-compacting";

const STORED: Properties = &[
    ("log.retention.hours", "720"),
    ("log.retention.bytes", "5000000"),
    ("log.cleaner.delete.retention.ms", "259200000"),
    ("log.cleaner.min.compaction.lag.ms", "60000"),
    ("log.segment.bytes", "4194304"),
];
pub(crate) const LOWER: Properties = &[
    ("log.retention.hours", "1"),
    ("log.retention.bytes", "1000"),
    ("log.cleaner.delete.retention.ms", "1000"),
    ("log.segment.bytes", "2097152"),
];
pub(crate) const HIGHER: Properties =
    &[("log.retention.hours", "2160"), ("log.retention.bytes", "9000000")];

/// The topics, and the keys that each names.
const TOPICS: [(&str, Properties); 6] = [
    ("inherited", &[]),
    ("capped", &[("retention.bytes", "1000000")]),
    ("compacted", &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.25")]),
    ("tuned", &[("compression.type", "zstd"), ("max.message.bytes", "4096")]),
    // A comparison with the defaults does not show that these keys were named.
    ("like-kafka", &[("cleanup.policy", "delete"), ("retention.ms", "604800000")]),
    ("like-manager", &[("retention.ms", "2592000000"), ("segment.bytes", "4194304")]),
];

const CASES: [Case; 8] = [
    (RETAINING, "no-defaults", |dir| read_managed(dir, &[])),
    (RETAINING, "same-defaults", |dir| read_managed(dir, STORED)),
    (RETAINING, "lower-defaults", |dir| read_managed(dir, LOWER)),
    (RETAINING, "higher-defaults", |dir| read_managed(dir, HIGHER)),
    (RETAINING, "standalone", |dir| read_standalone(dir, None)),
    (COMPACTING, "no-defaults", |dir| read_managed(dir, &[])),
    ("store-clean", "configs", read_store),
    (STATE, "configs", read_store),
];

/// The time on the manager's clock. Kafka's default retention has expired every record by then.
const TEN_DAYS_LATER: i64 = NOW + 10 * 86_400_000;

pub(super) fn check(work: &Path, tally: &mut ReleaseTally) {
    check_cases(work, &CASES, tally);
    for name in [RETAINING, COMPACTING] {
        tally.check(&format!("{name}, retention"), check_retention(work, name));
    }
}

/// Compares the values of each case with those that the release recorded.
pub(crate) fn check_cases(work: &Path, cases: &[Case], tally: &mut ReleaseTally) {
    for case in cases {
        tally.check(&format!("{}, {}", case.0, case.1), check_values(work, tally.format, *case));
    }
}

/// Compares every recorded key. The second open reads any file that the first one has migrated.
fn check_values(work: &Path, format: u8, (name, case, reader): Case) -> Result<()> {
    let recorded: Values = serde_json::from_str(&read(&work.join(format!("{name}.{case}.json")))?)?;
    ensure!(!recorded.is_empty(), "the fixture has no values");
    let copy = copy_out(work, name)?;
    let found = reader(&copy)?;
    ensure!(reader(&copy)? == found, "the second open has other values");
    // Format 5 does not show which limits a manager has named.
    let is_unchanged = case == "same-defaults" && format > 5;
    let mut wrong = Vec::new();
    for (entry, old) in &recorded {
        let (partition, key) = entry.split_once(' ').context("invalid entry")?;
        let value = |key: &str| found.get(&format!("{partition} {key}"));
        let new = value(key).with_context(|| format!("{entry} is missing"))?;
        let policy = value("cleanup.policy").context("no policy")?;
        // An open with a config lifts the limits that it does not name.
        let is_lifted = case == "empty-config" && key.starts_with("retention.");
        let is_suspended = policy.is_empty() && case != "same-defaults";
        let is_free = !is_unchanged && (is_suspended || is_lifted || !is_named(partition, key));
        let is_derived = !is_named(partition, key) && DERIVED.contains(&key);
        // A standalone log keeps its policy and its limits under a manager that compacts.
        let is_own = case == "compacting" && key == "cleanup.policy" && new == "delete";
        let is_safe = is_free && deletes_no_more(key, [old, new], policy)?;
        if !(new == old || is_derived || is_own || is_safe) {
            wrong.push(format!("{entry} is {new}, expected {old}"));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("; "));
    Ok(())
}

/// The keys whose default bounds how long deleted records stay on disk.
const DERIVED: [&str; 2] = ["segment.ms", "max.compaction.lag.ms"];

fn is_named(partition: &str, key: &str) -> bool {
    let topic = partition.rsplit_once('-').map_or(partition, |it| it.0);
    let of_topic = TOPICS.iter().filter(|it| it.0 == topic).flat_map(|it| it.1);
    let of_log = LOGS.iter().filter(|it| it.0 == partition).flat_map(|it| it.1.iter().chain(it.2));
    of_topic.chain(of_log).any(|it| it.0 == key)
}

/// Returns whether a log with `policy` keeps under the new value what it kept under the old one.
fn deletes_no_more(key: &str, [old, new]: [&String; 2], policy: &str) -> Result<bool> {
    Ok(match key {
        "cleanup.policy" => new.is_empty(),
        "retention.ms" | "retention.bytes" => new == "-1" || !policy.contains("delete"),
        "delete.retention.ms" | "min.compaction.lag.ms" => {
            !policy.contains("compact") || new.parse::<u64>()? > old.parse()?
        }
        // No manager's default is recorded for a standalone log.
        _ => key == "segment.bytes" && *new == LogConfig::default().segment_bytes().to_string(),
    })
}

/// Checks that a manager that names no defaults deletes nothing, with or without the stored ones.
fn check_retention(work: &Path, name: &str) -> Result<()> {
    let delete_expired = |dir: &Path, defaults| {
        let manager = start(dir, defaults)?;
        let count = manager.log(&TopicPartition::new("like-kafka", 0))?.delete_old_segments()?;
        let unnamed = manager.log(&TopicPartition::new("inherited", 0))?.delete_old_segments()?;
        manager.stop(None)?;
        anyhow::Ok([count.min(1), unnamed])
    };
    for has_defaults in [true, false] {
        let copy = copy_out(work, name)?;
        if !has_defaults {
            fs::remove_file(copy.join(STORED_CONFIG))?;
        }
        let deleted = delete_expired(&copy, &[("alluvium.retention.by.timestamp", "true")])?;
        ensure!(deleted == [1, 0], "a named and an unnamed limit delete {deleted:?} segments");
    }
    Ok(())
}

pub(super) fn write(work: &Path) -> Result<()> {
    write_managed(&work.join(RETAINING), STORED)?;
    write_managed(&work.join(COMPACTING), &[("log.cleanup.policy", "compact")])?;
    record_cases(work, &CASES)
}

/// Writes the values of each case to `DIRECTORY.CASE.json`.
pub(crate) fn record_cases(work: &Path, cases: &[Case]) -> Result<()> {
    for (name, case, reader) in cases {
        let values = serde_json::to_string_pretty(&reader(&copy_out(work, name)?)?)?;
        fs::write(work.join(format!("{name}.{case}.json")), values)?;
    }
    Ok(())
}

pub(crate) fn write_managed(dir: &Path, defaults: Properties) -> Result<()> {
    let manager = start(dir, defaults)?;
    for (topic, keys) in TOPICS {
        let log = manager.get_or_create(&TopicPartition::new(topic, 0), &NewLog::new())?;
        check_append(&log)?;
        log.update_high_watermark(log.log_end_offset())?;
        for (key, value) in keys {
            manager.alter_topic_config(topic, [(*key, Some(*value))])?;
        }
    }
    manager.stop(None)?;
    Ok(())
}

/// Returns the values of the stored logs, of a new partition and of a new topic.
pub(crate) fn read_managed(dir: &Path, defaults: Properties) -> Result<Values> {
    let (manager, mut values) = (start(dir, defaults)?, Values::new());
    for partition in [TopicPartition::new("capped", 1), TopicPartition::new("new", 0)] {
        manager.get_or_create(&partition, &NewLog::new())?;
    }
    for partition in manager.partitions() {
        add_values(&mut values, &manager.log(&partition)?);
    }
    manager.stop(None)?;
    Ok(values)
}

/// Returns the values of each partition as a standalone log that is opened with `keys`.
pub(crate) fn read_standalone(dir: &Path, keys: Option<Properties>) -> Result<Values> {
    let mut values = Values::new();
    for partition in workspace::entries(dir)?.iter().filter(|it| it.is_dir()) {
        let log = open_standalone(partition, keys)?;
        add_values(&mut values, &log);
        log.close()?;
    }
    Ok(values)
}

/// Opens a log with a config that names `keys`, or without a config.
pub(crate) fn open_standalone(partition: &Path, keys: Option<Properties>) -> Result<Log> {
    let mut options = Log::options().background(Arc::new(TaskQueue::new(clock())));
    if let Some(keys) = keys {
        options = options.config(LogConfig::from_properties(keys.iter().copied())?);
    }
    Ok(options.open(partition)?)
}

fn read_store(dir: &Path) -> Result<Values> {
    let (store, mut values) = (open(dir)?, Values::new());
    for name in store.log_names() {
        add_values(&mut values, store.log(&name)?.raw());
    }
    store.close()?;
    Ok(values)
}

fn add_values(values: &mut Values, log: &Log) {
    for (key, value) in log.config().to_properties() {
        values.insert(format!("{} {key}", log.name()), value);
    }
}

fn start(dir: &Path, defaults: Properties) -> Result<LogManager> {
    let dir = dir.to_string_lossy();
    let properties = [defaults, &[("log.dirs", &*dir)]].concat();
    let options = LogManager::options(BrokerConfig::from_properties(properties)?.0);
    Ok(options.background(Arc::new(TaskQueue::new(clock()))).clock(clock()).start()?.0)
}

fn clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Timestamp::new(TEN_DAYS_LATER)))
}
