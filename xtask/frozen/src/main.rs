//! Runs the frozen program that `FROZEN_PROGRAM` names. The arguments belong to that program.

use std::env;
use std::process::ExitCode;

/// A file name in `programs`, and its `main`.
type Program = (&'static str, fn() -> ExitCode);

include!(concat!(env!("OUT_DIR"), "/index.rs"));

fn main() -> ExitCode {
    let name = env::var("FROZEN_PROGRAM").expect("FROZEN_PROGRAM names a file in `programs`");
    let found = PROGRAMS.iter().find(|it| it.0 == name);
    let (_, run) = found.unwrap_or_else(|| panic!("there is no frozen program `{name}`"));
    run()
}
