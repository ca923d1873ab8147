//! `alluvium transactions`: open transactions, cross-checked with the transaction log.

use std::time::Duration;

use alluvium_log_manager::inspect::{OpenTransaction, TransactionCheck, TransactionStatus};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_metadata::InternalLog;
use clap::Args;
use serde_json::{Value, json};

use crate::columns::{self, cell};
use crate::console::Console;
use crate::disks::{DiskArgs, reporting};
use crate::error::CliError;
use crate::live::recheck_any;
use crate::readable::Time;

/// Find hanging transactions by comparing partitions with the transaction log
///
/// Lists every open transaction with its status. Exits with 1 if one is hanging. Read-only.
#[derive(Args, Debug)]
#[command(after_long_help = STATUSES)]
pub(crate) struct TransactionsArgs {
    /// Minutes since its last record after which an untracked transaction is hanging
    #[arg(long, value_name = "MINUTES", default_value_t = 15)]
    max_transaction_timeout: u32,

    /// Print JSON Lines, one object per open transaction and partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    disks: DiskArgs,
}

const STATUSES: &str = "\
Status:
  ongoing  the coordinator tracks the transaction and will end it
  hanging  the coordinator will not end it; abort it with kafka-transactions.sh
  suspect  untracked, but so recent that a replica may just be lagging
  unknown  the producer's part of the transaction log is missing, unreadable or out of date";

/// Runs the command.
pub(crate) fn run(args: &TransactionsArgs, console: &mut Console) -> Result<(), CliError> {
    recheck_any(&args.disks.dirs, console, |console| run_once(args, console))
}

fn run_once(args: &TransactionsArgs, console: &mut Console) -> Result<(), CliError> {
    let disks = args.disks.open(console)?;
    let mut check = TransactionCheck::new(SystemClock.now());
    check.max_timeout = Duration::from_mins(args.max_transaction_timeout.into());
    check.log_partitions = disks.partition_count(InternalLog::TransactionState);
    let open = reporting(console, |errors| {
        disks.inventory.open_transactions(&check, |replica| disks.selects(replica), errors)
    })?;
    let has = |status| open.iter().any(|it| it.status == status);
    if has(TransactionStatus::Hanging) {
        console.mark_corrupt();
    }
    if args.json {
        for transaction in &open {
            console.print(format_args!("{}\n", object(transaction)));
            console.spill()?;
        }
    } else if open.is_empty() {
        let scope = if console.has_problems() { " in the readable partitions" } else { "" };
        console.print(format_args!("no open transactions{scope}\n"));
    } else {
        let headings = [
            "partition",
            ">producer",
            ">epoch",
            ">start offset",
            "last timestamp",
            "status",
            "coordinator",
        ];
        columns::print(headings, open.iter().map(row).collect(), console)?;
    }
    if has(TransactionStatus::Unknown) {
        disks.note_missing(InternalLog::TransactionState, console)?;
    }
    Ok(())
}

fn object(open: &OpenTransaction<'_>) -> Value {
    let coordinator = open.coordinator.as_ref().map(|it| {
        json!({
            "transactional_id": it.transactional_id,
            "epoch": it.producer_epoch.get(),
            "state": it.state.to_string(),
            "timeout_ms": it.timeout_ms,
            "last_update_timestamp": it.updated.get(),
        })
    });
    json!({
        "path": open.replica.path.to_string_lossy(),
        "topic": open.replica.name.topic,
        "partition": open.replica.name.partition,
        "producer": open.producer.producer_id.get(),
        "epoch": open.producer.producer_epoch.get(),
        "start_offset": open.first_offset.get(),
        "last_timestamp": open.producer.last_timestamp.get(),
        "status": open.status.name(),
        "coordinator": coordinator,
    })
}

fn row(open: &OpenTransaction<'_>) -> [String; 7] {
    [
        open.replica.name.to_string(),
        open.producer.producer_id.to_string(),
        open.producer.producer_epoch.to_string(),
        open.first_offset.to_string(),
        Time(open.producer.last_timestamp.get()).to_string(),
        open.status.name().to_owned(),
        cell(open.coordinator.as_ref().map(|it| format!("{}: {}", it.transactional_id, it.state))),
    ]
}
