//! Opens and reads a directory shared with Kafka through our `LogManager`.

use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::CleanerGate;
use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogManager, OwnedRecord, ReadOptions,
};
use alluvium_record_format::{ControlRecord, Timestamp, TimestampType};
use alluvium_recovery::TopicPartition;
use anyhow::{Result, ensure};
use xtask_rig::kafka::Seen;

/// The fetch size, which covers a few batches.
const FETCH_BYTES: u32 = 2_000;

/// A consumer's view of a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) begin: i64,
    pub(super) end: i64,
    pub(super) records: Vec<Seen>,
}

/// A single-partition topic and its config overrides.
pub(super) type Settings<'a> = (&'a str, &'a [(&'static str, &'static str)]);

/// Starts a manager on `data`, with the cleaning gate if one is given.
pub(super) fn open<'a>(
    data: &Path,
    topics: impl Iterator<Item = Settings<'a>>,
    gate: Option<Arc<CleanerGate>>,
) -> Result<(LogManager, StartReport)> {
    let dir = data.to_string_lossy().into_owned();
    let properties = [
        ("log.dirs", &*dir),
        ("log.index.size.max.bytes", "4096"),
        ("log.retention.ms", "-1"),
        // There is no coordinator to verify transactions with.
        ("transaction.partition.verification.enable", "false"),
    ];
    let (config, _unknown) = BrokerConfig::from_properties(properties)?;
    let defaults = config.log_defaults();
    let mut options = LogManager::options(config).copies(Copies::Replicated);
    if let Some(gate) = gate {
        options = options.cleaning_gate(gate);
    }
    for (topic, settings) in topics {
        let config = defaults.to_builder().properties(settings.iter().copied())?.build()?;
        options = options.topic(topic, config);
    }
    let (manager, report) = options.start()?;
    for dir in &report.dirs {
        ensure!(dir.failure.is_none(), "{}: {:?}", dir.path.display(), dir.failure);
        ensure!(dir.bad_checkpoints.is_empty(), "checkpoints: {:?}", dir.bad_checkpoints);
        ensure!(dir.foreign.is_empty(), "foreign names: {:?}", dir.foreign);
    }
    Ok((manager, report))
}

/// Returns the topic's log.
pub(super) fn log(manager: &LogManager, topic: &str) -> Result<Log> {
    let log = manager.log(&TopicPartition::new(topic, 0))?;
    // With a single replica, every record is committed.
    log.update_high_watermark(log.log_end_offset())?;
    Ok(log)
}

/// Stops the manager, and fails unless the shutdown is clean.
pub(super) fn stop(manager: &LogManager) -> Result<()> {
    let report = manager.stop(None)?;
    for dir in report.dirs {
        ensure!(dir.is_clean, "unclean shutdown: {:?}", dir.failed);
    }
    Ok(())
}

/// Reads a log as a consumer does.
pub(super) fn view(log: &Log, isolation: Isolation) -> Result<View> {
    let begin = log.log_start_offset();
    let end = match isolation {
        Isolation::TxnCommitted => log.last_stable_offset(),
        _ => log.high_watermark(),
    };
    let options = ReadOptions::new().offsets(begin..end).isolation(isolation);
    let mut reader = log.reader(options.fetch_bytes(FETCH_BYTES).control_records(true)).into_iter();
    let mut records = Vec::new();
    for record in &mut reader {
        let record = record?;
        if record.batch.is_control {
            let marker = ControlRecord::parse(record.key.as_deref(), record.value.as_deref());
            ensure!(marker.is_ok(), "invalid control record at {}", record.offset);
        } else {
            records.push(seen(record));
        }
    }
    ensure!(reader.is_finished(), "empty read below the log end");
    Ok(View { begin: begin.get(), end: end.get(), records })
}

fn seen(record: OwnedRecord) -> Seen {
    Seen {
        offset: record.offset.get(),
        append_time: record.batch.timestamp_type == Some(TimestampType::LogAppendTime),
        timestamp: record.timestamp.map_or(-1, Timestamp::get),
        key: record.key,
        value: record.value,
        headers: record.headers,
    }
}
