//! The reports from the workload to the checker.

use std::collections::BTreeMap;

use alluvium_recovery::journal::JournalOutcome;
use alluvium_store::{Log, Store};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{IDLE, KEYS, QUEUE};

/// The contents of each log, by name.
pub(crate) type Contents = BTreeMap<String, Found>;

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Mark {
    /// The store is open, and has these contents.
    Opened(Contents),
    Calling(Call),
    /// The call succeeded, and left these start offsets.
    Returned(BTreeMap<String, u64>),
    /// The call failed with an error that promises no change.
    Refused,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Call {
    Append(Batch),
    Atomic(Vec<Batch>, Option<Position>),
    Trim(String, u64),
    Truncate(String, u64),
    Restart(String, u64),
    Ack(Position),
    /// Creates, moves or deletes a consumer.
    Seek(Position),
    Sync(String),
    Maintain,
    Close,
}

/// A log, and the ids of the records to append to it.
pub(crate) type Batch = (String, Vec<u64>);

/// A log, a consumer and its new position. A deleted consumer has none.
pub(crate) type Position = (String, String, Option<u64>);

/// The contents of one log.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Found {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The record id at each offset.
    pub(super) records: BTreeMap<u64, u64>,
    pub(super) positions: BTreeMap<String, u64>,
}

/// Reads a store that has just been opened, and checks the properties that need no model.
///
/// Recovery may quarantine a torn write. The model notices if that write was acknowledged.
pub(crate) fn observe(store: &Store) -> Result<Contents> {
    let journal = &store.recovery_report().dirs[0].journal;
    let is_plain = journal.findings.iter().all(|it| it.outcome == JournalOutcome::Restored);
    ensure!(is_plain && journal.corrupt_files.is_empty(), "the replay reports {journal:?}");
    let mut health = store.health();
    for log in health.logs.iter_mut().filter(|it| !it.consumers.is_empty()) {
        // The workload trims past its consumers. The model checks both offsets.
        let start = store.log(&log.name)?.start_offset();
        log.consumers.retain(|it| it.position >= start);
    }
    ensure!(health.is_healthy(), "{health}");
    let read = |name: String| {
        let found = read(&store.log(&name)?).with_context(|| format!("log {name}"))?;
        Ok((name, found))
    };
    store.log_names().into_iter().filter(|it| !it.starts_with(IDLE)).map(read).collect()
}

fn read(log: &Log) -> Result<Found> {
    let (start, end, mut records) =
        (log.start_offset(), log.end_offset(), BTreeMap::<u64, u64>::new());
    for record in log.records(..) {
        let record = record?;
        let value = record.value_str().context("a value is not text")?;
        let id = value.split(' ').next().unwrap_or_default().parse()?;
        ensure!(records.insert(record.offset, id).is_none(), "offset {} repeats", record.offset);
    }
    for key in 0..=KEYS {
        let found = log
            .key_records(key.to_string())
            .map(|it| Ok(it?.offset))
            .collect::<Result<Vec<_>>>()?;
        let scanned = records.iter().filter(|it| it.1 % KEYS == key).map(|it| it.0);
        ensure!(scanned.eq(&found), "key {key} has {found:?}, but the log has {records:?}");
    }
    let stable = log.raw().last_stable_offset().get().unsigned_abs();
    ensure!(stable == end, "readers stop at {stable}, but the log ends at {end}");
    let positions: BTreeMap<_, _> = log.consumers().into_iter().collect();
    ensure!(positions.values().all(|it| *it <= end), "{positions:?} exceed the end offset {end}");
    let slowest = positions.values().min().filter(|_| log.name() == QUEUE);
    ensure!(slowest.is_none_or(|it| *it <= start), "the queue keeps {start}.. for {positions:?}");
    Ok(Found { start, end, records, positions })
}
