//! Protects the other copies of a partition from its offline compaction.

use std::sync::Arc;

use alluvium_log_manager::hosting::CompactionGuard;
use alluvium_log_manager::node::{Node, PartitionPath};
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;
use alluvium_segment::PartitionDirState;

use crate::console::Console;
use crate::error::CliError;

/// Refuses both logs of an unfinished move between log directories.
///
/// The future replica inherits the cleaner checkpoint. Its old values below that would count as
/// compacted, and return once their tombstones expire.
pub(super) fn refuse_move(node: &Node, partition: &Partition) -> Result<(), CliError> {
    let Some(name) = partition.location.name() else { return Ok(()) };
    let is_its_future = |other: &PartitionPath| {
        other.name().is_some_and(|it| {
            matches!(it.state, PartitionDirState::Future(_))
                && (&it.topic, it.partition) == (&name.topic, name.partition)
        })
    };
    for dir in node.log_dirs() {
        if let Some(future) = dir.partitions()?.into_iter().find(is_its_future) {
            let reason = format!(
                "the partition is being moved to {}; finish or cancel the move first",
                future.log_dir().display()
            );
            return Err(CliError::Unsupported { path: partition.path.clone(), reason });
        }
    }
    Ok(())
}

/// Returns the hold of a cluster member, unless its metadata has every other replica in the ISR.
pub(super) fn hold(
    node: &Node,
    partition: &Partition,
    console: &mut Console,
) -> Result<Option<Arc<dyn CompactionGuard>>, CliError> {
    if !node.is_cluster_member() {
        return Ok(None);
    }
    let state = node.metadata_log().zip(partition.location.name()).and_then(|(metadata, name)| {
        metadata.image().topic(&name.topic)?.partition(name.partition)
    });
    let reason = match state {
        None => "the ISR is unknown".to_owned(),
        Some(state) => {
            // The member itself leaves the ISR when it stops.
            let is_absent = |id: &&i32| Some(**id) != node.node_id() && !state.isr.contains(id);
            let Some(absent) = state.replicas.iter().find(is_absent) else { return Ok(None) };
            format!("broker {absent} is not in the ISR")
        }
    };
    console.note(
        &partition.path,
        None,
        format_args!("keeping tombstones and markers: {reason}"),
    )?;
    Ok(Some(Arc::new(HoldAll)))
}

#[derive(Debug)]
struct HoldAll;

impl CompactionGuard for HoldAll {
    fn compactable_below(&self, _first_dirty: Offset) -> Offset {
        Offset::MAX
    }

    fn may_remove_tombstones(&self, _last_offset: Offset, _bytes: u64) -> bool {
        false
    }

    fn held_from(&self) -> Option<Offset> {
        Some(Offset::new(0))
    }
}
