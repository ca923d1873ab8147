#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod app;
mod changes;
mod cleaning_range;
mod commands;
mod console;
mod data_dir;
mod each;
mod error;
mod inflate;
mod log_end;
mod log_file;
mod parallel;
mod partition;
mod preview;
mod producer_state;
mod progress;
mod readable;
mod resync;
mod session;
mod settings;
mod text;
mod walk;

pub use app::{command, run};
pub use commands::verify::{VerifySummary, verify};
