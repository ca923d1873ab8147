//! Integration tests for the log manager.

#[path = "../../log/tests/it/batches.rs"]
mod batches;
mod bulk_deletion;
mod checkpoints;
mod cleaner_checkpoint;
mod cleaning_gate;
mod cluster;
mod config_calls;
mod config_faults;
mod defaults;
mod deletion;
mod deletion_shortages;
mod dir_identity;
#[path = "../../log/tests/it/disk.rs"]
mod disk;
mod forced_recovery;
mod invalid_arguments;
mod log_deletion;
mod log_metrics;
mod log_moves;
mod manager;
mod many_logs;
mod named_keys;
mod not_loaded;
mod one_bad_disk;
mod prop_handover;
mod recreated_partitions;
mod scrubber;
mod shortages;
mod shutdown;
mod single_faults;
mod standalone;
mod topic_configs;
mod topic_creation;
mod truncation;
mod upgrades;
