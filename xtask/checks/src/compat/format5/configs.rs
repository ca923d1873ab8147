//! The effective values of stored manager defaults and stored topic configs.
//!
//! The checks compare what a log uses, so a later release can store its configs in another form.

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
use crate::compat::format6::configs::{DETACHED, STANDALONE};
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

/// The format, directory, case and partitions for which a release recorded wrong values, and the
/// right values.
const CORRECTED: &[(u8, &str, &str, &[&str], Properties)] = &[
    // A new topic was compacted by a default that was no longer named.
    (5, COMPACTING, "no-defaults", &["new-0"], &[("cleanup.policy", "delete")]),
    // The others deleted records that the release before them kept.
    (6, RETAINING, "no-defaults", &["new-0"], &[("retention.ms", "2592000000"), TOMBSTONES, LAG]),
    (6, RETAINING, "lower-defaults", &["new-0"], &[LAG]),
    (6, RETAINING, "higher-defaults", &["new-0"], &[TOMBSTONES, LAG]),
    (6, COMPACTING, "no-defaults", WITHOUT_TIME, &[("retention.ms", "-1")]),
    (6, DETACHED, "no-defaults", WITHOUT_TIME, &[("retention.ms", "-1")]),
    (6, DETACHED, "standalone", WITHOUT_TIME, &[("retention.ms", "-1")]),
    (6, STANDALONE, "compacting", WITHOUT_POLICY, &[("cleanup.policy", "")]),
    (6, STANDALONE, "lower-defaults", WITHOUT_POLICY, &[ONE_DAY]),
    (6, STANDALONE, "lower-defaults", &["opened-compacted-0"], &[ONE_DAY, ONE_WEEK]),
    (6, STANDALONE, "lower-defaults", WITHOUT_SIZE, &[("retention.bytes", "-1")]),
    (6, STANDALONE, "higher-defaults", WITHOUT_SIZE, &[("retention.bytes", "-1")]),
];
const TOMBSTONES: (&str, &str) = ("delete.retention.ms", "259200000");
const LAG: (&str, &str) = ("min.compaction.lag.ms", "60000");
const ONE_DAY: (&str, &str) = ("delete.retention.ms", "86400000");
const ONE_WEEK: (&str, &str) = ("retention.ms", "604800000");
// The partitions that do not override a key.
const WITHOUT_TIME: &[&str] =
    &["capped-0", "capped-1", "compacted-0", "inherited-0", "new-0", "tuned-0"];
const WITHOUT_SIZE: &[&str] = &["opened-compacted-0", "opened-unlimited-0"];
const WITHOUT_POLICY: &[&str] =
    &["altered-0", "opened-and-altered-0", "opened-limited-0", "opened-unlimited-0"];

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
    let mut recorded: Values =
        serde_json::from_str(&read(&work.join(format!("{name}.{case}.json")))?)?;
    ensure!(!recorded.is_empty(), "the fixture has no values");
    let corrected = CORRECTED.iter().filter(|it| (it.0, it.1, it.2) == (format, name, case));
    for &(.., partitions, values) in corrected {
        for (key, value) in values {
            recorded.extend(partitions.iter().map(|it| (format!("{it} {key}"), (*value).into())));
        }
    }
    let copy = copy_out(work, name)?;
    for open in ["first", "second"] {
        let values = reader(&copy)?;
        for (key, expected) in &recorded {
            let found = values.get(key).with_context(|| format!("{key} is missing"))?;
            ensure!(found == expected, "{key} is {found} at the {open} open, expected {expected}");
        }
    }
    Ok(())
}

/// Checks that only the stored defaults keep a manager that names none from deleting records.
fn check_retention(work: &Path, name: &str) -> Result<()> {
    let delete_expired = |dir: &Path| {
        let manager = start(dir, &[])?;
        let count = manager.log(&TopicPartition::new("inherited", 0))?.delete_old_segments()?;
        manager.stop(None)?;
        anyhow::Ok(count)
    };
    ensure!(delete_expired(&copy_out(work, name)?)? == 0, "retention ignored the stored defaults");
    let copy = copy_out(work, name)?;
    fs::remove_file(copy.join(STORED_CONFIG))?;
    ensure!(delete_expired(&copy)? > 0, "the records also remain without the stored defaults");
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
