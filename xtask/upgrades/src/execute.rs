//! Executes a run with the crates of this build.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig, clean_log};
use alluvium_log_manager::record_format::{BatchBuilder, BatchSettings};
use alluvium_log_manager::tasks::{Inline, ManualClock};
use alluvium_log_manager::{
    BrokerConfig, LeaderRequest, Log, LogConfig, LogManager, LogOptions, NewLog, ReadOptions,
    SimpleRecord, Timestamp, TopicPartition,
};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::program::{Change, Keys, Owner, POLICY, Program, Run, SIZE, TIME};

const START_MS: i64 = 1_700_000_000_000;

/// The logs that a run has opened, by partition name.
pub type Logs = BTreeMap<String, Remaining>;

#[derive(Debug, Serialize, Deserialize)]
pub struct Remaining {
    pub offsets: BTreeSet<i64>,
    pub policy: String,
    pub limits: [String; 2],
}

pub fn run(dir: &Path, program: &Program, index: u8) -> Result<Logs> {
    let (run, time) = (&program.runs[usize::from(index)], START_MS - program.age_ms);
    // Records arrive at their timestamp. Otherwise their arrival alone would keep them.
    set_arrivals(dir, time)?;
    let clock = Arc::new(ManualClock::new(Timestamp::new(time)));
    // Each run is late enough to remove the tombstones that have a short retention.
    let wait = || clock.advance_ms(program.age_ms + 5000 * i64::from(index));
    match &run.owner {
        Owner::Log(keys) => {
            let options =
                Log::options().clock(clock.clone()).background(Arc::new(Inline::default()));
            let config = keys.as_ref().map(config).transpose()?;
            let options = config.into_iter().fold(options, LogOptions::config);
            let log = options.open(dir.join(&run.partition))?;
            write(&log, run, time)?;
            wait();
            let remaining = clean(&log)?;
            log.close()?;
            Ok([remaining].into())
        }
        Owner::Manager { defaults, declared } => {
            let broker = BrokerConfig::builder().log_dirs(vec![dir.into()]);
            let options = LogManager::options(broker.log_defaults(config(defaults)?).build()?);
            let mut options = options.clock(clock.clone()).background(Arc::new(Inline::default()));
            if !declared.is_empty() {
                options = options.topic("a", config(declared)?);
            }
            let manager = options.start()?.0;
            let (topic, number) = run.partition.split_once('-').context("invalid partition")?;
            let partition = TopicPartition::new(topic, number.parse()?);
            write(&manager.get_or_create(&partition, &NewLog::new())?, run, time)?;
            wait();
            // This writes the cleaner checkpoint, which later runs take as evidence.
            let settings = LogCleanerConfig::of(manager.config());
            LogCleaner::with_clock(manager.clone(), CleanerGate::new(), settings, clock).tick();
            let logs = manager.partitions().iter().map(|it| clean(&manager.log(it)?)).collect();
            manager.stop(None)?;
            logs
        }
    }
}

/// Sets the modification time of every segment, which the baseline does not maintain.
fn set_arrivals(dir: &Path, time_ms: i64) -> Result<()> {
    let time = UNIX_EPOCH + Duration::from_millis(time_ms.try_into()?);
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            set_arrivals(&path, time_ms)?;
        } else if path.extension().is_some_and(|it| it == "log") {
            fs::File::open(path)?.set_modified(time)?;
        }
    }
    Ok(())
}

fn write(log: &Log, run: &Run, time: i64) -> Result<()> {
    match &run.change {
        Some(Change::Set(keys)) => log.alter_config(keys.iter().map(|it| (&**it.0, Some(&**it.1)))),
        Some(Change::Unset(key)) => log.alter_config([(&**key, None)]),
        Some(Change::Reset) => log.alter_config(LogConfig::default()),
        None => Ok(()),
    }?;
    let deleted_key = log.log_end_offset().to_string();
    let record = SimpleRecord::new().timestamp(Timestamp::new(time));
    let update = record.key(b"key").value(b"value");
    for record in [update, record.key(deleted_key.as_bytes()), update] {
        let mut batch = BatchBuilder::new(BatchSettings::new(0.into()));
        batch.append(&record)?;
        log.append_as_leader(batch.finish_mut()?, LeaderRequest::new(0.into()))?;
    }
    log.roll()?;
    Ok(log.advance_high_watermark().map(drop)?)
}

/// Deletes everything that the config allows, regardless of the dirty ratio.
fn clean(log: &Log) -> Result<(String, Remaining)> {
    log.advance_high_watermark()?;
    if log.config().cleanup_policy().compacts() {
        clean_log(log)?;
    }
    log.delete_old_segments()?;
    let offsets = log.reader(ReadOptions::new()).into_iter().map(|it| Ok(it?.offset.get()));
    let value = |key| log.config().value(key).unwrap_or_default();
    let remaining = Remaining {
        offsets: offsets.collect::<Result<_>>()?,
        policy: value(POLICY),
        limits: [TIME, SIZE].map(value),
    };
    Ok((log.name().into(), remaining))
}

fn config(keys: &Keys) -> Result<LogConfig> {
    Ok(LogConfig::from_properties(keys.iter().map(|(key, value)| (&**key, &**value)))?)
}
