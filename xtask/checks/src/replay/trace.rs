//! The trace file format.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::operation::Operation;

/// A whole trace.
#[derive(Debug)]
pub(super) struct Trace {
    pub(super) head: Head,
    pub(super) lines: Vec<Line>,
}

/// The first line: how the log was opened.
#[derive(Debug, Deserialize)]
pub(super) struct Head {
    /// The topic config.
    pub(super) config: BTreeMap<String, String>,
    /// The name of the partition's directory.
    pub(super) directory: String,
    pub(super) producer_id_expiration_ms: u64,
    pub(super) start_ms: i64,
}

/// One operation with its result.
#[derive(Debug, Deserialize)]
pub(super) struct Line {
    #[serde(skip)]
    pub(super) number: usize,
    #[serde(flatten)]
    pub(super) operation: Operation,
    pub(super) now_ms: i64,
    /// The result, absent after an error.
    #[serde(default)]
    pub(super) ok: Value,
    /// The simple name of the exception's class.
    pub(super) error: Option<String>,
    pub(super) message: Option<String>,
    pub(super) state: State,
}

/// The log after an operation.
#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct State {
    pub(super) log_start_offset: i64,
    pub(super) log_end_offset: i64,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    /// The base offset and size of each segment.
    pub(super) segments: Vec<(i64, u64)>,
}

impl Trace {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut texts = text.lines();
        let head = texts.next().context("the trace is empty")?;
        let head = serde_json::from_str(head).context("line 1 is not a valid config")?;
        let mut lines = Vec::new();
        for (index, text) in texts.enumerate() {
            let number = index + 2;
            let line: Line = serde_json::from_str(text)
                .with_context(|| format!("line {number} is not a valid operation"))?;
            lines.push(Line { number, ..line });
        }
        ensure!(!lines.is_empty(), "the trace has no operations");
        Ok(Self { head, lines })
    }
}

impl Head {
    /// Returns whether the leader compresses. Compressors may produce different bytes.
    pub(super) fn recompresses(&self) -> bool {
        let codec = self.config.get("compression.type").map_or("producer", String::as_str);
        !matches!(codec, "producer" | "uncompressed")
    }
}
