#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![expect(clippy::result_large_err, reason = "openraft defines the error type")]

mod log_store;

pub use log_store::LogStore;
