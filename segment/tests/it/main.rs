//! One binary for all integration tests of the crate.

mod append;
mod corruption;
mod cost;
mod faults;
mod golden;
mod heap;
mod hints;
mod lock;
mod lost_indexes;
mod many;
mod offset_limits;
mod ownership;
mod pool_syncing;
mod preallocation;
mod prop_model;
mod reads;
mod recovery;
mod replace;
mod residency;
mod roll;
mod support;
mod syncing;
mod times;
mod truncate;
mod walk;
