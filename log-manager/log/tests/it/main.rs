//! Integration tests for one log.

mod append_checks;
mod append_retries;
mod batches;
mod copies;
mod deleted_records;
mod disk;
mod edges;
mod full_disk;
mod group_commit;
mod index_lookups;
mod io_errors;
mod lowered_format;
mod old_formats;
mod outdated;
mod producers;
mod prop_calls;
mod prop_log;
mod reads;
mod record_reader;
mod retention;
mod segment_replacement;
mod segment_roll;
mod slow_disk;
mod spans;
mod under_load;
mod wakeups;
