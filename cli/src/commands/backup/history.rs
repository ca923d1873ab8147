//! Compares a node with its last run, to find losses that no single partition shows.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_tiered::archive::BackupRun;
use alluvium_tiered::{Bucket, PartitionId};

use crate::bucket::report_damage;
use crate::console::Console;
use crate::error::CliError;

/// Refuses a controller that has begun again, and records what the node has lost.
pub(super) fn check(
    run: &mut BackupRun,
    node: &Node,
    partitions: &[Partition],
    topics: &[String],
    bucket: &Bucket,
    console: &mut Console,
) -> Result<(), CliError> {
    let last = report_damage(run.predecessor(bucket), console)?.flatten();
    last.iter().try_for_each(|last| compare_disks(run, last, bucket, console))?;
    if run.is_partial && topics.is_empty() {
        return Ok(());
    }
    let present: BTreeSet<_> =
        partitions.iter().filter_map(Partition::key).map(|it| it.to_string()).collect();
    let name = |id: &PartitionId| format!("{}-{}", id.topic, id.partition);
    let is_absent = |id: &PartitionId| {
        (topics.is_empty() || topics.contains(&id.topic)) && !present.contains(&name(id))
    };
    let Some((log, node_id)) = node.metadata_log().zip(node.node_id()) else {
        let mut gone = last.iter().flat_map(|it| &it.partitions).filter(|it| is_absent(&it.id));
        let text = "it is no longer on this node; its generations stay in the bucket";
        return gone.try_for_each(|it| console.note(name(&it.id).as_ref(), None, text));
    };
    let mut unsaved = Vec::new();
    for topic in log.image().topics() {
        let own = topic.partitions().filter(|it| {
            it.1.replicas.contains(&node_id) && !it.1.adding_replicas.contains(&node_id)
        });
        unsaved.extend(
            own.map(|it| PartitionId::new(topic.name(), topic.id(), it.0)).filter(is_absent),
        );
    }
    if unsaved.is_empty() {
        return Ok(());
    }
    let newest = report_damage(BackupRun::newest(bucket, |_| true), console)?.flatten();
    let earlier = last
        .iter()
        .chain(&newest)
        .filter(|it| it.log_dirs.iter().all(|dir| run.log_dirs.contains(dir)));
    let saved: BTreeSet<_> =
        earlier.clone().flat_map(|it| &it.partitions).map(|it| &it.id).collect();
    let failed: BTreeSet<_> = earlier.flat_map(|it| &it.failed).collect();
    for id in unsaved.extract_if(.., |id| saved.contains(id) || failed.contains(&name(id))) {
        let text = "the metadata log assigns it to this node, but its directory is gone; its last \
                    run stays until you pass --accept-loss";
        console.damage(name(&id).as_ref(), None, text)?;
        run.failed.push(name(&id));
    }
    if unsaved.is_empty() {
        return Ok(());
    }
    // They can be new, or on a disk that has its own backup.
    let names = crate::readable::some_of(unsaved.iter().map(name));
    console.note(
        log.path(),
        None,
        format_args!("not found, although assigned to this node: {names}"),
    )
}

fn compare_disks(
    run: &mut BackupRun,
    last: &BackupRun,
    bucket: &Bucket,
    console: &mut Console,
) -> Result<(), CliError> {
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
    Ok(())
}
