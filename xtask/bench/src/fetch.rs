//! Fetches as consumers make them: from the disk or the page cache, and across many partitions.
//!
//! One minimal client reads from every server, and checks that the offsets are consecutive.

mod bare;
pub(super) mod brokers;
mod client;
pub(super) mod crates;
pub(super) mod produces;
mod protocol;
pub(super) mod slices;
pub(super) mod slow_disk;
pub(super) mod steady;
mod workload;
