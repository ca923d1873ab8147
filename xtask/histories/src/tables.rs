//! A workload of updates, deletes, trims and slow reads under a moving clock, and its model.
//!
//! One thread makes the calls on each log, so a crash interrupts at most one call per log. The
//! other log's thread and the store's own threads run maintenance concurrently.

mod mark;
mod model;
mod read;
mod workload;

pub use self::mark::{Call, Event, Mark};
pub use self::model::{Crash, Model};
pub use self::workload::run;

const LOGS: [&str; 2] = ["left", "right"];
const CONSUMER: &str = "mirror";
const KEYS: u64 = 12;
/// The largest padding of a value.
const VALUE_BYTES: usize = 80;
