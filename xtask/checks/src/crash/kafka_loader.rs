//! Compares our recovery with Kafka's `LogLoader` on a copy of the same state.
//!
//! Both must keep the same batches and report the same start and end offsets. Only the deliberate
//! differences in `docs/reference/kafka-differences.md` are accepted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::tasks::ManualClock;
use alluvium_record_format::{Entries, Entry, Offset, Position, Timestamp};
use alluvium_recovery::{CheckpointKind, CleanShutdown, OffsetCheckpoint, TopicPartition};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::Kafka;
use xtask_rig::process::Responder;

use super::disk::State;
use super::known_differences;
use super::logs::Logs;
use super::workload::{NOW, TOPICS};

/// The comparison stops after this many unexplained differences.
const MAX_UNEXPLAINED: usize = 20;

/// Kafka's loader in a long-running JVM, and the results so far.
pub(super) struct KafkaLoader {
    loader: Responder,
    wanted: u64,
    states: u64,
    logs: u64,
    same: u64,
    /// How often each known difference occurred.
    explained: BTreeMap<&'static str, u64>,
    /// The other differences, each with the path of its saved state.
    unexplained: Vec<String>,
}

/// A partition after recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Kept {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Base offset, last offset and checksum of each batch.
    pub(super) batches: Vec<(i64, i64, u32)>,
    /// The number of trailing bytes that do not parse as batches.
    pub(super) rest: usize,
}

/// One partition before and after both recoveries.
#[derive(Debug)]
pub(super) struct Case<'a> {
    pub(super) state: &'a State,
    /// The partition's path within the state.
    pub(super) dir: &'a Path,
    pub(super) is_clean: bool,
    pub(super) recovery_point: i64,
    pub(super) log_start: i64,
    pub(super) ours: Kept,
    /// Kafka's result, or its exception.
    pub(super) kafka: Result<Kept, String>,
}

impl KafkaLoader {
    /// Starts the JVM to compare `wanted` states.
    pub(super) fn start(wanted: u64) -> Result<Self> {
        let loader = Responder::start(&mut Kafka::ready()?.java("harness.Loader"))?;
        let (explained, unexplained) = (BTreeMap::new(), Vec::new());
        Ok(Self { loader, wanted, states: 0, logs: 0, same: 0, explained, unexplained })
    }

    pub(super) fn is_done(&self) -> bool {
        self.states >= self.wanted || self.unexplained.len() >= MAX_UNEXPLAINED
    }

    /// Compares both recoveries of a state, unless enough states are done.
    pub(super) fn check(&mut self, state: &State, scratch: &Path) -> Result<()> {
        if self.is_done() {
            return Ok(());
        }
        let (ours, kafkas) = (scratch.join("ours"), scratch.join("kafkas"));
        for dir in [&ours, &kafkas] {
            workspace::empty_dir(dir)?;
            state.write(dir)?;
        }
        let clock = Arc::new(ManualClock::new(Timestamp::new(NOW + 60_000)));
        let logs = Logs::start(&ours, &clock)?;
        // Kafka does not read a standalone log's state file, so it would start from other offsets.
        let Some(manager) = &logs.manager else { return Ok(()) };
        self.states += 1;
        for name in TOPICS {
            let partition = TopicPartition::new(name, 0);
            let Ok(log) = manager.log(&partition) else { continue };
            let path = log.dir().path();
            let dir = path.strip_prefix(fs::canonicalize(&ours)?)?.to_path_buf();
            let ours =
                Kept::below(&path, log.log_start_offset().get(), log.log_end_offset().get())?;
            self.one(state, &partition, &dir, &kafkas, ours)
                .with_context(|| format!("comparing {} with Kafka's loader", dir.display()))?;
        }
        Ok(())
    }

    fn one(
        &mut self,
        state: &State,
        partition: &TopicPartition,
        dir: &Path,
        root: &Path,
        ours: Kept,
    ) -> Result<()> {
        let log_dir = dir.parent().unwrap_or(dir);
        let is_clean = state.files.contains_key(&log_dir.join(CleanShutdown::FILE_NAME));
        let recovery_point = offset(state, log_dir, CheckpointKind::RecoveryPoint, partition);
        let log_start = offset(state, log_dir, CheckpointKind::LogStart, partition);
        let path = root.join(dir);
        let command = format!("{} {is_clean} {recovery_point} {log_start}", path.display());
        let answer = self.loader.ask(&command)?;
        let kafka = if let Some(why) = answer.strip_prefix("failed ") {
            Err(why.to_owned())
        } else {
            let (start, end) = answer.split_once(' ').context("no range")?;
            Ok(Kept::below(&path, start.parse()?, end.parse()?)?)
        };
        self.logs += 1;
        if kafka.as_ref() == Ok(&ours) {
            self.same += 1;
            return Ok(());
        }
        let case = Case { state, dir, is_clean, recovery_point, log_start, ours, kafka };
        if let Some(row) = known_differences::row(&case) {
            *self.explained.entry(row).or_default() += 1;
            return Ok(());
        }
        let kept = workspace::scratch().join(format!("kafka-{}", self.unexplained.len()));
        workspace::empty_dir(&kept)?;
        state.write(&kept)?;
        self.unexplained.push(format!("{}: {}", kept.display(), case.describe()));
        Ok(())
    }

    /// Prints the summary, and fails on any unexplained difference.
    pub(super) fn finish(self) -> Result<()> {
        let Self { states, logs, same, explained, unexplained, .. } = self;
        println!("  compared with Kafka's loader: {states} states, {logs} logs, {same} identical");
        for (row, count) in &explained {
            println!("  {count:>6} by \"{row}\"");
        }
        let count = unexplained.len();
        ensure!(count == 0, "{count} unexplained differences:\n{}", unexplained.join("\n"));
        Ok(())
    }
}

impl Kept {
    /// Reads the live segments in `dir`.
    fn below(dir: &Path, start: i64, end: i64) -> Result<Self> {
        let mut kept = Self { start, end, batches: Vec::new(), rest: 0 };
        for path in workspace::segments(dir)? {
            let bytes = fs::read(&path)?;
            kept.rest += add_batches(&bytes, &mut kept.batches);
        }
        Ok(kept)
    }
}

/// Collects the batches of a segment and returns the number of trailing bytes.
pub(super) fn add_batches(bytes: &[u8], batches: &mut Vec<(i64, i64, u32)>) -> usize {
    let mut read = 0;
    for entry in Entries::new(bytes, Position::new(0)) {
        let Ok(Entry::Batch(batch)) = entry else { break };
        let header = batch.header();
        batches.push((header.base_offset().get(), header.last_offset().get(), header.crc()));
        read += usize::try_from(header.size_bytes()).unwrap_or(0);
    }
    bytes.len() - read
}

fn offset(state: &State, log_dir: &Path, kind: CheckpointKind, partition: &TopicPartition) -> i64 {
    let path: PathBuf = kind.path(log_dir);
    let bytes = state.files.get(&path).map_or(&[][..], Vec::as_slice);
    // A corrupt checkpoint counts as empty.
    let checkpoint = OffsetCheckpoint::parse(bytes).unwrap_or_default();
    checkpoint.offset(partition).map_or(0, Offset::get)
}
