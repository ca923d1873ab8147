//! Compares a node with its last run, to find losses that no single partition shows.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::{BackupRun, Selection};
use alluvium_tiered::{Bucket, PartitionId};

use crate::bucket::report_damage;
use crate::console::Console;
use crate::error::CliError;

/// Refuses a controller that has begun again, and records what the node has lost.
pub(super) fn check(
    run: &mut BackupRun,
    node: &Node,
    partitions: &[Partition],
    bucket: &Bucket,
    console: &mut Console,
) -> Result<(), CliError> {
    let Some(last) = report_damage(run.predecessor(bucket), console)?.flatten() else {
        return Ok(());
    };
    let url = PathBuf::from(bucket.to_string());
    // A broker's copy can end earlier while it catches up.
    let has_begun_again = run.is_controller
        && run.metadata_end.zip(last.metadata_end).is_some_and(|(new, old)| new < old);
    if has_begun_again {
        let reason = format!(
            "run {} is of another cluster, or has a longer metadata log; back up to a new URL, \
             or pass --accept-loss",
            last.id
        );
        return Err(CliError::Unsupported { path: url, reason });
    }
    if run.is_partial {
        return Ok(());
    }
    let dirs = last.log_dirs.iter().filter(|dir| !run.log_dirs.contains(dir));
    let mut lacks: Vec<_> = dirs.map(|dir| dir.display().to_string()).collect();
    if last.metadata_end.is_some() && run.metadata_end.is_none() {
        lacks.push("the metadata log".to_owned());
    }
    if !lacks.is_empty() {
        run.is_partial = true;
        let text = format_args!(
            "this run lacks {}, which run {} has, so `restore --node` will not use it; check \
             --config and the permissions, or pass --accept-loss",
            lacks.join(" and "),
            last.id
        );
        return console.damage(&url, None, text);
    }
    for id in vanished(&last, node, partitions, bucket)? {
        let name = format!("{}-{}", id.topic, id.partition);
        let text = "the metadata log assigns it to this node, but its directory is gone; its last \
                    run stays until you pass --accept-loss";
        console.damage(name.as_ref(), None, text)?;
        run.failed.push(name);
    }
    Ok(())
}

/// Returns the backed-up partitions that the node should have, but lacks.
fn vanished(
    last: &BackupRun,
    node: &Node,
    partitions: &[Partition],
    bucket: &Bucket,
) -> Result<Vec<PartitionId>, CliError> {
    let Some((log, node_id)) = node.metadata_log().zip(node.node_id()) else {
        return Ok(Vec::new());
    };
    let present: BTreeSet<_> =
        partitions.iter().filter_map(Partition::key).map(|it| it.to_string()).collect();
    let mut earlier: Vec<_> = last.partitions.iter().map(|it| it.id.clone()).collect();
    if !last.failed.is_empty() {
        let stored = Selection::default().list(bucket)?.into_iter();
        earlier.extend(
            stored.filter(|id| last.failed.contains(&format!("{}-{}", id.topic, id.partition))),
        );
    }
    earlier.retain(|id| {
        let assigned =
            log.image().topic_by_id(id.topic_id).and_then(|it| it.partition(id.partition));
        assigned.is_some_and(|it| it.replicas.contains(&node_id))
            && !present.contains(&format!("{}-{}", id.topic, id.partition))
    });
    Ok(earlier)
}
