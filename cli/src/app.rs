//! Argument parsing and subcommand dispatch.

use std::ffi::OsString;
use std::num::NonZeroU64;
use std::process::ExitCode;

use alluvium_log_manager::repair::{cache_checkpoints, set_max_read_rate};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::backup::BackupArgs;
use crate::commands::checkpoints::CheckpointsArgs;
use crate::commands::compact::CompactArgs;
use crate::commands::diff::DiffArgs;
use crate::commands::doctor::DoctorArgs;
use crate::commands::dump::DumpArgs;
use crate::commands::dump_log::{self, DumpLogArgs};
use crate::commands::epochs::EpochsArgs;
use crate::commands::groups::GroupsArgs;
use crate::commands::import::ImportArgs;
use crate::commands::lookup::LookupArgs;
use crate::commands::map::MapArgs;
use crate::commands::producers::ProducersArgs;
use crate::commands::recover::RecoverArgs;
use crate::commands::reindex::ReindexArgs;
use crate::commands::residency::ResidencyArgs;
use crate::commands::restore::RestoreArgs;
use crate::commands::retain::RetainArgs;
use crate::commands::runs::RunsArgs;
use crate::commands::salvage::SalvageArgs;
use crate::commands::shell::{self, CompletionsArgs, ManArgs};
use crate::commands::stat::StatArgs;
use crate::commands::topics::TopicsArgs;
use crate::commands::transactions::TransactionsArgs;
use crate::commands::truncate::TruncateArgs;
use crate::commands::verify::VerifyArgs;
use crate::console::{Console, OutputErrors};
use crate::error::CliError;
use crate::journal::with_pending;

/// Inspect, verify and repair Apache Kafka log directories
#[derive(Debug, Parser)]
#[command(name = "alluvium", version, after_long_help = EXAMPLES, max_term_width = 100)]
struct App {
    #[command(subcommand)]
    command: Command,

    /// Limit scans to this many bytes per second, such as 50M
    #[arg(long, global = true, value_name = "SIZE", value_parser = read_rate)]
    max_read_rate: Option<NonZeroU64>,
}

fn read_rate(text: &str) -> Result<NonZeroU64, String> {
    let bytes = crate::values::size(text.trim().trim_end_matches("/s"))?;
    NonZeroU64::new(bytes).ok_or_else(|| "the rate must be positive".to_owned())
}

const EXAMPLES: &str = "\
Examples:
  alluvium verify /var/lib/kafka/data
  alluvium dump /var/lib/kafka/data/orders-0/00000000000000000000.log
  alluvium dump --format kafka --deep-iteration orders-0/*.log
  alluvium dump --format jsonl --isolation read_committed orders-0

Exit codes:
  0  success
  1  corruption found, or doctor has findings
  2  usage or I/O error, log directory in use, or operation refused";

#[derive(Debug, Subcommand)]
enum Command {
    Compact(CompactArgs),
    Doctor(DoctorArgs),
    Dump(Box<DumpArgs>),
    DumpLog(DumpLogArgs),
    Groups(GroupsArgs),
    Topics(TopicsArgs),
    Transactions(TransactionsArgs),
    Diff(DiffArgs),
    Lookup(LookupArgs),
    Stat(StatArgs),
    Checkpoints(CheckpointsArgs),
    Epochs(EpochsArgs),
    Producers(ProducersArgs),
    Backup(BackupArgs),
    Runs(RunsArgs),
    Map(MapArgs),
    Restore(Box<RestoreArgs>),
    Import(ImportArgs),
    Recover(RecoverArgs),
    Reindex(ReindexArgs),
    Residency(ResidencyArgs),
    Retain(RetainArgs),
    Salvage(SalvageArgs),
    Truncate(TruncateArgs),
    Verify(VerifyArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

/// Runs a command line whose first element is the program name.
///
/// Returns exit code 0 on success, 1 if corruption was found, and 2 on a usage or I/O error.
/// `dump-log` uses the exit codes of Kafka's tool.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<_> = args.into_iter().collect();
    let Some(translated) = dump_log::translate(&args) else {
        let prints_script = crate::commands::restore::prints_script(&args);
        let code = execute(args);
        if prints_script && code != ExitCode::SUCCESS {
            crate::commands::restore::fail_script(if code == ExitCode::from(1) { 1 } else { 2 });
        }
        return code;
    };
    for word in &translated.ignored {
        let _ =
            Console::default().note(word.as_ref(), None, "ignored; separate --files with commas");
    }
    ExitCode::from(u8::from(execute(translated.args) != ExitCode::SUCCESS))
}

fn execute(args: Vec<OsString>) -> ExitCode {
    let matches = match command().try_get_matches_from(args) {
        Ok(matches) => matches,
        Err(error) => return usage(&error),
    };
    let app = match App::from_arg_matches(&matches) {
        Ok(app) => app,
        Err(error) => return usage(&error),
    };
    set_max_read_rate(app.max_read_rate);
    cache_checkpoints();
    // Only the reader of a dump can have seen enough. Other commands still owe their exit code.
    let mut console = Console::new(match app.command {
        Command::Dump(_) | Command::DumpLog(_) => OutputErrors::Immediate,
        _ => OutputErrors::Deferred,
    });
    let run = |console: &mut Console| dispatch(&app.command, console);
    let result = with_pending(&matches, &mut console, run).and_then(|()| console.finish());
    match result {
        Ok(()) => console.exit_code(),
        // The reader closed the pipe, as `head` does.
        Err(error) if error.is_closed_pipe() => console.exit_code(),
        Err(error) => {
            // If standard error is closed too, only the exit code reports the failure.
            let _ = console.failure(&error);
            console.exit_code()
        }
    }
}

/// Returns the clap definition of the command line, for completions and man pages.
#[must_use]
pub fn command() -> clap::Command {
    crate::help::grouped(App::command())
}

fn dispatch(command: &Command, console: &mut Console) -> Result<(), CliError> {
    match command {
        Command::Compact(args) => crate::commands::compact::run(args, console),
        Command::Doctor(args) => crate::commands::doctor::run(args, console),
        Command::Dump(args) => crate::commands::dump::run(args, console),
        Command::Diff(args) => crate::commands::diff::run(args, console),
        Command::DumpLog(args) => crate::commands::dump_log::run(args, console),
        Command::Groups(args) => crate::commands::groups::run(args, console),
        Command::Topics(args) => crate::commands::topics::run(args, console),
        Command::Transactions(args) => crate::commands::transactions::run(args, console),
        Command::Lookup(args) => crate::commands::lookup::run(args, console),
        Command::Checkpoints(args) => crate::commands::checkpoints::run(args, console),
        Command::Epochs(args) => crate::commands::epochs::run(args, console),
        Command::Producers(args) => crate::commands::producers::run(args, console),
        Command::Backup(args) => crate::commands::backup::run(args, console),
        Command::Runs(args) => crate::commands::runs::run(args, console),
        Command::Map(args) => crate::commands::map::run(args, console),
        Command::Restore(args) => crate::commands::restore::run(args, console),
        Command::Import(args) => crate::commands::import::run(args, console),
        Command::Salvage(args) => crate::commands::salvage::run(args, console),
        Command::Truncate(args) => crate::commands::truncate::run(args, console),
        Command::Reindex(args) => crate::commands::reindex::run(args, console),
        Command::Residency(args) => crate::commands::residency::run(args, console),
        Command::Retain(args) => crate::commands::retain::run(args, console),
        Command::Recover(args) => crate::commands::recover::run(args, console),
        Command::Stat(args) => crate::commands::stat::run(args, console),
        Command::Verify(args) => crate::commands::verify::run(args, console),
        Command::Completions(args) => {
            shell::completions(args, console);
            Ok(())
        }
        Command::Man(args) => shell::man(args, console),
    }
}

/// Prints the help, the version or a usage error.
fn usage(error: &clap::Error) -> ExitCode {
    // A closed pipe during `--help` is not a failure.
    let _ = error.print();
    ExitCode::from(if error.use_stderr() { 2 } else { 0 })
}
