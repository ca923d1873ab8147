//! The committed table that a topic must have, and the table that a consumer builds.

use std::collections::{BTreeMap, VecDeque};

use alluvium_log_manager::{Isolation, Log, Offset, ReadOptions};
use anyhow::{Context, Result};

use crate::report::Fault;
use crate::topic::Topic;

/// The first byte of every value that no committed read may return.
pub const UNCOMMITTED: u8 = b'!';

/// A kind of violation, with its key and offsets.
pub type Difference = (Fault, String);

/// A record whose value is `None` for a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub key: u8,
    pub value: Option<Vec<u8>>,
    pub offset: Offset,
    pub time_ms: i64,
}

/// The latest committed record of each key. Its size is bounded, like the log's.
#[derive(Default)]
pub struct Model {
    latest: BTreeMap<u8, Record>,
    /// The records at or after the last stable offset that are, or will be, committed.
    unstable: VecDeque<Record>,
}

impl Model {
    pub fn push(&mut self, record: Record) {
        self.unstable.push_back(record);
    }

    /// Makes the records before the first open transaction visible.
    pub fn stabilize(&mut self, first_open: Option<Offset>) {
        let is_stable = |it: &mut Record| first_open.is_none_or(|open| it.offset < open);
        while let Some(record) = self.unstable.pop_front_if(is_stable) {
            self.latest.insert(record.key, record);
        }
    }

    /// Returns each difference from a table that was read from `log`.
    pub fn differences(&self, table: &Table, topic: &Topic, log: &Log) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (key, found) in &table.rows {
            let is_uncommitted = found.value.as_ref().is_some_and(|it| it[0] == UNCOMMITTED);
            let fault = match self.latest.get(key) {
                Some(latest) if latest == found => continue,
                _ if is_uncommitted => Fault::AbortedRecord,
                Some(Record { value: None, .. }) => Fault::RevivedKey,
                _ => Fault::LostRecord,
            };
            let latest = self.latest.get(key).map(|it| it.offset.get());
            let detail = format!("key {key} has offset {}, not {latest:?}", found.offset);
            differences.push((fault, detail));
        }
        for (key, latest) in &self.latest {
            let is_absent = latest.value.is_some() && !table.rows.contains_key(key);
            if is_absent && !has_expired(latest, topic, log) {
                let detail = format!("key {key} lacks offset {}", latest.offset);
                differences.push((Fault::LostRecord, detail));
            }
        }
        differences
    }
}

/// Returns whether retention has deleted `record`, and was entitled to.
fn has_expired(record: &Record, topic: &Topic, log: &Log) -> bool {
    let is_old = topic.retention_ms.is_some_and(|ms| log.now().get() - record.time_ms > ms);
    let is_full = topic.retention_bytes.is_some_and(|bytes| log.size_bytes() >= bytes);
    record.offset < log.log_start_offset() && (is_old || is_full)
}

/// The state of a `read_committed` consumer.
#[derive(Default)]
pub struct Table {
    rows: BTreeMap<u8, Record>,
    /// The offset to continue at, or `None` for the log start.
    position: Option<Offset>,
    /// The timestamp of the first record read.
    pub oldest_ms: Option<i64>,
}

impl Table {
    /// Applies up to `count` more records.
    pub fn consume(&mut self, log: &Log, count: usize) -> Result<()> {
        let mut options = ReadOptions::new().isolation(Isolation::TxnCommitted).fetch_bytes(4096);
        if let Some(position) = self.position {
            // This is a Kafka consumer, which also resumes after a restart of its broker.
            options = options.offsets(position.max(log.log_start_offset())..).skip_deletes(true);
        }
        for record in log.reader(options).into_iter().take(count) {
            let record = record.with_context(|| format!("cannot read {}", log.name()))?;
            let key = record.key.context("a record has no key")?[0];
            let time_ms = record.timestamp.context("a record has no timestamp")?.get();
            self.position = record.offset.checked_add(1);
            self.oldest_ms.get_or_insert(time_ms);
            if record.value.is_some() {
                let row = Record { key, value: record.value, offset: record.offset, time_ms };
                self.rows.insert(key, row);
            } else {
                self.rows.remove(&key);
            }
        }
        Ok(())
    }
}
