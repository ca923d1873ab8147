//! Integration tests for log compaction.

mod broker;
mod codec_thread;
mod concurrency;
mod crash;
mod disk_space;
mod extremes;
mod faults;
mod field_reports;
mod invalid_batches;
mod log_moves;
mod log_selection;
mod managed_calls;
mod manifest;
mod map;
mod model;
mod observability;
mod page_cache;
mod prop_calls;
mod prop_handover;
mod prop_model;
mod recorded;
mod shortages;
mod stale_handles;
mod support;
mod tombstones;
mod transactions;
