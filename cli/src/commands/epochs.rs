//! `alluvium epochs`: lists leader epochs and their offset ranges.

use std::path::{Path, PathBuf};

use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, read_epochs};
use alluvium_segment::Io;
use clap::Args;
use serde_json::json;

use crate::bucket::{BucketArgs, Incarnations, open_log, report_damage};
use crate::console::Console;
use crate::data_dir::{log_start_of, partition_paths};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::settings::NodeArgs;

/// List leader epochs and their offset ranges
///
/// Reads leader-epoch-checkpoint. Use `alluvium verify` to compare it with the batches.
#[derive(Args, Debug)]
pub(crate) struct EpochsArgs {
    /// Partition or log directories, or one bucket URL
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,

    /// Read only this topic of a bucket (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    #[command(flatten)]
    node: NodeArgs,

    #[command(flatten)]
    bucket: BucketArgs,
}

/// Runs the command.
pub(crate) fn run(args: &EpochsArgs, console: &mut Console) -> Result<(), CliError> {
    let Some(url) = args.bucket.url(&args.dirs, &args.topic)? else {
        return each_of(&args.node.all_disks(&args.dirs, console)?, console, |dir, console| {
            run_in(args, dir, console)
        });
    };
    let (view, ids) = args.bucket.select(url, &args.topic, Incarnations::Newest, console)?;
    each_of(&ids, console, |id, console| {
        let log = report_damage(open_log(&view, id, console), console)?;
        log.map_or(Ok(()), |log| print(&log.url(), log.epochs(), log.offsets().end, args, console))
    })
}

fn run_in(args: &EpochsArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    each(&partition_paths(dir)?, console, |partition, console| {
        let entries = match read_epochs(&Io::new(), &partition.path) {
            Ok(entries) => entries,
            Err(error) => return console.file_error(error),
        };
        let log_start = log_start_of(partition, console)?;
        let end = partition.log_end(log_start)?.end;
        print(&partition.path.to_string_lossy(), &entries, end, args, console)
    })
}

fn print(
    name: &str,
    entries: &[EpochEntry],
    end: Offset,
    args: &EpochsArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    if !args.json {
        console.print(format_args!("{name}\n  {:>8}  {:>20}  up to\n", "epoch", "from offset"));
    }
    for (index, entry) in entries.iter().enumerate() {
        let next = entries.get(index + 1).map_or(end, |next| next.start_offset);
        let (epoch, from) = (entry.epoch, entry.start_offset);
        if args.json {
            let object = json!({
                "partition": name, "epoch": epoch.get(),
                "start_offset": from.get(), "end_offset": next.get(),
            });
            console.print(format_args!("{object}\n"));
        } else {
            console.print(format_args!("  {epoch:>8}  {from:>20}  {next}\n"));
        }
        console.spill()?;
    }
    Ok(())
}
