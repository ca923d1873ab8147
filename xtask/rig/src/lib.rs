//! Runs brokers, clusters, JVMs and simulated disks for the checks and the benchmarks.
#![forbid(unsafe_code)]
#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::partial_pub_fields,
    clippy::print_stdout,
    missing_docs,
    reason = "not published, and used only by the tasks"
)]

pub mod broker;
pub mod cluster;
pub mod device;
pub mod kafka;
pub mod port;
pub mod process;
pub mod procfs;
pub mod proxy;
pub mod rng;
pub mod tally;
pub mod volume;
pub mod wait;
pub mod wire;
