//! Decides when a replica's compaction must keep its tombstones and transaction markers.

use alluvium_log_manager::Offset;

use crate::{PartitionState, Storage};

/// Holds them unless `state` has every assigned replica in the ISR. Only then does each have all
/// that is below the high watermark, which bounds compaction.
///
/// The hold covers the whole log. A follower never learns another's position, a restart forgets
/// it, and the absent replica can have lost its unflushed records.
pub(crate) fn update(log: &impl Storage, state: Option<&PartitionState>) {
    let is_complete = state.is_some_and(|it| it.replicas.iter().all(|id| it.isr.contains(id)));
    log.hold_tombstones((!is_complete).then_some(Offset::new(0)));
}
