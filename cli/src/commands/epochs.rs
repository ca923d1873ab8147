//! `alluvium epochs`: lists leader epochs and their offset ranges.

use std::path::{Path, PathBuf};

use alluvium_recovery::read_epochs;
use alluvium_segment::Io;
use clap::Args;
use serde_json::json;

use crate::console::Console;
use crate::data_dir::{log_start_of, partition_paths};
use crate::each::{each, each_of};
use crate::error::CliError;

/// List leader epochs and their offset ranges
///
/// Reads leader-epoch-checkpoint. Use `alluvium verify` to compare it with the batches.
#[derive(Args, Debug)]
pub(crate) struct EpochsArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(crate) fn run(args: &EpochsArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.dirs, console, |dir, console| run_in(args, dir, console))
}

fn run_in(args: &EpochsArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    each(&partition_paths(dir)?, console, |partition, console| {
        let name = partition.path.display();
        let entries = match read_epochs(&Io::new(), &partition.path) {
            Ok(entries) => entries,
            Err(error) => return console.file_error(error),
        };
        let log_start = log_start_of(partition, console)?;
        let end = partition.log_end(log_start)?.end;
        if !args.json {
            console.print(format_args!("{name}\n  {:>8}  {:>20}  up to\n", "epoch", "from offset"));
        }
        for (index, entry) in entries.iter().enumerate() {
            let next = entries.get(index + 1).map_or(end, |next| next.start_offset);
            let (epoch, from) = (entry.epoch, entry.start_offset);
            if args.json {
                let object = json!({
                    "partition": name.to_string(), "epoch": epoch.get(),
                    "start_offset": from.get(), "end_offset": next.get(),
                });
                console.print(format_args!("{object}\n"));
            } else {
                console.print(format_args!("  {epoch:>8}  {from:>20}  {next}\n"));
            }
            console.spill()?;
        }
        Ok(())
    })
}
