//! `alluvium checkpoints`: lists checkpointed offsets and log end offsets.

use std::path::{Path, PathBuf};

use alluvium_record_format::Offset;
use alluvium_recovery::CheckpointKind;
use clap::Args;
use serde_json::{Map, Value, json};

use crate::columns::cell;
use crate::console::Console;
use crate::data_dir::{data_dir, log_start_of, partition_paths};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::settings::NodeArgs;

/// List each partition's checkpointed offsets
///
/// Shows the recovery point, log start offset, high watermark and the cleaner's first dirty offset,
/// next to the actual log end offset.
#[derive(Args, Debug)]
pub(crate) struct CheckpointsArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    node: NodeArgs,
}

/// Field names, in the order of the columns.
const KINDS: [(&str, CheckpointKind); 4] = [
    ("recovery_point", CheckpointKind::RecoveryPoint),
    ("log_start_offset", CheckpointKind::LogStart),
    ("high_watermark", CheckpointKind::HighWatermark),
    ("cleaner_offset", CheckpointKind::Cleaner),
];

/// Runs the command.
pub(crate) fn run(args: &CheckpointsArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.node.all_disks(&args.dirs, console)?, console, |dir, console| {
        run_in(args, dir, console)
    })
}

fn run_in(args: &CheckpointsArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    let data = data_dir(dir, console)?;
    if !args.json {
        let marker = if data.is_clean { "clean" } else { "unclean, or running" };
        console.print(format_args!(
            "last shutdown: {marker}\n{:<32}  {:>14}  {:>14}  {:>14}  {:>14}  {:>14}\n",
            "partition", "recovery point", "log start", "high watermark", "cleaner", "log end"
        ));
    }
    each(&partition_paths(dir)?, console, |partition, console| {
        let Some(key) = partition.key() else { return Ok(()) };
        let log_start = log_start_of(partition, console)?;
        let end = partition.log_end(log_start)?.end;
        let offsets = KINDS.map(|(name, kind)| (name, data.offset(kind, &key).map(Offset::get)));
        if args.json {
            let mut object: Map<String, Value> =
                offsets.iter().map(|(name, offset)| ((*name).to_owned(), json!(offset))).collect();
            object.insert("partition".into(), key.to_string().into());
            object.insert("log_end_offset".into(), end.get().into());
            console.print(format_args!("{}\n", Value::Object(object)));
        } else {
            console.print(format_args!("{:<32}", key.to_string()));
            for (_, offset) in offsets {
                console.print(format_args!("  {:>14}", cell(offset)));
            }
            console.print(format_args!("  {end:>14}\n"));
        }
        console.spill()
    })
}
