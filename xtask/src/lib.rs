//! The command line and the repository helpers that every task shares.
#![forbid(unsafe_code)]
#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::partial_pub_fields,
    clippy::print_stderr,
    clippy::print_stdout,
    missing_docs,
    reason = "not published, and used only by the tasks"
)]

pub mod flags;
mod help;
pub mod patch;
pub mod release;
pub mod tools;
pub mod workspace;

use std::env;
use std::process::ExitCode;

/// Parses the command line, runs the task and prints its error.
pub fn main(run: fn(flags::XtaskCmd) -> anyhow::Result<()>) -> ExitCode {
    let args: Vec<String> = env::args_os().skip(1).map(|it| it.to_string_lossy().into()).collect();
    let command = match flags::Xtask::from_env() {
        Ok(parsed) => parsed.subcommand,
        Err(error) if error.is_help() => {
            print!("{}", help::text(&args));
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            if args.len() <= 1 {
                eprintln!("{}", help::text(&args));
            }
            error.exit()
        }
    };
    let Err(error) = run(command) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
