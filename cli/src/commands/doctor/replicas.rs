//! Compares a node's partition directories with its metadata log and checkpoints.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_log_manager::inspect::{Inventory, Replica};
use alluvium_log_manager::node::{LogDir, MetadataLog, NodeKind};
use alluvium_log_manager::repair::{LogFile, Partition, RepairError, ScanStep, is_live};
use alluvium_metadata::MetadataImage;
use alluvium_record_format::Uuid;
use alluvium_recovery::{CheckpointKind, CleanShutdown, PartitionMetadata, read_epochs};
use alluvium_segment::ownership::parent;
use alluvium_segment::{Io, PartitionDirState, files};

use super::Finding;
use super::pitfall::Pitfall;
use super::startup::Layout;
use crate::readable::{Bytes, some_of};

/// Returns the partitions that Kafka would not serve whole, and the directories that it ignores.
pub(super) fn check(layout: &Layout<'_>) -> Vec<Finding> {
    let (node, dirs): (_, Vec<_>) = (&layout.node, layout.dirs.iter().map(LogDir::new).collect());
    // The checks of each replica and directory report what is unreadable.
    let (inventory, mut found) = (Inventory::read(&dirs, &mut Vec::new()), Vec::new());
    let replicas = inventory.replicas().iter().filter(|it| !it.path.ends_with(files::METADATA_LOG));
    found.extend(replicas.clone().filter_map(leftover));
    // The standalone broker also serves topics that the metadata log lacks.
    if node.kind() == NodeKind::Standalone
        || layout.dirs.iter().any(|it| it.join(files::BROKER_TOPICS).exists())
    {
        return found;
    }
    let directory_ids: Option<Vec<_>> =
        layout.has_all_dirs().then(|| dirs.iter().filter_map(LogDir::directory_id).collect());
    let is_controller = layout.get("process.roles").is_some_and(|it| it.contains("controller"));
    let image = node.metadata_log().filter(|it| it.problems().is_empty()).map(MetadataLog::image);
    // Kafka loads these too, before it deletes or ignores them.
    let others = inventory
        .replicas()
        .iter()
        .filter(|it| !it.is_current() || it.path.ends_with(files::METADATA_LOG));
    let separate =
        node.metadata_log().map(MetadataLog::path).filter(|it| !layout.has_log_dir(parent(it)));
    let paths = others.map(|it| it.path.as_path()).chain(separate);
    found.extend(paths.filter_map(|it| check_files(it, layout).ok().flatten()));
    for replica in replicas.clone().filter(|it| it.is_current()) {
        let stray = || {
            PartitionMetadata::read(&Io::new(), &replica.path).ok()?;
            let text = stray_reason(replica, image?, node.node_id()?)
                .map(|it| it + ", so Kafka renames it to -stray");
            let owner = replica
                .topic_id
                .and_then(|id| image?.topic_by_id(id))
                .filter(|it| *it.name() != *replica.name.topic);
            let text = text
                .or(owner
                    .map(|it| format!("its partition.metadata has the ID of topic {}", it.name())));
            let text = text.or_else(|| {
                lost_directory(replica, image?, node.node_id()?, directory_ids.as_ref()?)
            })?;
            Some(Finding::new(Pitfall::UnservedPartition, &replica.path, text))
        };
        found.extend(check_files(&replica.path, layout).ok().flatten().or_else(stray));
    }
    if is_controller
        && layout.has_all_dirs()
        && node.metadata_log().is_none()
        && replicas.clone().next().is_some()
    {
        let text =
            "the metadata log is missing; without other controllers, Kafka forgets every topic";
        found.push(Finding::new(Pitfall::UnservedPartition, &layout.dirs[0], text.into()));
    }
    if let Some((image, id)) = image.zip(node.node_id()).filter(|_| layout.is_complete()) {
        found.extend(absent(&inventory, image, id, layout));
    }
    found
}

/// Reports the partitions that are assigned to the node `id`, and have no directory.
fn absent(
    inventory: &Inventory,
    image: &MetadataImage,
    id: i32,
    layout: &Layout<'_>,
) -> Vec<Finding> {
    let (replicas, mut found) = (inventory.replicas().iter(), Vec::new());
    // Kafka promotes a future replica whose move was nearly complete.
    let usable = replicas.filter(|it| it.is_current() || is_promoted(it, image));
    let present: BTreeSet<_> = usable.map(|it| (&*it.name.topic, it.name.partition)).collect();
    let compacts = |topic| layout.node.topic_config(topic).config().cleanup_policy().compacts();
    for (is_alone, outcome) in
        [(true, "serves them empty"), (false, "must copy them from other replicas")]
    {
        let all = image
            .topics()
            .flat_map(|topic| topic.partitions().map(move |it| (topic.name(), it.0, it.1)));
        let own = all.filter(|it| {
            it.2.replicas.contains(&id)
                && !it.2.adding_replicas.contains(&id)
                && (it.2.replicas.len() == 1) == is_alone
        });
        let absent: Vec<_> = own
            .filter(|it| !present.contains(&(it.0, it.1)))
            // A restore leaves these to replication.
            .filter(|it| !(it.2.isr.iter().any(|it| *it != id) && compacts(it.0)))
            .map(|it| format!("{}-{}", it.0, it.1))
            .collect();
        if !absent.is_empty() {
            let text = format!(
                "these partitions of node {id} have no directory, so Kafka {outcome}: {}",
                some_of(absent)
            );
            found.push(Finding::new(Pitfall::UnservedPartition, &layout.dirs[0], text));
        }
    }
    found
}

fn is_promoted(replica: &Replica, image: &MetadataImage) -> bool {
    let assigned =
        image.topic(&replica.name.topic).and_then(|it| it.partition(replica.name.partition));
    matches!(replica.name.state, PartitionDirState::Future(_))
        && assigned
            .zip(LogDir::new(parent(&replica.path)).directory_id())
            .is_some_and(|it| it.0.directories.contains(&it.1))
}

fn leftover(replica: &Replica) -> Option<Finding> {
    let kind = match replica.name.state {
        PartitionDirState::Stray(_) => "a stray replica, which Kafka neither serves nor deletes",
        PartitionDirState::Future(_) if is_live(&replica.path) => {
            "a move between disks, which may still be running"
        }
        PartitionDirState::Future(_) => "an unfinished move between disks",
        _ => return None,
    };
    let bytes = Bytes(replica.usage().unwrap_or_default().bytes);
    Some(Finding::new(Pitfall::LeftoverDirectory, &replica.path, format!("{bytes} of {kind}")))
}

/// Source: `LogManager.isStrayReplica` in Kafka.
fn stray_reason(replica: &Replica, image: &MetadataImage, node: i32) -> Option<String> {
    let Some(id) = replica.topic_id else { return Some("it has no partition.metadata".into()) };
    match image.topic_by_id(id).and_then(|it| it.partition(replica.name.partition)) {
        None => Some(format!("the metadata log has no such partition of topic ID {id}")),
        Some(it) => (!it.replicas.contains(&node))
            .then(|| format!("it is assigned to nodes {:?}", it.replicas)),
    }
}

/// The controller elects no replica whose assigned directory the broker does not register.
fn lost_directory(
    replica: &Replica,
    image: &MetadataImage,
    node: i32,
    known: &[Uuid],
) -> Option<String> {
    let assigned = image.topic_by_id(replica.topic_id?)?.partition(replica.name.partition)?;
    let id = assigned.directories.get(assigned.replicas.iter().position(|it| *it == node)?)?;
    // The first 100 IDs stand for states such as "unassigned".
    (u128::from_be_bytes(id.into_bytes()) >= 100 && !known.contains(id)).then(|| {
        format!("no disk has its directory.id {id}, so this replica may be offline after startup")
    })
}

/// Reports a corrupt end of an active segment that Kafka loads without recovery.
///
/// Source: `LogSegment.readNextOffset` in Kafka, which fails on a corrupt batch header.
fn check_tail(partition: &Partition) -> Result<Option<Finding>, RepairError> {
    let is_trusted = !partition.is_metadata_log()
        && partition.path.with_file_name(CleanShutdown::FILE_NAME).exists();
    let active = partition.logs().next_back().filter(|it| is_trusted && it.0.index.is_some());
    let Some((_, log)) = active else { return Ok(None) };
    let mut scanner = LogFile::open(&log.path)?.scan_tail();
    let (pitfall, at) = loop {
        match scanner.step()? {
            ScanStep::Entry(_) => {}
            ScanStep::End => return Ok(None),
            ScanStep::Corrupt { at, .. } => break (Pitfall::StartupFailure, at),
            // Kafka appends after a partial batch, and consumers cannot read past it.
            ScanStep::Tail { at, .. } => break (Pitfall::UnservedPartition, at),
        }
    };
    let text = format!(
        "it has no valid batch at byte {at}, and Kafka skips recovery after a clean shutdown; run \
         `alluvium recover --all` on the partition"
    );
    Ok(Some(Finding::new(pitfall, &log.path, text)))
}

fn check_files(path: &Path, layout: &Layout<'_>) -> Result<Option<Finding>, RepairError> {
    let io = Io::new();
    let metadata = path.join(files::PARTITION_METADATA);
    if metadata.metadata().is_ok_and(|it| it.len() == 0) {
        return Ok(Some(Finding::new(Pitfall::StartupFailure, &metadata, "it is empty".into())));
    }
    if let Some(error) =
        PartitionMetadata::read(&io, path).err().or_else(|| read_epochs(&io, path).err())
    {
        // The broker may be allowed to read what this user is not.
        return if error.damage().is_some() {
            Ok(Some(layout.offline(parent(path), error.path(), &error)))
        } else {
            Err(error.into())
        };
    }
    let partition = Partition::survey(path)?;
    let is_misnamed = |name: &str| {
        let name = name.trim_end_matches(".swap").trim_end_matches(".cleaned");
        let is_segments = name.rsplit_once('.').is_some_and(|it| {
            ["log", "index", "timeindex", "txnindex", "snapshot"].contains(&it.1)
        });
        is_segments && name.split('.').next().is_some_and(|it| it.parse::<i64>().is_err())
    };
    if let Some(file) =
        partition.others.iter().find(|it| !it.is_dir && is_misnamed(&it.name.to_string_lossy()))
    {
        return Ok(Some(Finding::new(
            Pitfall::StartupFailure,
            &file.path,
            "its name is not an offset; move it away".into(),
        )));
    }
    let is_served =
        partition.location.name().is_some_and(|it| it.state == PartitionDirState::Current);
    if !is_served || partition.is_live || !partition.complete_swaps.is_empty() {
        return Ok(None);
    }
    if let Some(finding) = check_tail(&partition)? {
        return Ok(Some(finding));
    }
    let (start, end) = (partition.checkpoint(CheckpointKind::LogStart)?, partition.end_offset()?);
    let text = start.filter(|it| end < *it).map(|it| {
        format!("its log start offset {it} is past its end {end}, so Kafka deletes all of it")
    });
    let text = text.or_else(|| crate::data_dir::lost_tail(&partition, end));
    Ok(text.map(|it| Finding::new(Pitfall::UnservedPartition, path, it)))
}
