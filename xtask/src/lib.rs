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
pub mod patch;
pub mod release;
pub mod tools;
pub mod workspace;

use std::process::ExitCode;

/// Parses the command line, runs the task and prints its error.
pub fn main(run: fn(flags::XtaskCmd) -> anyhow::Result<()>) -> ExitCode {
    let Err(error) = run(flags::Xtask::from_env_or_exit().subcommand) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {error:#}");
    // The error is already printed, so a failure to record it is harmless.
    let file = std::fs::File::options().append(true).open(errors_file());
    drop(file.and_then(|mut it| {
        std::io::Write::write_all(&mut it, format!("{:.2000}\n", format!("{error:#}")).as_bytes())
    }));
    ExitCode::FAILURE
}

/// Returns the file in which failed tasks record their errors while `ci` runs, for its summary.
#[must_use]
pub fn errors_file() -> std::path::PathBuf {
    workspace::scratch().join("ci-errors.txt")
}
