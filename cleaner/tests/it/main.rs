//! Integration tests for log compaction.

mod broker;
mod choosing;
mod codec_thread;
mod concurrency;
mod crash;
mod extremes;
mod faults;
mod field_reports;
mod invalid_batches;
mod map;
mod model;
mod moving;
mod observability;
mod page_cache;
mod prop_model;
mod room;
mod shortages;
mod support;
mod tombstones;
mod transactions;
