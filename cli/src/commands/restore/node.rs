//! Restores a node's own files, and checks that its restored and surviving parts fit together.

use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer, create_dir_all};
use alluvium_log_manager::{LogDir, PartitionPath};
use alluvium_metadata::InternalLog;
use alluvium_recovery::{EpochEntry, PartitionMetadata, read_epochs};
use alluvium_segment::{Io, PartitionDirName};
use alluvium_tiered::archive::{ArchivedLog, BackupRun};

use super::marker::Markers;
use super::partition::Totals;
use super::source::Source;
use crate::console::Console;
use crate::data_dir::lock;
use crate::error::CliError;

/// Returns the log directories. With `--node`, first restores the node's own files into them.
pub(super) fn prepare(
    source: &Source<'_>,
    markers: &mut Markers,
    console: &mut Console,
) -> Result<Vec<PathBuf>, CliError> {
    let (args, bucket) = (source.args, &source.locations[0].bucket);
    let Some(run) = source.run().filter(|_| args.node) else { return Ok(source.dirs.to_vec()) };
    let dirs = if source.dirs.is_empty() { &run.log_dirs } else { source.dirs };
    if dirs.len() != run.log_dirs.len() {
        let paths: Vec<_> = run.log_dirs.iter().map(|it| it.to_string_lossy()).collect();
        let reason = format!("pass no DIR, or one for each of {}", paths.join(", "));
        return Err(CliError::Unsupported { path: bucket.to_string().into(), reason });
    }
    if args.dry_run {
        run.verify_node_files(bucket)?;
    } else if !run.restore_node_files(bucket, dirs, true)?.is_empty() {
        dirs.iter().try_for_each(|dir| create_dir_all(dir))?;
        let _locks = dirs.iter().map(|dir| lock(dir)).collect::<Result<Vec<_>, _>>()?;
        dirs.iter().try_for_each(|dir| markers.add(dir, source))?;
        markers.has_changed = true;
    }
    for path in run.restore_node_files(bucket, dirs, args.dry_run)? {
        let (path, verb) =
            (path.display(), if args.dry_run { "would restore" } else { "restored" });
        if args.json {
            let object = serde_json::json!({ "file": path.to_string(), "dry_run": args.dry_run });
            console.print(format_args!("{object}\n"));
        } else {
            console.print(format_args!("{path}: {verb}\n"));
        }
    }
    if run.metadata_dir().is_none() && run.cluster_id.is_some() {
        let text =
            format_args!("run {} has no metadata log, which only a broker can fetch again", run.id);
        console.note(&dirs[0], None, text)?;
    }
    Ok(dirs.to_vec())
}

/// Returns whether `--node` leaves an existing partition alone, and says why.
pub(super) fn keeps(
    path: &Path,
    log: &ArchivedLog,
    incoming: &Incoming,
    installer: &Installer,
    console: &mut Console,
) -> Result<bool, CliError> {
    let mut probe = incoming.clone();
    probe.replace = false;
    if !matches!(installer.plan(&probe), Err(InstallError::Exists(_))) {
        return Ok(false);
    }
    probe.replace = true;
    let plan = installer.plan(&probe).ok();
    let (end, epochs) = (log.offsets().end, read_epochs(&Io::new(), path).unwrap_or_default());
    let last =
        |epochs: &[EpochEntry]| epochs.iter().rfind(|it| it.start_offset < end).map(|it| it.epoch);
    let is_same = last(&epochs).zip(last(log.epochs())).is_none_or(|(own, saved)| own == saved);
    let is_other_topic = plan.as_ref().is_none_or(|it| it.has_new_id);
    if is_other_topic || (is_same && Partition::read(path)?.end_offset()? >= end) {
        console.note(path, None, "skipped: it is as new as the backup")?;
    } else if incoming.replace {
        return Ok(false);
    } else if installer.is_kafka() && plan.is_some_and(|it| !it.is_only_copy) {
        console.note(path, None, "skipped: it has records, and other replicas")?;
    } else {
        console.damage(path, None, "skipped, but it lacks records of the backup; see --replace")?;
    }
    Ok(true)
}

/// Reports what Kafka would lose or fail to serve after `--node`.
pub(super) fn check(
    run: &BackupRun,
    installer: &Installer,
    totals: &Totals,
    console: &mut Console,
) -> Result<(), CliError> {
    let node = installer.node();
    let Some((log, id)) = node.metadata_log().zip(node.node_id()) else { return Ok(()) };
    for topic in log.image().topics() {
        for (index, _) in topic.partitions().filter(|it| it.1.replicas == [id]) {
            let name = PartitionDirName::new(topic.name(), index);
            if installer.find(&name)?.is_none() {
                let text = format_args!("{name} has no replica now; Kafka would start it empty");
                console.damage(log.path(), None, text)?;
            }
        }
    }
    let restored = |log: InternalLog| {
        let mut plans = totals.plans.iter().filter(|it| it.is_only_copy);
        plans.any(|it| {
            PartitionPath::listed(it.path.clone())
                .name()
                .is_some_and(|it| *it.topic == *log.topic())
        })
    };
    let has_old_segments = restored(InternalLog::RemoteLogMetadata);
    for path in totals.survivors.iter().filter(|_| has_old_segments) {
        if node.config(&PartitionPath::listed(path.clone())).is_tiered() {
            let text = "the restored remote log metadata lacks its latest uploads; back the topic \
                        up, then restore it with --topic, --tiered and --replace";
            console.damage(path, None, text)?;
        }
    }
    if !totals.survivors.is_empty() && restored(InternalLog::TransactionState) {
        let text = "the restored transaction state is older than the other partitions; check \
                    `alluvium transactions`, and give fenced producers a new transactional.id";
        console.note(log.path(), None, text)?;
    }
    // A broker's metadata log catches up with the controllers'.
    let dirs = node.log_dirs().iter().filter(|_| run.is_controller);
    for partition in dirs.map(LogDir::partitions).collect::<Result<Vec<_>, _>>()?.concat() {
        if is_newer(&partition, installer) {
            let text = "it is newer than the metadata log, so Kafka would set it aside or stall; \
                        back the node up, and restore it into a new cluster";
            console.damage(partition.path(), None, text)?;
        }
    }
    Ok(())
}

/// Returns whether the metadata log lacks a partition's topic ID or its last leader epoch.
fn is_newer(partition: &PartitionPath, installer: &Installer) -> bool {
    let Some(name) = partition.name() else { return false };
    let (io, mut it) = (Io::new(), Incoming::new(&name.topic, name.partition));
    it.topic_id =
        PartitionMetadata::read(&io, partition.path()).ok().flatten().map(|it| it.topic_id);
    (it.epochs, it.replace) = (read_epochs(&io, partition.path()).ok(), true);
    installer.plan(&it).map_or(true, |plan| plan.has_new_id || plan.max_epoch.is_some())
}
