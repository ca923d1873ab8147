#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod api;
mod broker;
mod cluster;
mod groups;
mod net;
mod observe;
mod replicas;
mod settings;
mod store;
mod tiered;
mod wire;

pub use broker::{Broker, StartError};
pub use settings::{Args, KernelTlsMode, ReadAheadMode, Settings, SettingsError};
