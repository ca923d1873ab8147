//! The logs of the workload, and records that can be verified from their stamp.

use std::time::Duration;

use alluvium_store::{Codec, Config, Record, StoredRecord};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use serde::{Deserialize, Serialize};
use xtask_rig::rng::Odds;

/// The size limit of the log with retention.
pub(super) const RETENTION_BYTES: u64 = 128 << 10;

const KEYS: u64 = 200;

/// The kind of a log. The store has one log of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum LogKind {
    /// Keeps every record.
    Plain,
    /// Has size retention.
    Retained,
    /// Is compacted, and keeps its tombstones and transaction markers.
    Table,
    /// Is compacted and compressed, and drops its transaction markers. It has no tombstones.
    Changelog,
}

impl LogKind {
    pub(super) const ALL: [Self; 4] = [Self::Plain, Self::Retained, Self::Table, Self::Changelog];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Retained => "retained",
            Self::Table => "table",
            Self::Changelog => "changelog",
        }
    }

    pub(super) const fn is_compacted(self) -> bool {
        matches!(self, Self::Table | Self::Changelog)
    }

    /// Returns a config with small segments, so that power cuts hit rolls, swaps and deletions.
    pub(super) fn config(self) -> Config {
        let compacted = Config::compacted().set("min.cleanable.dirty.ratio", 0.1);
        let config = match self {
            Self::Plain => Config::new().flush_interval(Duration::from_millis(200)),
            Self::Retained => Config::new().retention_bytes(RETENTION_BYTES),
            Self::Table => compacted,
            Self::Changelog => compacted.compression(Codec::Lz4).set("delete.retention.ms", 50),
        };
        config
            .set("internal.segment.bytes", 24 << 10)
            .set("segment.index.bytes", 4096)
            .set("index.interval.bytes", 1024)
            .set("file.delete.delay.ms", 100)
    }
}

/// A unique number that determines a record's key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(super) struct Stamp(pub(super) u64);

impl Stamp {
    /// Returns the stamp of a record that was read. Fails if the record does not match it.
    pub(super) fn of(record: &StoredRecord, kind: LogKind) -> Result<Self> {
        let bytes = record.header("stamp").and_then(|bytes| bytes.try_into().ok());
        let bytes = bytes.with_context(|| format!("offset {} has no stamp", record.offset))?;
        let stamp = Self(u64::from_be_bytes(bytes));
        let is_valid = record.key.as_deref() == Some(&stamp.key().to_be_bytes())
            && record.value == stamp.value(kind);
        ensure!(is_valid, "offset {} has the wrong key or value", record.offset);
        Ok(stamp)
    }

    pub(super) fn record(self, kind: LogKind) -> Record<'static> {
        let key = self.key().to_be_bytes().to_vec();
        let record = match self.value(kind) {
            Some(value) => Record::new(key, value),
            None => Record::tombstone(key),
        };
        record.header("stamp", self.0.to_be_bytes().to_vec())
    }

    pub(super) fn key(self) -> u64 {
        Rng::with_seed(self.0).u64(..KEYS)
    }

    fn value(self, kind: LogKind) -> Option<Vec<u8>> {
        let mut rng = Rng::with_seed(!self.0);
        let is_tombstone = kind == LogKind::Table && rng.one_in(10);
        (!is_tombstone).then(|| rng.u64(..).to_be_bytes().repeat(rng.usize(..100)))
    }
}
