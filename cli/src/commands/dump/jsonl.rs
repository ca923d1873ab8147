//! Formats records as JSON Lines. The format is documented in `docs/reference/search.md`.

use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::read::{BatchMeta, RecordRef};
use alluvium_metadata::InternalLog;
use alluvium_record_format::{
    Codec, LeaderEpoch, Offset, Sequence, Timestamp, TimestampType, crc32c,
};
use alluvium_recovery::{EpochEntry, PartitionMetadata};
use alluvium_segment::Io;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, ValueEnum};

use super::internal;
use crate::console::Console;
use crate::error::CliError;
use crate::text::push_json_string;

/// Which transactional records a consumer gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Isolation {
    /// Include aborted and open transactions
    #[default]
    #[value(alias = "read-uncommitted")]
    ReadUncommitted,
    /// Skip aborted records and stop at the last stable offset
    #[value(alias = "read-committed")]
    ReadCommitted,
}

/// How values are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Values {
    /// Length and CRC-32C
    #[default]
    Crc32c,
    /// All bytes
    Base64,
    /// A string; bytes that are not UTF-8 as {"base64": ...}
    #[value(alias = "utf-8")]
    Utf8,
}

/// A reversible representation of bytes in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Encoding {
    /// A base64 string
    Base64,
    /// A string; bytes that are not UTF-8 as {"base64": ...}
    #[value(alias = "utf-8")]
    Utf8,
}

/// Options of the JSON Lines format.
#[derive(Args, Debug)]
#[group(skip)]
#[command(next_help_heading = "Options for --format jsonl")]
pub(crate) struct Options {
    /// Consumer isolation level; uncommitted records are included by default
    #[arg(long, alias = "isolation-level", value_enum, ignore_case = true)]
    isolation: Option<Isolation>,

    /// How keys and headers are shown [default: base64; utf8 with --lossless]
    #[arg(long, value_enum, ignore_case = true)]
    keys: Option<Encoding>,

    /// How values are shown [default: crc32c; utf8 with --lossless]
    #[arg(long, value_enum, ignore_case = true)]
    values: Option<Values>,

    /// Export everything that `alluvium import` needs to rebuild the partition
    #[arg(long)]
    pub(super) lossless: bool,

    /// Add a "decoded" object to the records of Kafka's internal topics
    #[arg(long)]
    decode: bool,
}

impl Options {
    /// Returns the first of these options that is set.
    pub(crate) fn given(&self) -> Option<&'static str> {
        let isolation = self.isolation.map(|_| "--isolation");
        isolation
            .or(self.keys.map(|_| "--keys"))
            .or(self.values.map(|_| "--values"))
            .or(self.lossless.then_some("--lossless"))
            .or(self.decode.then_some("--decode"))
    }

    /// Rejects options that contradict each other.
    pub(super) fn check(&self) -> Result<(), CliError> {
        if self.lossless && self.values == Some(Values::Crc32c) {
            let requirement = "cannot be used with `--values crc32c`";
            return Err(CliError::Misplaced { option: "--lossless", requirement });
        }
        Ok(())
    }

    pub(super) fn is_committed(&self) -> bool {
        self.isolation == Some(Isolation::ReadCommitted)
    }

    /// Returns false if the output is exactly what a `read_uncommitted` consumer sees. Checksums
    /// serve to compare two logs, and cannot be imported.
    pub(super) fn needs_marks(&self) -> bool {
        self.is_committed() || self.isolation.is_none() || self.encodings()[1] != Values::Crc32c
    }

    /// Returns whether the first line states the encodings.
    const fn states_encodings(&self) -> bool {
        self.lossless || self.keys.is_some()
    }

    /// Returns the representation of keys and that of values.
    fn encodings(&self) -> [Values; 2] {
        let keys = match (self.keys, self.lossless) {
            (Some(Encoding::Utf8), _) | (None, true) => Values::Utf8,
            _ => Values::Base64,
        };
        [keys, self.values.or(self.lossless.then_some(Values::Utf8)).unwrap_or_default()]
    }
}

/// Prints the line that precedes the records of a partition or segment.
pub(super) fn header(
    log: &Path,
    Range { start, end }: &Range<Offset>,
    remote: Option<(Offset, Vec<EpochEntry>)>,
    is_labelled: bool,
    options: &Options,
    console: &mut Console,
) -> Result<(), CliError> {
    if options.decode && internal::of_dir(log).or_else(|| internal::of_file(log)).is_none() {
        console.note(
            log,
            None,
            "not decoded: the directory is not named after an internal topic",
        )?;
    }
    let metadata = if options.lossless && log.is_dir() {
        let read = PartitionMetadata::read(&Io::new(), log);
        read.or_else(|error| console.file_error(error).map(|()| None))?
    } else {
        None
    };
    console.print(format_args!("{{\"begin\":{start},\"end\":{end}"));
    if options.states_encodings() {
        let names = options.encodings().map(|it| it.to_possible_value());
        for (field, name) in ["keys", "values"].iter().zip(names.iter().flatten()) {
            console.print(format_args!(",\"{field}\":\"{}\"", name.get_name()));
        }
    }
    if let Some(metadata) = metadata {
        console.print(format_args!(",\"topic_id\":\"{}\"", metadata.topic_id));
    }
    if let Some((start, epochs)) = remote.filter(|_| options.lossless) {
        let pairs: Vec<_> =
            epochs.iter().map(|it| (it.epoch.get(), it.start_offset.get())).collect();
        console
            .print(format_args!(",\"log_start\":{start},\"epochs\":{}", serde_json::json!(pairs)));
    }
    end_line(is_labelled.then_some(log), console);
    Ok(())
}

/// Ends an export with the line by which `import` recognizes that records are missing.
pub(super) fn mark_incomplete(options: &Options, console: &mut Console) {
    if options.states_encodings() {
        console.buffer().extend_from_slice(b"{\"complete\":false}\n");
    }
}

/// Prints a record's fields. The object stays open until [`end_line`].
pub(super) fn record(
    record: &RecordRef<'_>,
    options: &Options,
    log: Option<InternalLog>,
    console: &mut Console,
) {
    console.print(format_args!(
        "{{\"offset\":{},\"timestamp\":{},\"timestamp_type\":\"{}\",\"epoch\":{},\"key\":",
        record.offset,
        record.timestamp.map_or(-1, Timestamp::get),
        record.batch.timestamp_type.map_or("NoTimestampType", TimestampType::name),
        record.batch.leader_epoch.map_or(-1, LeaderEpoch::get),
    ));
    let (out, [keys, values]) = (console.buffer(), options.encodings());
    push_value(record.key, keys, out);
    out.extend_from_slice(b",\"value\":");
    push_value(record.value, values, out);
    out.extend_from_slice(b",\"headers\":[");
    for (index, header) in record.headers.clone().enumerate() {
        out.extend_from_slice(if index > 0 { b",[" } else { b"[" });
        push_value(Some(header.key), keys, out);
        out.push(b',');
        push_value(header.value, keys, out);
        out.push(b']');
    }
    out.push(b']');
    if let Some(log) = log.filter(|_| options.decode && !record.batch.is_control) {
        console.print(format_args!(",\"decoded\":{}", internal::json(log, record)));
    }
}

/// Prints the `batch` field. Messages of magic 0 and 1 have none.
pub(super) fn batch(meta: &BatchMeta, codec: Codec, console: &mut Console) {
    if meta.magic < 2 {
        return;
    }
    let (base, last, codec) = (meta.base_offset, meta.last_offset, codec.name());
    console.print(format_args!(
        ",\"batch\":{{\"base_offset\":{base},\"last_offset\":{last},\"codec\":\"{codec}\""
    ));
    if let Some((id, epoch)) = meta.producer_id.zip(meta.producer_epoch) {
        let sequence = meta.base_sequence.map_or(-1, Sequence::get);
        console.print(format_args!(
            ",\"producer_id\":{id},\"producer_epoch\":{epoch},\"base_sequence\":{sequence}"
        ));
    }
    for (name, is_set) in [("transactional", meta.is_transactional), ("control", meta.is_control)] {
        if is_set {
            console.print(format_args!(",\"{name}\":true"));
        }
    }
    console.buffer().push(b'}');
}

/// Closes an object, after a `partition` field if one is given.
pub(super) fn end_line(partition: Option<&Path>, console: &mut Console) {
    let name = partition.map(|path| console.shown(path));
    let out = console.buffer();
    if let Some(name) = name {
        out.extend_from_slice(b",\"partition\":");
        push_json_string(&name, out);
    }
    out.extend_from_slice(b"}\n");
}

fn push_value(value: Option<&[u8]>, values: Values, out: &mut Vec<u8>) {
    let Some(bytes) = value else { return out.extend_from_slice(b"null") };
    match values {
        Values::Crc32c => {
            let (len, crc) = (bytes.len(), crc32c(bytes));
            out.extend_from_slice(format!("{{\"len\":{len},\"crc32c\":{crc}}}").as_bytes());
        }
        Values::Base64 => push_base64(bytes, out),
        Values::Utf8 => match str::from_utf8(bytes) {
            Ok(text) => push_json_string(text, out),
            Err(_not_text) => {
                out.extend_from_slice(b"{\"base64\":");
                push_base64(bytes, out);
                out.push(b'}');
            }
        },
    }
}

/// Appends bytes as a JSON string in base64.
fn push_base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
    out.push(b'"');
}
