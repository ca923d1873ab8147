//! Checks a node's directories, and that its restored and surviving parts fit together.

use std::path::{Path, PathBuf};

use alluvium_log_manager::Offset;
use alluvium_log_manager::metadata::InternalLog;
use alluvium_log_manager::node::{PartitionPath, ServerProperties};
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer};
use alluvium_recovery::{EpochEntry, read_epochs};
use alluvium_segment::{Io, PartitionDirName, PartitionDirState};

use super::RestoredPartition;
use crate::TieredError;
use crate::archive::FindingKind::{NodeMismatch, NotBackedUp, ShorterCopy, Skipped, Unchecked};
use crate::archive::compare::Comparison;
use crate::archive::facts::stored_topic_id;
use crate::archive::identity::{real_path, unlisted};
use crate::archive::{ArchiveError, ArchivedLog, BackupRun, Findings, RestoreSource, Result};

/// Returns the run whose node is restored as a whole.
pub(super) fn whole_run(source: &RestoreSource) -> Option<&BackupRun> {
    source.run().filter(|_| source.options.whole_node)
}

/// Returns the destination's log directories, after comparing them with its config.
pub(super) fn log_dirs(source: &RestoreSource, findings: &mut Findings) -> Result<Vec<PathBuf>> {
    let (given, run) = (&source.options.dirs, whole_run(source));
    let dirs = run.filter(|_| given.is_empty()).map_or(given, |it| &it.log_dirs);
    let server = source.options.server.as_ref();
    let unread = server.and_then(|it| find_unread(it, dirs, run.and_then(BackupRun::metadata_dir)));
    if let Some(run) = run {
        let paths =
            run.log_dirs.iter().map(|it| it.to_string_lossy()).collect::<Vec<_>>().join(", ");
        if dirs.len() != run.log_dirs.len() {
            let reason = format!("pass no DIR, or one for each of {paths}");
            return Err(ArchiveError::refused(source.locations[0].bucket(), reason));
        }
        // The config's paths can be those of a container, so they are no default.
        if let Some((dir, reason)) = unread.as_ref().filter(|_| given.is_empty()) {
            let reason = format!("{reason}; pass one DIR for each of {paths}");
            return Err(ArchiveError::refused(dir.display(), reason));
        }
    }
    if let Some((dir, reason)) = unread {
        findings.add(Unchecked, dir.display(), reason);
    }
    Ok(dirs.clone())
}

/// Returns one of `dirs` whose content Kafka would not find, and the reason.
fn find_unread<'a>(
    server: &ServerProperties,
    dirs: &'a [PathBuf],
    metadata: Option<usize>,
) -> Option<(&'a Path, String)> {
    let home = real_path(&server.stated_metadata_dir()?);
    if let Some(dir) = unlisted(server, dirs) {
        return Some((
            dir,
            "it is not in the log.dirs of --config, so Kafka would not read it".into(),
        ));
    }
    let dir = dirs.get(metadata?).filter(|it| real_path(it) != home)?;
    let reason = "by its log.dirs and metadata.log.dir, Kafka expects the metadata log in";
    Some((dir, format!("{reason} {}", home.display())))
}

/// Returns whether the restore of a node leaves an existing partition alone, and says why.
pub(super) fn keeps(
    path: &Path,
    log: &ArchivedLog,
    (incoming, is_named): (&Incoming, bool),
    (installer, is_replicated): (&Installer, bool),
    findings: &mut Findings,
) -> Result<bool> {
    let mut probe = incoming.clone();
    probe.replace = false;
    if !matches!(installer.plan(&probe), Err(InstallError::Exists(_))) {
        return Ok(false);
    }
    probe.replace = true;
    let plan = installer.plan(&probe).ok();
    let is_other = stored_topic_id(path).zip(incoming.topic_id).is_some_and(|it| it.0 != it.1);
    let (end, epochs) = (log.offsets().end, read_epochs(&Io::new(), path).unwrap_or_default());
    let last =
        |epochs: &[EpochEntry]| epochs.iter().rfind(|it| it.start_offset < end).map(|it| it.epoch);
    let is_same = last(&epochs).zip(last(log.epochs())).is_none_or(|(own, saved)| own == saved);
    let is_other_topic = plan.as_ref().is_none_or(|it| it.has_new_id);
    if is_other_topic || (is_same && !is_other && reaches_end(path, log, is_replicated)?) {
        findings.add(Skipped, log.name(), "skipped: it is as new as the backup");
    } else if incoming.replace {
        return Ok(false);
    } else if is_replicated && !is_other {
        findings.add(Skipped, log.name(), "skipped: it has records, and other replicas");
    } else {
        let only = if is_named { "" } else { ", and name it in --only" };
        let text = format!("skipped, but it lacks records of the backup; see --replace{only}");
        findings.add(ShorterCopy, log.name(), text);
    }
    Ok(true)
}

/// Returns whether a partition has reached the end of `log`. An only copy that began again can
/// have other records there under the same leader epoch.
fn reaches_end(path: &Path, log: &ArchivedLog, is_replicated: bool) -> Result<bool> {
    let (partition, saved) = (Partition::read(path)?, log.offsets());
    let (end, last) = (partition.end_offset()?, log.extents().last());
    let Some(last) = last.filter(|_| end >= saved.end && !is_replicated) else {
        return Ok(end >= saved.end);
    };
    let comparison = Comparison::new(&partition, end, Offset::default());
    Ok(!comparison.compare_restored(log, &last.offsets)?.is_rewritten)
}

/// Reports the replicas that Kafka has set aside, and that are longer than the restored ones.
fn check_strays(dir: &Path, restored: &[RestoredPartition], findings: &mut Findings) -> Result<()> {
    for entry in std::fs::read_dir(dir).map_err(TieredError::io("list", dir))?.flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_str().and_then(PartitionDirName::parse);
        let stray = name.filter(|it| matches!(it.state, PartitionDirState::Stray(_)));
        let Some(key) = stray.map(|it| (stored_topic_id(&path), it.partition)) else { continue };
        if let Some(own) = restored.iter().find(|it| (Some(it.id.topic_id), it.id.partition) == key)
            && own.plan.is_only_copy
            && own.plan.set_aside.as_ref() != Some(&path)
            && Partition::read(&path)?.end_offset()? > own.offsets.end
        {
            let text = format!("{} has later records; put it in its place", path.display());
            findings.add(ShorterCopy, own.id.name(), text);
        }
    }
    Ok(())
}

/// Reports what Kafka would lose or fail to serve on the restored node.
pub(super) fn check(
    run: &BackupRun,
    installer: &Installer,
    restored: &[RestoredPartition],
    survivors: &[&PathBuf],
    findings: &mut Findings,
) -> Result<()> {
    let node = installer.node();
    let Some((log, id)) = node.metadata_log().zip(node.node_id()) else { return Ok(()) };
    node.log_dirs().iter().try_for_each(|it| check_strays(it.path(), restored, findings))?;
    for topic in log.image().topics() {
        for (index, _) in topic.partitions().filter(|it| it.1.replicas == [id]) {
            let name = PartitionDirName::new(topic.name(), index);
            if installer.find(&name)?.is_none() {
                findings.add(
                    NotBackedUp,
                    name,
                    "it has no replica now; Kafka would start it empty",
                );
            }
        }
    }
    let is_older = |log: InternalLog| {
        restored.iter().any(|it| it.plan.is_only_copy && it.id.topic == log.topic())
    };
    let has_old_segments = is_older(InternalLog::RemoteLogMetadata);
    for path in survivors.iter().filter(|_| has_old_segments) {
        if node.config(&PartitionPath::listed((*path).clone())).is_tiered() {
            let text = "the restored remote log metadata lacks its latest uploads; back the topic \
                        up, then restore it with --topic, --tiered and --replace";
            findings.add(NodeMismatch, path.display(), text);
        }
    }
    if !survivors.is_empty() && is_older(InternalLog::TransactionState) {
        let text = "the restored transaction state is older than the other partitions; check \
                    `alluvium transactions`, and give fenced producers a new transactional.id";
        findings.add(Unchecked, "", text);
    }
    // A broker's metadata log catches up with the controllers'.
    for dir in node.log_dirs().iter().filter(|_| run.is_controller) {
        let partitions = dir.partitions().map_err(InstallError::from)?;
        for partition in partitions.iter().filter(|it| is_newer(it, installer)) {
            let text = "it is newer than the metadata log, so Kafka would set it aside or stall; \
                        back the node up, and restore it into a new cluster";
            findings.add(NodeMismatch, partition.path().display(), text);
        }
    }
    Ok(())
}

/// Returns whether the metadata log lacks a partition's topic ID or its last leader epoch.
fn is_newer(partition: &PartitionPath, installer: &Installer) -> bool {
    let Some(name) = partition.name() else { return false };
    let (io, mut it) = (Io::new(), Incoming::new(&name.topic, name.partition));
    it.topic_id = stored_topic_id(partition.path());
    (it.epochs, it.replace) = (read_epochs(&io, partition.path()).ok(), true);
    installer.plan(&it).map_or(true, |plan| plan.has_new_id || plan.max_epoch.is_some())
}
