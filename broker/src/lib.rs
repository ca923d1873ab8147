#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod access;
mod api;
mod blocking;
mod broker;
mod cluster;
#[cfg(test)]
mod entry_points;
mod error;
mod groups;
mod identity;
mod net;
mod observe;
mod publisher;
mod replicas;
mod security;
mod server;
mod settings;
mod state;
mod store;
mod tiered;
mod topic;
mod wire;

pub use broker::{Broker, StartError};
pub use settings::{Args, KernelTlsMode, ReadAheadMode, Settings, SettingsError};

/// Runs the examples in the repository's README. A published crate cannot include that file.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
