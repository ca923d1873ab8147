//! `alluvium producers`: lists producers and open transactions.

use std::path::PathBuf;

use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::Offset;
use alluvium_recovery::Copies;
use alluvium_recovery::{LoadConfig, ProducerEntry, Warning};
use clap::Args;
use serde_json::json;

use crate::columns::cell;
use crate::console::Console;
use crate::data_dir::{log_start_of, partition_paths, plan_load};
use crate::each::{each, each_of};
use crate::error::CliError;
use crate::readable::Time;
use crate::settings::NodeArgs;

/// List producers and their open transactions
///
/// Rebuilds producer state from the latest producer snapshot, if any, and the batches after it. An
/// open transaction blocks `read_committed` consumers and the log cleaner.
#[derive(Args, Debug)]
pub(crate) struct ProducersArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Only producers with an open transaction
    #[arg(long)]
    open: bool,

    /// Print JSON Lines
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    node: NodeArgs,
}

/// Runs the command.
pub(crate) fn run(args: &ProducersArgs, console: &mut Console) -> Result<(), CliError> {
    let mut is_empty = true;
    let mut show = |partition: &Partition, console: &mut Console| {
        let log_start = log_start_of(partition, console)?;
        // The active segment of a running broker can end in an unfinished append.
        let active = partition.logs().next_back().filter(|_| partition.is_live);
        let flushed = active.map_or(Offset::MAX, |(files, _)| files.base);
        let config = LoadConfig::new(SystemClock.now())
            .clean_shutdown(!partition.is_live)
            .copies(Copies::Replicated)
            .tiered(false)
            .log_start_offset(log_start)
            .recovery_point(flushed);
        let loaded = plan_load(partition, &config)?;
        let report = crate::live::report(partition, &loaded);
        let is_skipped = |warning: &Warning| matches!(warning, Warning::DamageKept { .. });
        if report.quarantined().next().is_some() || report.warnings.iter().any(is_skipped) {
            let text = "the log is corrupt, so producers may be missing; run `alluvium verify`";
            console.damage(&partition.path, None, text)?;
        }
        let mut producers: Vec<_> = loaded.producers().producers().collect();
        producers.retain(|entry| !args.open || entry.current_txn_first_offset.is_some());
        producers.sort_by_key(|entry| entry.producer_id);
        let name = partition.path.display().to_string();
        if !args.json && !producers.is_empty() {
            console.print(format_args!(
                "{name}\n  {:>12}  {:>5}  {:<24}  {:>12}  {:>20}  transaction open since\n",
                "producer", "epoch", "last timestamp", "sequence", "last offset"
            ));
        }
        is_empty &= producers.is_empty();
        for entry in producers {
            if args.json {
                json(&name, entry, console);
            } else {
                text(entry, console);
            }
            console.spill()?;
        }
        Ok(())
    };
    each_of(&args.node.all_disks(&args.dirs, console)?, console, |dir, console| {
        each(&partition_paths(dir)?, console, &mut show)
    })?;
    if is_empty && !args.json {
        let what = if args.open { "no open transaction" } else { "no producers" };
        console.print(format_args!("{what}\n"));
    }
    Ok(())
}

fn json(partition: &str, entry: &ProducerEntry, console: &mut Console) {
    let last = entry.last_batch();
    let object = json!({
        "partition": partition,
        "producer": entry.producer_id.get(),
        "epoch": entry.producer_epoch.get(),
        "coordinator_epoch": entry.coordinator_epoch,
        "last_timestamp": entry.last_timestamp.get(),
        "last_sequence": last.map(|batch| batch.last_sequence.get()),
        "last_offset": last.map(|batch| batch.last_offset.get()),
        "open_since": entry.current_txn_first_offset.map(Offset::get),
    });
    console.print(format_args!("{object}\n"));
}

fn text(entry: &ProducerEntry, console: &mut Console) {
    let last = entry.last_batch();
    console.print(format_args!(
        "  {:>12}  {:>5}  {:<24}  {:>12}  {:>20}  {}\n",
        entry.producer_id,
        entry.producer_epoch,
        Time(entry.last_timestamp.get()),
        cell(last.map(|batch| batch.last_sequence.get())),
        cell(last.map(|batch| batch.last_offset.get())),
        cell(entry.current_txn_first_offset.map(Offset::get)),
    ));
}
