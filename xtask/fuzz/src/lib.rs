//! The bodies of the fuzz targets, one module per layer. The entry points are in `fuzz_targets/`.
#![forbid(unsafe_code)]

pub mod batches;
pub mod files;
pub mod indexes;
pub mod keys;
pub mod loading;
pub mod logs;
pub mod security;
pub mod writing;
