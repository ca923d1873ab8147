//! Integration tests that drive the broker over loopback with a minimal client.

mod admin;
mod both_modes;
mod client;
mod cluster;
mod controller;
mod disk;
mod fail_closed;
mod fetch;
mod group_storage;
mod groups;
mod hostile;
mod kafka_disk;
mod layers;
mod list_offsets;
mod lost_disk;
mod metadata;
mod metrics;
mod offline;
mod produce;
mod read_ahead;
mod replication;
mod restart;
mod slow_disk;
mod state_files;
mod tiered;
#[cfg(feature = "tls")]
mod tls;
mod zero_copy;
