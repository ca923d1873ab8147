//! The leader epoch cache and its checkpoint file.

mod cache;
mod file;

pub use cache::{LeaderEpochCache, PendingEpochs};
pub use file::{EpochEntry, encode_epochs, parse_epochs, read_epochs};
