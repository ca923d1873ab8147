//! The reports that the child process prints for the checker, one JSON object per line.

use std::collections::BTreeMap;

use alluvium_store::Log;
use serde::{Deserialize, Serialize};

use super::records::{LogKind, Stamp};
use crate::store_calls::Mark;

/// Something that the child did or saw before the power cut.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Event {
    /// The child is about to open the store.
    Opening,
    /// The contents of each log, in the order of [`LogKind::ALL`]. The writers start next.
    Recovered(Vec<Recovered>),
    /// The new state of a write, which replaces its earlier state.
    Wrote(LogKind, Write),
    Promised(LogKind, Promises),
    /// A report from the workload of [`calls`](super::calls).
    Marked(Mark),
    /// Recovery has quarantined bytes of this log.
    Quarantined(String),
    /// A thread has committed the transfer for the request at this offset.
    Transferred(usize, u64),
    /// An entry point has acknowledged the record with this number, at this offset.
    Appended(usize, u64),
    /// An error or a panic.
    Failed(String),
}

impl Event {
    pub(super) fn print(&self) {
        println!("{}", serde_json::to_string(self).expect("an event is serializable"));
    }
}

/// The contents of a log after recovery.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Recovered {
    pub(super) config: String,
    /// Whether the scan started at a resume point.
    pub(super) has_resumed: bool,
    /// The log start offset directly after opening.
    pub(super) start_at_open: u64,
    /// The log start offset after reading. Retention runs concurrently with the reader.
    pub(super) start: u64,
    /// The result of [`deleted_end`] after reading.
    pub(super) deleted_end: u64,
    pub(super) end: u64,
    pub(super) records: BTreeMap<u64, Stamp>,
}

/// An append or a transaction. Its first stamp identifies it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Write {
    /// The first offset of each batch, if the store has returned it, and its records.
    pub(super) batches: Vec<(Option<u64>, Vec<Stamp>)>,
    pub(super) is_transaction: bool,
    pub(super) outcome: Outcome,
}

/// The state of a [`Write`], as far as its writer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum Outcome {
    /// The append or commit returned. It must survive if the log survives up to `end`.
    Acknowledged {
        end: u64,
    },
    /// The append or commit has not returned. It may survive, but only as a whole.
    Unknown,
    Aborted,
    Open,
}

/// The offsets that an application can rely on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Promises {
    /// The offset below which the log is durable.
    pub(super) durable_end: u64,
    /// The result of [`deleted_end`].
    pub(super) deleted_end: u64,
}

/// Returns the offset below which retention has finished deleting.
///
/// The log start offset rises when a deletion begins, so a power cut can still lower it again.
/// A segment leaves the segment list only when its deletion is durable.
pub(super) fn deleted_end(log: &Log) -> u64 {
    log.raw().segments().first().map_or(0, |(base, _)| base.get().unsigned_abs())
}
