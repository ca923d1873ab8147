//! The config generator and the table workload, for the history checker and the crash explorer.
#![expect(clippy::missing_errors_doc, clippy::must_use_candidate, reason = "an internal tool")]

pub mod clock;
pub mod health;
pub mod setup;
pub mod tables;
