//! `alluvium dump`: prints the contents of files and partitions.

mod control;
mod internal;
mod jsonl;
pub(super) mod kafka;
mod table;

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::console::Console;
use crate::error::CliError;

/// Print the contents of segments, indexes and snapshots
///
/// Prints a table by default, with one line per batch and per record. Reports corruption on
/// standard error with its byte position and continues at the next valid batch. Read-only.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct DumpArgs {
    /// Files to dump, in this order; with --format jsonl, partition directories
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// Output format [default: a table]
    #[arg(long, value_enum)]
    format: Option<Format>,

    #[command(flatten)]
    table: table::Options,

    #[command(flatten)]
    jsonl: jsonl::Options,

    #[command(flatten)]
    kafka: kafka::Options,
}

const EXAMPLES: &str = "\
Examples:
  alluvium dump orders-0/00000000000000000000.log
      a table of batches and records
  alluvium dump --format jsonl --isolation read_committed --values utf8 orders-0
      the records that a consumer receives; the first line holds the start and end offsets
  alluvium dump --format kafka --deep-iteration --print-data-log orders-0/*.log
      the same output as kafka-dump-log.sh
  alluvium dump --format kafka --verify-index-only orders-0/*.index orders-0/*.timeindex
      compare every index entry with its segment

Exit codes:
  0  success
  1  corruption found
  2  usage or I/O error";

/// Output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The same output as kafka-dump-log.sh
    Kafka,
    /// The records that a consumer receives from a partition, as JSON Lines
    Jsonl,
}

/// Runs the command.
pub(crate) fn run(args: &DumpArgs, console: &mut Console) -> Result<(), CliError> {
    let misplaced = [
        (None, args.table.given()),
        (Some(Format::Jsonl), args.jsonl.given()),
        (Some(Format::Kafka), args.kafka.given()),
    ];
    for (format, option) in misplaced {
        if let Some(option) = option.filter(|_| format != args.format) {
            let requirement = match format {
                Some(Format::Kafka) => "requires `--format kafka`",
                Some(Format::Jsonl) => "requires `--format jsonl`",
                None => "cannot be used with `--format`",
            };
            return Err(CliError::Misplaced { option, requirement });
        }
    }
    match args.format {
        Some(Format::Kafka) => kafka::run(&args.paths, &args.kafka, console),
        Some(Format::Jsonl) => jsonl::run(&args.paths, &args.jsonl, console),
        None => table::run(&args.paths, &args.table, console),
    }
}
