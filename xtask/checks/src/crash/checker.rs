//! Checks recovery against the model, and checks that a second startup changes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::tasks::ManualClock;
use alluvium_log_manager::{LeaderRequest, Log, ManagerError};
use alluvium_record_format::{Codec, LeaderEpoch, Offset, Timestamp};
use alluvium_recovery::{ProducerSnapshot, TopicPartition};
use alluvium_segment::{FileKind, SegmentFileName};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::copy_tree;

use super::disk::State;
use super::history::History;
use super::logs::{Logs, topic_config};
use super::producers::Producer;
use super::workload::{NOW, TOPICS};
use super::{invariants, resumed, tmpfs};
use crate::test_data::{Found, read_all, read_contents, stamped_batch};

/// The stamp of the checker's own append, above any that the workload uses.
const APPENDED: u64 = 1 << 40;

/// One state in this many also gets a clean shutdown and a third startup.
const STOPPED: usize = 3;

/// Writes `state` into `dir`, recovers it and checks all invariants.
pub(super) fn check(state: &State, history: &History, dir: &Path) -> Result<()> {
    workspace::empty_dir(dir)?;
    state.write(dir)?;
    let copy = tempfile::tempdir_in(tmpfs())?;
    state.write(copy.path())?;
    check_copies(dir, copy.path(), history)
}

/// Checks that retention left a valid producer snapshot at the new first segment.
///
/// The recovered log does not show its loss: as in Kafka, a startup may forget the producers of
/// deleted batches. For the same reason, this does not hold during or after a recovery.
pub(super) fn check_needed_snapshot(state: &State, history: &History) -> Result<()> {
    let Some((log, offset)) = history.needed_snapshot() else { return Ok(()) };
    let name = SegmentFileName::new(Offset::new(*offset), FileKind::Snapshot);
    let path = Path::new("a").join(log).join(name.to_string());
    let snapshot = state.files.get(&path).and_then(|bytes| ProducerSnapshot::parse(bytes).ok());
    let is_valid = snapshot.is_some_and(|it| it.verify_crc().is_ok());
    ensure!(is_valid, "{log}: retention deleted segments, but {name} is missing or corrupt");
    Ok(())
}

/// Recovers the logs in `dir` and checks all invariants.
pub(crate) fn check_disk(dir: &Path, history: &History) -> Result<()> {
    let scratch = tempfile::tempdir_in(tmpfs())?;
    let copy = scratch.path().join("disk");
    copy_tree(dir, &copy)?;
    check_copies(dir, &copy, history)
}

/// Checks the recovery of `dir`, and compares it with a full scan of its `copy`.
fn check_copies(dir: &Path, copy: &Path, history: &History) -> Result<()> {
    let clock = Arc::new(ManualClock::new(Timestamp::new(NOW + 60_000)));
    let logs = match Logs::start_with(dir, &clock, &[], false) {
        Ok(started) => started,
        // As in Kafka, the operator must resolve a partition that is in two log directories.
        Err(error) if history.is_moving() && is_same_partition(&error) => return Ok(()),
        Err(error) => return Err(error.context("first startup")),
    };
    let scanned = Logs::start_with(copy, &clock, &[], true).context("startup with a full scan")?;
    resumed::compare(&logs.all(), &scanned.all())?;
    let first = contents(&logs, history, true).context("after the first startup")?;
    drop(logs);
    let files = log_files(dir)?;

    // A second unclean startup must find nothing to repair.
    let mut logs = Logs::start(dir, &clock).context("second startup")?;
    let mut second = contents(&logs, history, false).context("after the second startup")?;
    ensure!(
        is_same(&first, &second),
        "the second startup changed the records: {first:?} {second:?}"
    );
    ensure!(files == log_files(dir)?, "the second startup modified a segment");
    if files.values().map(Vec::len).sum::<usize>() % STOPPED == 0 {
        logs.stop().context("first shutdown")?;
        drop(logs);
        logs = Logs::start(dir, &clock).context("third startup")?;
        second = contents(&logs, history, false).context("after the third startup")?;
        ensure!(is_same(&first, &second), "a clean restart changed the records: {second:?}");
    }
    for (name, content) in second {
        let log = logs.get_or_create(topic_of(&name))?;
        invariants::check_producer_appends(&log, &content.producers, APPENDED + 1..APPENDED + 100)
            .and_then(|()| append_and_read(&log))
            .with_context(|| format!("cannot append to {name}"))?;
    }
    logs.stop().context("final shutdown")
}

fn is_same_partition(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ManagerError::SamePartition { .. }))
}

/// The contents of a recovered log.
#[derive(Debug)]
struct Content {
    start: i64,
    records: Vec<Found>,
    /// The producers whose next sequence number the log must know.
    producers: BTreeMap<i64, Producer>,
}

type Contents = BTreeMap<String, Content>;

fn is_same(one: &Contents, other: &Contents) -> bool {
    let same = |(one, other): ((&String, &Content), (&String, &Content))| {
        let (name, one, other) = (one.0 == other.0, one.1, other.1);
        name && (one.start, &one.records) == (other.start, &other.records)
    };
    one.len() == other.len() && one.iter().zip(other).all(same)
}

fn contents(logs: &Logs, history: &History, check_records: bool) -> Result<Contents> {
    let mut contents = BTreeMap::new();
    for name in TOPICS {
        let partition = TopicPartition::new(name, 0);
        let model = history.log(&partition.to_string());
        let Some(log) = logs.get(name) else {
            if let Some(model) = model {
                model.check(0, 0, &[]).with_context(|| format!("{partition} is missing"))?;
            }
            continue;
        };
        let watermark = log.high_watermark().get();
        let found = read_contents(&log, false).with_context(|| partition.to_string())?;
        let (start, end) = (log.log_start_offset().get(), log.log_end_offset().get());
        // The config must be durable before the first record, or default retention could delete it.
        let is_set = |bytes: &u64| model.is_some_and(|it| it.limits.contains(bytes));
        let mut expected = topic_config(log.config().retention_bytes().filter(is_set))?;
        if model.is_some_and(|it| it.is_synced) {
            expected = expected.to_builder().flush_messages(1).build()?;
        }
        let has_config = log.config().to_properties() == expected.to_properties();
        ensure!(end == 0 || has_config, "{partition} lost its config: {:?}", log.config());
        let mut producers = BTreeMap::new();
        if let Some(model) = model {
            if check_records {
                model.check(start, end, &found.records).with_context(|| partition.to_string())?;
                // A restart drops the gap that a truncation inside a batch has left.
                let least = model.watermark.min(end);
                ensure!(watermark >= least, "{partition}: high watermark {watermark} < {least}");
            }
            producers =
                invariants::check(&log, model, &found).with_context(|| partition.to_string())?;
        }
        let content = Content { start, records: found.records, producers };
        contents.insert(partition.to_string(), content);
    }
    Ok(contents)
}

fn topic_of(name: &str) -> &str {
    name.trim_end_matches("-0")
}

fn append_and_read(log: &Log) -> Result<()> {
    let mut batch = stamped_batch(APPENDED, 1, 10, Codec::None, NOW)?;
    let end = log.log_end_offset().get();
    let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(0));
    let appended = log.append_as_leader(&mut batch, LeaderRequest::new(epoch))?;
    ensure!(appended.first_offset.is_some_and(|offset| offset.get() == end), "wrong offset");
    let last = read_all(log, false)?.last().copied();
    ensure!(last == Some(Found { offset: end, stamp: APPENDED }), "read back {last:?}");
    Ok(())
}

/// Returns the contents of every live `.log` file.
fn log_files(root: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for dir in ["a", "b"] {
        let dir = root.join(dir);
        if !dir.exists() {
            continue;
        }
        for partition in workspace::entries(&dir)?.into_iter().filter(|path| path.is_dir()) {
            for path in workspace::segments(&partition)? {
                let bytes = fs::read(&path)?;
                files.insert(path, bytes);
            }
        }
    }
    Ok(files)
}
