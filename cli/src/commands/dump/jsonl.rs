//! Prints the records that a consumer receives, as JSON Lines.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::{LogEnd, LogFile, Partition, Scanner};
use alluvium_log_manager::{AbortFilter, RecordDecoder, RecordRef};
use alluvium_metadata::InternalLog;
use alluvium_record_format::{Entry, Offset, Timestamp, TimestampType, crc32c};
use alluvium_segment::EntryHead;
use alluvium_sparse_index::TransactionIndex;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, ValueEnum};

use super::internal;
use crate::console::Console;
use crate::data_dir::{log_start_of, must_be_partition};
use crate::error::CliError;
use crate::text::push_json_string;

/// Which transactional records a consumer gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Isolation {
    /// Include aborted and open transactions
    #[default]
    ReadUncommitted,
    /// Skip aborted records and stop at the last stable offset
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
    Utf8,
}

/// Options of the view.
#[derive(Args, Debug)]
#[group(skip)]
#[command(next_help_heading = "Options for --format jsonl")]
pub(crate) struct Options {
    /// Consumer isolation level; uncommitted records are included by default
    #[arg(long, value_enum)]
    isolation: Option<Isolation>,

    /// How values are shown [default: crc32c]
    #[arg(long, value_enum)]
    values: Option<Values>,

    /// Add a "decoded" object to the records of Kafka's internal topics
    #[arg(long)]
    decode: bool,
}

impl Options {
    /// Returns the first of these options that is set.
    pub(crate) fn given(&self) -> Option<&'static str> {
        let isolation = self.isolation.map(|_| "--isolation");
        isolation.or_else(|| self.values.map(|_| "--values")).or(self.decode.then_some("--decode"))
    }
}

/// Prints the records of each partition directory.
pub(crate) fn run(
    dirs: &[PathBuf],
    options: &Options,
    console: &mut Console,
) -> Result<(), CliError> {
    for dir in dirs {
        match partition(dir, options, console) {
            Err(
                error @ (CliError::Repair(_)
                | CliError::Node(_)
                | CliError::File(_)
                | CliError::NotAPartition { .. }),
            ) => {
                console.failure(&error)?;
            }
            other => other?,
        }
    }
    Ok(())
}

fn partition(dir: &Path, options: &Options, console: &mut Console) -> Result<(), CliError> {
    let isolation = options.isolation.unwrap_or_default();
    let values = options.values.unwrap_or_default();
    must_be_partition(dir)?;
    let partition = Partition::read(dir)?;
    let begin = log_start_of(&partition, console)?;
    let LogEnd { end, last_stable, .. } = partition.log_end(begin)?;
    let end = match isolation {
        Isolation::ReadUncommitted => end,
        Isolation::ReadCommitted => last_stable,
    };
    let aborted = match isolation {
        Isolation::ReadUncommitted => AbortFilter::default(),
        Isolation::ReadCommitted => aborted(&partition, console)?,
    };
    console.print(format_args!("{{\"begin\":{begin},\"end\":{end}}}\n"));
    let internal = internal::of_dir(dir).filter(|_| options.decode);
    if options.decode && internal.is_none() {
        console.note(
            dir,
            None,
            "not decoded: the directory is not named after an internal topic",
        )?;
    }
    let mut view =
        View { begin, end, internal, values, aborted, decoder: RecordDecoder::default() };
    let bases: Vec<Offset> = partition.logs().map(|(segment, _)| segment.base).collect();
    for (index, (segment, log)) in partition.logs().enumerate() {
        if segment.base >= end {
            break;
        }
        let next = bases.get(index + 1).copied();
        if next.is_some_and(|next| next <= begin) {
            continue;
        }
        view.segment(&LogFile::open(&log.path)?, next, console)?;
    }
    Ok(())
}

/// Reads the transaction indexes. Reports corrupt entries and uses the others.
fn aborted(partition: &Partition, console: &mut Console) -> Result<AbortFilter, CliError> {
    let mut filter = AbortFilter::default();
    for segment in &partition.segments {
        let Some(index) = &segment.txn_index else { continue };
        let bytes = LogFile::open(&index.path)?.read_index()?;
        for txn in &TransactionIndex::new(segment.base, &bytes) {
            match txn {
                Ok(txn) => filter.extend([txn]),
                Err(corruption) => console.corruption(&index.path, corruption)?,
            }
        }
    }
    Ok(filter)
}

/// The state of a partition's dump.
struct View {
    begin: Offset,
    end: Offset,
    internal: Option<InternalLog>,
    values: Values,
    aborted: AbortFilter,
    decoder: RecordDecoder,
}

impl View {
    /// Prints a segment. `next` is the base offset of the following segment.
    fn segment(
        &mut self,
        log: &LogFile,
        next: Option<Offset>,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let mut walk = Scanner::new(log, 0);
        let mut beyond: Option<EntryHead> = None;
        while let Some(head) = console.next_head(log.path(), &mut walk)? {
            if let Some(next) = next
                && head.base_offset >= next
            {
                let what = format_args!(
                    "offset {}, but the next segment begins at {next}",
                    head.base_offset
                );
                console.damage(log.path(), u64::from(head.position.get()), what)?;
                continue;
            }
            if head.base_offset >= self.end {
                beyond.get_or_insert(head);
                continue;
            }
            // A lower offset afterwards shows that the high one was corrupt, not the end.
            if let Some(wrong) = beyond.take() {
                let (offset, back) = (wrong.base_offset, head.base_offset);
                let what = format_args!("offset {offset}, but {back} follows it");
                console.damage(log.path(), u64::from(wrong.position.get()), what)?;
            }
            if head.last_offset < self.begin || self.is_hidden(&head) {
                continue;
            }
            match walk.entry(&head)? {
                Ok(entry) => self.entry(&entry, log.path(), console)?,
                Err(corruption) => console.corruption(log.path(), corruption)?,
            }
        }
        Ok(())
    }

    /// Returns whether a consumer skips the batch because it is a control batch or aborted.
    fn is_hidden(&mut self, head: &EntryHead) -> bool {
        let Some(header) = &head.header else { return false };
        header.attributes().is_control() || self.aborted.is_aborted(header)
    }

    fn entry(
        &mut self,
        entry: &Entry<'_>,
        path: &Path,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let (crc, label, epoch) = match entry {
            Entry::Batch(batch) => {
                let header = batch.header();
                let label = header.attributes().timestamp_type().name();
                (batch.verify_crc(), label, header.leader_epoch_raw())
            }
            Entry::Legacy(entry) => {
                let label = entry.timestamp_type().map_or("NoTimestampType", TimestampType::name);
                (entry.verify_crc(), label, -1)
            }
            _ => return Ok(()),
        };
        if let Err(corruption) = crc {
            return console.corruption(path, corruption);
        }
        let (shown, values) = (self.begin..self.end, self.values);
        let failed = self.decoder.visit(entry, |record| {
            if shown.contains(&record.offset) {
                line(record, label, epoch, values, self.internal, console);
            }
            match console.spill() {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(error),
            }
        });
        match failed {
            Ok(failed) => failed.map_or(Ok(()), Err),
            Err(corruption) => console.corruption(path, corruption),
        }
    }
}

/// Prints one record.
fn line(
    record: RecordRef<'_>,
    timestamp_type: &str,
    epoch: i32,
    values: Values,
    log: Option<InternalLog>,
    console: &mut Console,
) {
    let decoded = log.map(|log| internal::json(log, &record));
    console.print(format_args!(
        "{{\"offset\":{},\"timestamp\":{},\"timestamp_type\":\"{timestamp_type}\",\
         \"epoch\":{epoch},\"key\":",
        record.offset,
        record.timestamp.map_or(-1, Timestamp::get),
    ));
    let out = console.buffer();
    push_base64(record.key, out);
    out.extend_from_slice(b",\"value\":");
    push_value(record.value, values, out);
    out.extend_from_slice(b",\"headers\":[");
    for (index, header) in record.headers.enumerate() {
        out.extend_from_slice(if index > 0 { b",[" } else { b"[" });
        push_base64(Some(header.key), out);
        out.push(b',');
        push_base64(header.value, out);
        out.push(b']');
    }
    match decoded {
        Some(decoded) => console.print(format_args!("],\"decoded\":{decoded}}}\n")),
        None => out.extend_from_slice(b"]}\n"),
    }
}

fn push_value(value: Option<&[u8]>, values: Values, out: &mut Vec<u8>) {
    let Some(bytes) = value else { return out.extend_from_slice(b"null") };
    match values {
        Values::Crc32c => {
            let (len, crc) = (bytes.len(), crc32c(bytes));
            out.extend_from_slice(format!("{{\"len\":{len},\"crc32c\":{crc}}}").as_bytes());
        }
        Values::Base64 => push_base64(value, out),
        Values::Utf8 => match str::from_utf8(bytes) {
            Ok(text) => push_json_string(text, out),
            Err(_not_text) => {
                out.extend_from_slice(b"{\"base64\":");
                push_base64(value, out);
                out.push(b'}');
            }
        },
    }
}

/// Appends bytes as a JSON string in base64, or null.
fn push_base64(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    let Some(bytes) = bytes else { return out.extend_from_slice(b"null") };
    out.push(b'"');
    out.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
    out.push(b'"');
}
