//! A test fixture with a log manager and a cleaner.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig, RetryPolicy};
use alluvium_log_manager::config::{CleanupPolicy, LogConfigBuilder};
use alluvium_log_manager::hosting::ShortagePolicy;
use alluvium_log_manager::tasks::{Inline, ManualClock};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, LeaderRequest, Log, LogConfig, LogManager, NewLog,
};
use alluvium_record_format::{Entries, Entry, LeaderEpoch, Offset, Position, Timestamp};
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{FilePool, Io, IoCall, IoHook, IoVerdict};
use tempfile::TempDir;

use crate::support::{Found, NOW, Pair, batch, records_of};

type Rule = Box<dyn FnMut(&IoCall<'_>) -> IoVerdict + Send>;
type Watch = Box<dyn FnOnce() + Send>;

/// Injects faults into the logs' system calls.
#[derive(Default)]
pub(crate) struct Faults(Mutex<Option<Rule>>, Mutex<Option<Watch>>);

impl Faults {
    /// Runs `watch` once, just before the next injected failure. It may do I/O itself.
    pub(crate) fn before_failure(&self, watch: impl FnOnce() + Send + 'static) {
        *self.1.lock().unwrap() = Some(Box::new(watch));
    }

    pub(crate) fn set(&self, rule: impl FnMut(&IoCall<'_>) -> IoVerdict + Send + 'static) {
        *self.rule() = Some(Box::new(rule));
    }

    pub(crate) fn clear(&self) {
        *self.rule() = None;
    }

    /// Locks the rule, ignoring poisoning by a rule that panicked.
    fn rule(&self) -> MutexGuard<'_, Option<Rule>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IoHook for Faults {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let verdict = self.rule().as_mut().map_or(IoVerdict::Proceed, |rule| rule(call));
        if matches!(verdict, IoVerdict::Fail(_)) {
            let watch = self.1.lock().unwrap().take();
            if let Some(watch) = watch {
                watch();
            }
        }
        verdict
    }
}

/// Log directories, a cleaner and a manual clock.
pub(crate) struct Broker {
    pub(crate) cleaner: LogCleaner,
    pub(crate) logs: LogManager,
    pub(crate) gate: Arc<CleanerGate>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) faults: Arc<Faults>,
    dirs: Vec<PathBuf>,
    root: Option<TempDir>,
}

impl Broker {
    /// Creates `disks` log directories. Any dirty log is eligible for compaction.
    pub(crate) fn new(disks: usize) -> Self {
        Self::with(disks, compacted())
    }

    /// Creates one log directory in which `t-0` is [`dirty`](Self::dirty) in `segments` segments.
    pub(crate) fn with_dirty_log(segments: usize) -> (Self, Log) {
        let broker = Self::new(1);
        let log = broker.dirty(0, segments);
        (broker, log)
    }

    /// Like [`new`](Self::new), with one directory that stays online when it is full.
    pub(crate) fn retrying() -> Self {
        let root = tempfile::tempdir().unwrap();
        let dirs = vec![fs::canonicalize(root.path()).unwrap().join("d1")];
        let mut broker = Self::start(dirs, compacted(), ShortagePolicy::Retry);
        broker.root = Some(root);
        broker
    }

    pub(crate) fn with(disks: usize, defaults: LogConfigBuilder) -> Self {
        let root = tempfile::tempdir().unwrap();
        let base = fs::canonicalize(root.path()).unwrap();
        let dirs: Vec<_> = (1..=disks).map(|number| base.join(format!("d{number}"))).collect();
        let mut broker = Self::at(dirs, defaults);
        broker.root = Some(root);
        broker
    }

    /// Starts on directories that may already contain logs.
    pub(crate) fn at(dirs: Vec<PathBuf>, defaults: LogConfigBuilder) -> Self {
        Self::start(dirs, defaults, ShortagePolicy::FailOver)
    }

    fn start(dirs: Vec<PathBuf>, defaults: LogConfigBuilder, policy: ShortagePolicy) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp::new(NOW)));
        let faults: Arc<Faults> = Arc::default();
        let io = Io::with_hook(Arc::<Faults>::clone(&faults));
        let gate = CleanerGate::new();
        let (logs, _report) = LogManager::options(config(dirs.clone(), defaults))
            .copies(Copies::Replicated)
            .clock(Arc::<ManualClock>::clone(&clock))
            .background(Arc::new(Inline::default()))
            .pool(FilePool::with_io(64, io))
            .shortage_policy(policy)
            .cleaning_gate(Arc::<CleanerGate>::clone(&gate))
            .start()
            .unwrap();
        let cleaner = LogCleaner::with_clock(
            logs.clone(),
            Arc::clone(&gate),
            settings(),
            Arc::<ManualClock>::clone(&clock),
        );
        Self { cleaner, logs, gate, clock, faults, dirs, root: None }
    }

    /// Shuts down cleanly and starts again on the same directories.
    pub(crate) fn restart(self) -> Self {
        self.restart_after(|| ())
    }

    /// Like [`restart`](Self::restart), running `work` while the broker is down.
    pub(crate) fn restart_after(self, work: impl FnOnce()) -> Self {
        let Self { cleaner, logs, dirs, root, .. } = self;
        drop(cleaner);
        logs.stop(None).unwrap();
        work();
        let mut broker = Self::at(dirs, compacted());
        broker.root = root;
        broker
    }

    /// Appends `segments` sealed segments to a log, each with one record of the same key.
    pub(crate) fn dirty(&self, number: i32, segments: usize) -> Log {
        let log = self.logs.get_or_create(&t(number), &NewLog::new()).unwrap();
        for value in 0..segments {
            append_and_roll(&log, &[("k", Some(&*value.to_string()))]);
        }
        log
    }

    /// Reads a partition's entry from a directory's `cleaner-offset-checkpoint`.
    pub(crate) fn checkpoint(&self, disk: usize, partition: &TopicPartition) -> Option<i64> {
        let dir = &self.dirs[disk - 1];
        let read = OffsetCheckpoint::read(&Io::new(), CheckpointKind::Cleaner, dir).unwrap();
        read.offset(partition).map(Offset::get)
    }

    pub(crate) fn write_checkpoint(&self, offsets: &[(TopicPartition, i64)]) {
        let entries = offsets.iter().map(|(name, offset)| (name.clone(), Offset::new(*offset)));
        let checkpoint: OffsetCheckpoint = entries.collect();
        checkpoint.write(&Io::new(), CheckpointKind::Cleaner, &self.dirs[0]).unwrap();
    }
}

/// Starts a log manager with no cleaner.
pub(crate) fn without_cleaner(dirs: &[PathBuf]) -> LogManager {
    let options =
        LogManager::options(config(dirs.to_vec(), compacted())).copies(Copies::Replicated);
    options.background(Arc::new(Inline::default())).start().unwrap().0
}

fn config(dirs: Vec<PathBuf>, defaults: LogConfigBuilder) -> BrokerConfig {
    BrokerConfig::builder()
        .log_dirs(dirs)
        .log_defaults(defaults.build().unwrap())
        .transaction_verification(false)
        .build()
        .unwrap()
}

/// Returns the sorted file names in a log's directory.
pub(crate) fn files(log: &Log) -> Vec<String> {
    testkit::names(log.dir().path())
}

/// Returns the cleaner configuration for tests.
pub(crate) fn settings() -> LogCleanerConfig {
    LogCleanerConfig::new()
        .dedupe_buffer_bytes(1 << 20)
        .backoff_ms(1)
        .retry(RetryPolicy::doubling(1000, 4000))
}

/// Returns a topic configuration with no dirty ratio threshold and no deletion delays.
pub(crate) fn compacted() -> LogConfigBuilder {
    LogConfig::builder()
        .cleanup_policy(CleanupPolicy::COMPACT)
        .min_cleanable_dirty_ratio(0.0)
        .segment_index_bytes(4096)
        .delete_retention_ms(0)
        .file_delete_delay_ms(0)
}

/// Partition `number` of topic `t`.
pub(crate) fn t(number: i32) -> TopicPartition {
    TopicPartition::new("t", number)
}

/// Appends a batch and advances the high watermark past it.
pub(crate) fn append(log: &Log, pairs: &[Pair<'_>]) -> i64 {
    let mut bytes = batch(0, pairs);
    let request = LeaderRequest::new(LeaderEpoch::new(0));
    let appended = log.append_as_leader(&mut bytes, request).unwrap();
    log.advance_high_watermark().unwrap();
    appended.first_offset.unwrap().get()
}

/// Like [`append`], and then seals the segment.
pub(crate) fn append_and_roll(log: &Log, pairs: &[Pair<'_>]) {
    append(log, pairs);
    log.roll().unwrap();
}

/// Fetches the records from `next` to the high watermark, checks their CRCs and advances `next`.
pub(crate) fn consume(log: &Log, next: &mut Offset) -> Vec<Found> {
    let mut found = Vec::new();
    loop {
        let fetched = log.read(*next, 2048, Isolation::HighWatermark, true).unwrap();
        let Some(slice) = fetched.slice.filter(|slice| !slice.is_empty()) else { return found };
        let mut bytes = Vec::new();
        slice.read_to(&mut bytes).unwrap();
        for entry in Entries::new(&bytes, Position::new(0)).map_while(Result::ok) {
            let Entry::Batch(batch) = entry else { panic!("unexpected legacy entry") };
            batch.verify_crc().unwrap();
            found.extend(records_of(&batch).into_iter().filter(|it| it.offset >= next.get()));
            *next = batch.header().next_offset().max(*next);
        }
    }
}

/// Consumes the log up to the high watermark and returns the latest value of each key.
pub(crate) fn values(log: &Log) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let found = consume(log, &mut log.log_start_offset()).into_iter();
    let latest: BTreeMap<_, _> = found.filter_map(|it| Some((it.key?, it.value))).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// The base offsets of the segments.
pub(crate) fn bases(log: &Log) -> Vec<i64> {
    log.segments().iter().map(|(base, _)| base.get()).collect()
}
