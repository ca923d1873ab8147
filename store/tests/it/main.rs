//! Integration tests of the public API.

mod atomic_writes;
mod backup;
mod backward;
#[cfg(feature = "tiered")]
mod bucket_outage;
mod concurrency;
mod configs;
mod consumers;
mod corruption;
mod deferred;
mod draining;
mod erasure;
mod examples;
mod file_sweep;
mod footprint;
mod full_disk;
mod gaps;
mod health;
mod idle;
#[cfg(feature = "tiered")]
mod idle_tiered;
mod indexes;
mod journal;
mod key_model;
mod keys;
mod kill;
mod lifecycle;
mod manifest;
mod memory;
mod model;
mod ranges;
mod read_only;
mod records;
#[cfg(feature = "tiered")]
mod remote_keys;
#[cfg(feature = "tiered")]
mod remote_losses;
mod size_cap;
mod support;
mod tables;
mod tailing;
#[cfg(feature = "tiered")]
mod tiered;
mod tight_resources;
mod transactions;
mod truncation;
mod unreadable;
