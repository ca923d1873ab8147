//! A workload of trims, truncations, consumers and atomic writes on a store, and its checker.
//!
//! The crash explorer and the power-cut test share both. One thread makes the calls, so a power
//! failure interrupts at most one.

mod mark;
mod model;
pub(crate) mod transfers;
mod workload;

pub(crate) use self::mark::{Call, Mark, observe};
pub(crate) use self::model::Model;
pub(crate) use self::workload::{Workload, open};

/// Deletes the records that its consumers have acknowledged.
const QUEUE: &str = "queue";
/// Deletes its oldest segment at its size cap.
const RING: &str = "ring";
/// Has no limits.
const RAFT: &str = "raft";
/// Has large batches. Splitting them makes the store rewrite its state log.
const LARGE: &str = "large";
/// The prefix of the logs that only make the store large enough to defer loads and checkpoints.
const IDLE: &str = "idle";
/// A record's key is its id modulo this.
const KEYS: u64 = 5;
