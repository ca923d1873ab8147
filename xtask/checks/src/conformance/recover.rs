//! Recovers a killed broker's disk and compares the files and records with Kafka's recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::hosting::LogState;
use alluvium_log_manager::node::Node;
use alluvium_log_manager::tasks::{Inline, ManualClock};
use alluvium_log_manager::{Copies, Log};
use alluvium_record_format::{Entries, Entry, Position, Timestamp};
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{DirLock, FilePool, Io};
use anyhow::{Context, Result, anyhow, ensure};
use fs_err as fs;
use xtask::workspace::{self, entries, name};
use xtask_rig::kafka::copy_tree;
use xtask_rig::tally::{Tally, same_bytes};

use super::binary::Alluvium;
use super::{coordinator, view};

/// Recovers a copy of `unclean/` and compares it with `recovered/` and `view-recovered/`.
pub(super) fn check(alluvium: &Alluvium, dir: &Path, node: &Node, tally: &mut Tally) -> Result<()> {
    let copy = workspace::scratch().join("recovering");
    workspace::empty_dir(&copy)?;
    copy_tree(&dir.join("unclean"), &copy)?;
    let theirs = dir.join("recovered");
    recover_all(&copy, &dir.join("unclean"), &theirs, node, tally)?;
    for partition in entries(&theirs)?.into_iter().filter(|path| path.is_dir()) {
        let ours = copy.join(name(&partition));
        compare_files(&ours, &partition, tally)?;
        let epochs = format!("recovered {}/leader-epoch-checkpoint", name(&partition));
        tally.check(&epochs, compare_epochs(&ours, &partition));
    }
    let views = dir.join("view-recovered");
    if views.is_dir() {
        view::check(alluvium, &copy, &views, tally)?;
    }
    Ok(())
}

/// Recovers every partition in a copy of `unclean`, appends the markers that Kafka's coordinator
/// added, and closes the logs.
///
/// The clock is set to the last write, because producers expire after a day.
fn recover_all(
    disk: &Path,
    unclean: &Path,
    theirs: &Path,
    node: &Node,
    tally: &mut Tally,
) -> Result<()> {
    let lock = DirLock::acquire(disk).context("cannot lock the copy")?;
    let pool = FilePool::new(100);
    let clock = Arc::new(ManualClock::new(last_written(disk)?));
    let recovery_points = OffsetCheckpoint::read(&Io::new(), CheckpointKind::RecoveryPoint, disk)?;
    let starts = OffsetCheckpoint::read(&Io::new(), CheckpointKind::LogStart, disk)?;
    for partition in entries(disk)?.into_iter().filter(|path| path.is_dir()) {
        let text = name(&partition);
        let Some((topic, number)) = text.rsplit_once('-') else { continue };
        let key = TopicPartition::new(topic, number.parse().context("invalid partition number")?);
        let state = LogState {
            recovery_point: recovery_points.offset(&key).unwrap_or_default(),
            log_start_offset: starts.offset(&key).unwrap_or_default(),
            ..LogState::default()
        };
        let options = Log::options()
            .copies(Copies::Replicated)
            .config(node.topic_config(topic).config().clone())
            .state(state)
            .clock(Arc::clone(&clock) as Arc<_>)
            .background(Arc::new(Inline::default()))
            .lock(lock.clone())
            .pool(Arc::clone(&pool));
        let recovered = options.open(&partition).map_err(anyhow::Error::from).and_then(|log| {
            resume(&log, &partition, &theirs.join(&text), &unclean.join(&text))?;
            Ok(log.close()?)
        });
        tally.check(&format!("recovery of {text}"), recovered.map(drop));
    }
    Ok(())
}

/// Appends the coordinator's markers if they are the only difference in the active segment.
fn resume(log: &Log, ours: &Path, theirs: &Path, unclean: &Path) -> Result<()> {
    let Some((base, _)) = log.segments().last().copied() else { return Ok(()) };
    let read = |dir: &Path| fs::read(dir.join(format!("{base:020}.log", base = base.get())));
    let (Ok(our), Ok(their)) = (read(ours), read(theirs)) else { return Ok(()) };
    // The segment may be new.
    let before = read(unclean).unwrap_or_default();
    let (latest, end) = (log.latest_epoch(), log.log_end_offset());
    let markers = coordinator::appended(&our, &their, &before, latest, end);
    for entry in Entries::new(markers, Position::new(0)) {
        let Entry::Batch(batch) = entry? else { continue };
        let epoch = batch.header().leader_epoch().context("the marker has no leader epoch")?;
        log.append_as_follower(batch.bytes(), epoch)?;
    }
    Ok(())
}

/// Returns the largest timestamp of any batch.
fn last_written(disk: &Path) -> Result<Timestamp> {
    let mut last = Timestamp::new(0);
    for partition in entries(disk)?.into_iter().filter(|path| path.is_dir()) {
        for log in workspace::segments(&partition)? {
            let bytes = fs::read(log)?;
            // A torn tail ends the walk.
            for entry in Entries::new(&bytes, Position::new(0)).map_while(Result::ok) {
                if let Entry::Batch(batch) = entry {
                    last = last.max(batch.header().max_timestamp().unwrap_or(last));
                }
            }
        }
    }
    Ok(last)
}

/// Compares segments and indexes byte for byte, and the latest producer snapshot in any order.
fn compare_files(ours: &Path, theirs: &Path, tally: &mut Tally) -> Result<()> {
    let (our_files, their_files) = (kept(ours)?, kept(theirs)?);
    let names: BTreeSet<&String> = our_files.keys().chain(their_files.keys()).collect();
    for file in names {
        let what = format!("recovered {}/{file}", name(theirs));
        let result = match (our_files.get(file), their_files.get(file)) {
            (Some(our), Some(their)) => compare_file(our, their),
            (Some(_), None) => Err(anyhow!("ours alone")),
            (None, _) => Err(anyhow!("Kafka's alone")),
        };
        tally.check(&what, result);
    }
    Ok(())
}

/// Returns the segments, indexes and latest producer snapshot by file name.
fn kept(dir: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut files = BTreeMap::new();
    let mut newest = None;
    for path in entries(dir)? {
        match kind(&path).as_str() {
            "log" | "index" | "timeindex" | "txnindex" => {
                files.insert(name(&path), path);
            }
            // Name order is offset order.
            "snapshot" => newest = Some(path),
            _ => {}
        }
    }
    files.extend(newest.map(|path| (name(&path), path)));
    Ok(files)
}

fn kind(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().into_owned()
}

fn compare_file(ours: &Path, theirs: &Path) -> Result<()> {
    if kind(ours) != "snapshot" {
        return same_bytes(&fs::read(ours)?, &fs::read(theirs)?);
    }
    let entries = |path: &Path| -> Result<BTreeSet<String>> {
        let entries = alluvium_recovery::read_snapshot(&Io::new(), path)?;
        Ok(entries.iter().map(|entry| format!("{entry:?}")).collect())
    };
    let (our, their) = (entries(ours)?, entries(theirs)?);
    let differ = our.symmetric_difference(&their).next();
    ensure!(
        differ.is_none(),
        "{} and {} entries, {}",
        our.len(),
        their.len(),
        differ.cloned().unwrap_or_default()
    );
    Ok(())
}

/// Compares leader epoch checkpoints. Kafka's may have one more entry, from its re-election.
fn compare_epochs(ours: &Path, theirs: &Path) -> Result<()> {
    let (our, their) = (
        alluvium_recovery::read_epochs(&Io::new(), ours)?,
        alluvium_recovery::read_epochs(&Io::new(), theirs)?,
    );
    ensure!(their.starts_with(&our), "ours {our:?}, Kafka's {their:?}");
    ensure!(their.len() <= our.len() + 1, "ours {our:?}, Kafka's {their:?}");
    Ok(())
}
