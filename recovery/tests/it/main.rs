//! Tests of `alluvium-recovery` through its public API.

mod batches;
mod checkpoint_files;
mod directory;
mod golden_files;
mod io_faults;
mod leader_epochs;
mod load_corruption;
mod load_crash;
mod load_full_disk;
mod load_golden;
mod load_headers;
mod load_indexes;
mod load_keeping;
mod load_memory;
mod load_producers;
mod load_quarantine;
mod load_state_files;
mod load_strays;
mod load_swaps;
mod load_table;
mod logs;
mod producer_checks;
mod producer_snapshots;
mod prop_files;
mod prop_load;
mod small_files;
