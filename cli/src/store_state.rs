//! Asks a store for its rules, and writes to its state log.

use std::path::Path;

use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::node::PartitionPath;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::Installer;
use alluvium_segment::files::STORE_STATE_TOPIC;
use alluvium_store::{OfflineLog, StateChange, StoreState};

use crate::error::CliError;

/// Calls `ask` if the partition is a store's log.
pub(crate) fn ask<T>(
    partition: &PartitionPath,
    ask: impl FnOnce(OfflineLog<'_>) -> alluvium_store::Result<T>,
) -> Result<Option<T>, CliError> {
    let state = StoreState::of_store(partition.log_dir())?;
    Ok(state.as_ref().and_then(|it| it.log(partition)).map(ask).transpose()?)
}

/// Fails if `path` is a log of this store that must not be replaced.
pub(crate) fn check_replacement(state: &StoreState, path: &Path) -> Result<(), CliError> {
    let partition = Partition::survey(path)?;
    let Some(log) = state.log(&partition.location) else { return Ok(()) };
    let start = partition.logs().next().map(|it| it.0.base).unwrap_or_default();
    // The partition may be replaced because it is unreadable.
    Ok(log.check_change(start..partition.end_offset().unwrap_or(start))?)
}

/// Durably appends `changes` to the state log in the installer's log directory.
pub(crate) fn append(installer: &Installer, changes: &[StateChange]) -> Result<(), CliError> {
    if changes.is_empty() {
        return Ok(());
    }
    // The errors of other partitions do not matter here.
    let inventory = Inventory::read(installer.node().log_dirs(), &mut Vec::new());
    match inventory.partitions(STORE_STATE_TOPIC).get(&0) {
        Some(replica) if installer.append(replica, changes)? => Ok(()),
        _ => Err(CliError::Unsupported {
            path: STORE_STATE_TOPIC.into(),
            reason: "the state log is unreadable, or is not in a locked log directory".into(),
        }),
    }
}
