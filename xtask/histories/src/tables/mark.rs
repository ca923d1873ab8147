//! The reports from the workload to the model.

use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
pub struct Mark {
    pub log: usize,
    pub now_ms: u64,
    pub event: Event,
}

#[derive(Debug, Deserialize, Serialize)]
pub enum Event {
    Calling(Call),
    Returned,
    /// The call returned `Full`.
    Refused,
    Read(Read),
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Call {
    /// Creates the log and its consumer.
    Create,
    Append {
        rows: Vec<Row>,
        is_atomic: bool,
    },
    Trim(u64),
    Restart(u64),
    /// Moves the consumer to this position, by an acknowledgement or a seek.
    Consume(u64),
    /// Advances the clock by this many ticks.
    Wait(u64),
    Maintain,
    Sync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Row {
    pub key: u64,
    /// A tombstone has none.
    pub value: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Reader {
    Forward,
    /// The async form of `Forward`.
    Stream,
    Backward,
    Scan,
    /// Takes at most this many of the consumer's records.
    Consumer(usize),
    Latest(u64),
}

/// The result of a read.
#[derive(Debug, Deserialize, Serialize)]
pub struct Read {
    pub reader: Reader,
    /// The start offset or the consumer's position before the read.
    pub from: u64,
    /// The end offset before the read.
    pub end: u64,
    /// The start offset after the read.
    pub start: u64,
    /// The rows with their offsets. Those of a backward read are reversed.
    pub rows: Vec<(u64, Row)>,
    /// Whether the read ended with `OutOfRange`.
    pub is_overtaken: bool,
}
