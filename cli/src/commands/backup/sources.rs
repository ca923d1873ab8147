//! Finds the partitions of a backup, and checks its destination.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::{DirKind, LogDir, Node};
use alluvium_segment::{PartitionDirName, PartitionDirState, files};
use alluvium_tiered::archive::{Backup, BackupRun};

use super::BackupArgs;
use crate::console::Console;
use crate::data_dir::partition_paths;
use crate::error::CliError;
use crate::settings::check_metadata_log;
use crate::{bucket, live};

pub(super) struct Sources {
    pub(super) node: Node,
    /// In the order of the run.
    pub(super) partitions: Vec<Partition>,
    pub(super) is_partial: bool,
    /// What could not be listed or read.
    pub(super) failed: Vec<String>,
}

pub(super) fn find(args: &BackupArgs, console: &mut Console) -> Result<Sources, CliError> {
    if bucket::as_url(&args.path).is_some() {
        let requirement = "must be a local directory; the bucket comes second";
        return Err(CliError::Misplaced { option: "PATH", requirement });
    }
    check_destination(&args.url)?;
    let mut paths = partition_paths(&args.path)?;
    let node = args.config.open_checked(&args.path, console)?;
    if let Some(dir) = node.log_dirs().iter().find(|it| it.has_unfinished_restore()) {
        let reason = "a restore is unfinished; run it again before the next backup".into();
        return Err(CliError::Unsupported { path: dir.path().into(), reason });
    }
    let is_single = DirKind::of(&args.path)? == DirKind::Partition;
    let is_partial = is_single || !args.topic.is_empty();
    let mut found = Sources { node, partitions: Vec::new(), is_partial, failed: Vec::new() };
    let given = LogDir::find(&args.path)?.len();
    let others = found.node.log_dirs().iter().skip(given).map(LogDir::path);
    let missing = found.node.missing_log_dirs().iter().map(PathBuf::as_path);
    for dir in others.chain(missing).filter(|_| !is_single) {
        match partition_paths(dir) {
            Ok(more) => paths.extend(more),
            Err(error) => fail(&mut found.failed, dir, &error, console)?,
        }
    }
    for path in paths {
        match Partition::read(&path) {
            Ok(partition) => found.partitions.push(partition),
            Err(_) if live::is_deleted(&path) => {}
            Err(error) => fail(&mut found.failed, &path, &error.into(), console)?,
        }
    }
    select(&mut found.partitions, args, console)?;
    add_store_state(&mut found, console)?;
    check_metadata_log(&found.node, &args.config, &[], console)?;
    let corrupt = found.node.metadata_log().filter(|it| !it.problems().is_empty() && !is_partial);
    found.failed.extend(corrupt.map(|it| it.path().display().to_string()));
    note_gaps(&found, &args.path, console)?;
    Ok(found)
}

fn fail(
    failed: &mut Vec<String>,
    path: &Path,
    error: &CliError,
    console: &mut Console,
) -> Result<(), CliError> {
    failed.push(path.display().to_string());
    console.failure(error)
}

fn select(
    partitions: &mut Vec<Partition>,
    args: &BackupArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    if let Some(name) =
        args.topic.iter().find(|name| partitions.iter().all(|it| it.topic() != *name))
    {
        return Err(CliError::NotOnDisk { kind: "topic", name: name.clone() });
    }
    let is_named = |it: &Partition| args.topic.iter().any(|name| name == it.topic());
    // The run copies the metadata log by other means.
    let is_implied = |it: &Partition| it.path == args.path || !it.is_metadata_log();
    partitions.retain(|it| if args.topic.is_empty() { is_implied(it) } else { is_named(it) });
    let is_future = |it: &mut Partition| {
        it.path != args.path
            && it.location.name().is_some_and(|it| it.state != PartitionDirState::Current)
    };
    for skipped in partitions.extract_if(.., is_future) {
        console.note(&skipped.path, None, "skipped: a future replica is not backed up")?;
    }
    // Two logs of one name would replace each other's generations.
    let mut seen = BTreeMap::new();
    for partition in &*partitions {
        if let Some(other) = seen.insert(partition.key(), &partition.path) {
            let reason = format!(
                "{} has the same name; back up each log directory to its own URL",
                other.display()
            );
            return Err(CliError::Unsupported { path: partition.path.clone(), reason });
        }
    }
    let is_live_state = |it: &&Partition| it.is_live && it.topic() == files::STORE_STATE_TOPIC;
    if let Some(state) = partitions.iter().find(is_live_state) {
        let reason = "its store is running, so the copied consumer positions would not match the \
                      copied logs; use `Store::backup`, close the store, or pass --topic";
        return Err(CliError::Unsupported { path: state.path.clone(), reason: reason.into() });
    }
    partitions.sort_by_key(|it| BackupRun::order(it.topic()));
    Ok(())
}

/// Adds the consumer positions to a backup of some logs of a store.
fn add_store_state(found: &mut Sources, console: &mut Console) -> Result<(), CliError> {
    let name = PartitionDirName::new(files::STORE_STATE_TOPIC, 0).to_string();
    let path = found.node.log_dirs()[0].path().join(name);
    if !found.is_partial
        || !path.is_dir()
        || found.partitions.iter().any(|it| it.topic() == files::STORE_STATE_TOPIC)
    {
        return Ok(());
    }
    let state = Partition::read(&path)?;
    if state.is_live {
        return console.note(
            &path,
            None,
            "the store is running, so consumer positions are left out",
        );
    }
    found.partitions.push(state);
    Ok(())
}

/// Points out the configs and log directories that the run will lack.
fn note_gaps(found: &Sources, path: &Path, console: &mut Console) -> Result<(), CliError> {
    let mut unknown = BTreeMap::<_, BTreeSet<_>>::new();
    for partition in &found.partitions {
        if let Some(reason) = Backup::config(&found.node, partition).unknown() {
            unknown.entry(reason.to_string()).or_default().insert(partition.topic());
        }
    }
    for (reason, topics) in unknown {
        let names: Vec<_> =
            topics.iter().take(3).copied().chain((topics.len() > 3).then_some("...")).collect();
        let text = format_args!(
            "no topic config is saved for {}: {reason}; see --config",
            names.join(", ")
        );
        console.note(path, None, text)?;
    }
    let missing = found.node.absent_directory_ids();
    if found.is_partial || missing.is_empty() {
        return Ok(());
    }
    let text = format_args!(
        "this run lacks {} of the broker's log directories; see --config",
        missing.len()
    );
    console.note(path, None, text)
}

/// Refuses a bucket in any log directory, because Kafka does not start with a foreign directory.
fn check_destination(url: &str) -> Result<(), CliError> {
    let local = url.strip_prefix("file://").or_else(|| (!url.contains("://")).then_some(url));
    let Some(target) = local.and_then(|it| std::path::absolute(it).ok()) else { return Ok(()) };
    let target: PathBuf =
        target.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    let is_partition = |dir: &Path| dir.join(files::PARTITION_METADATA).exists();
    if target.ancestors().any(|dir| dir.join(files::META_PROPERTIES).exists() || is_partition(dir))
    {
        let requirement = "must be outside the broker's log directory";
        return Err(CliError::Misplaced { option: "URL", requirement });
    }
    Ok(())
}
