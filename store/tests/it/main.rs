//! Integration tests of the public API.

mod backup;
mod configs;
mod examples;
mod kill;
mod lifecycle;
mod memory;
mod records;
mod support;
mod tailing;
#[cfg(feature = "tiered")]
mod tiered;
mod transactions;
