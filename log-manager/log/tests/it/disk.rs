//! A log directory for tests, whose system calls can be made to fail.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use alluvium_log::hosting::LogState;
use alluvium_log::tasks::{ManualClock, TaskQueue};
use alluvium_log::{
    AppendError, Appended, Closed, Copies, Isolation, LeaderRequest, Log, LogError, LogOptions,
};
use alluvium_node::{LogConfig, LogConfigBuilder};
use alluvium_record_format::{Entries, Entry, LeaderEpoch, Offset, Position};
use alluvium_recovery::ProducerStateConfig;
use alluvium_segment::{DirLock, FilePool, Io, IoCall, IoHook, IoVerdict, SegmentSlice};
use tempfile::TempDir;

use crate::batches::{NOW, batch, l3};

type Rule = Box<dyn FnMut(&IoCall<'_>) -> IoVerdict + Send>;
type Watch = Arc<dyn Fn(&IoCall<'_>) + Send + Sync>;

/// Observes system calls and injects failures.
#[derive(Default)]
pub(crate) struct Faults {
    rule: Mutex<Option<Rule>>,
    /// Runs before the rule and without its lock, so it may wait for other threads' calls.
    watch: Mutex<Option<Watch>>,
    /// The recorded calls: `sync NAME`, `sync-dir` and `rename NAME`.
    pub(crate) calls: Mutex<Vec<String>>,
}

impl Faults {
    /// Sets the rule that decides the result of each call.
    pub(crate) fn set(&self, rule: impl FnMut(&IoCall<'_>) -> IoVerdict + Send + 'static) {
        *self.rule.lock().unwrap() = Some(Box::new(rule));
    }

    /// Sets an observer for every call. It may block or do I/O.
    pub(crate) fn watch(&self, watch: impl Fn(&IoCall<'_>) + Send + Sync + 'static) {
        *self.watch.lock().unwrap() = Some(Arc::new(watch));
    }

    /// Fails the next call that matches `picked`.
    pub(crate) fn fail_once(
        &self,
        kind: ErrorKind,
        picked: impl Fn(&IoCall<'_>) -> bool + Send + 'static,
    ) {
        let mut left = 1;
        self.set(move |call| {
            if left > 0 && picked(call) {
                left -= 1;
                return IoVerdict::Fail(io::Error::from(kind));
            }
            IoVerdict::Proceed
        });
    }

    /// Fails every call that matches `picked`.
    pub(crate) fn fail_all(
        &self,
        kind: ErrorKind,
        picked: impl Fn(&IoCall<'_>) -> bool + Send + 'static,
    ) {
        self.set(move |call| {
            if picked(call) {
                return IoVerdict::Fail(io::Error::from(kind));
            }
            IoVerdict::Proceed
        });
    }

    /// Returns and clears the recorded calls.
    pub(crate) fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.calls.lock().unwrap())
    }

    /// Removes the rule and the observer.
    pub(crate) fn clear(&self) {
        *self.watch.lock().unwrap() = None;
        *self.rule.lock().unwrap() = None;
    }
}

impl IoHook for Faults {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let note = match call {
            IoCall::Sync { path, .. } => Some(format!("sync {}", name(path))),
            IoCall::SyncDir { .. } => Some("sync-dir".to_owned()),
            IoCall::Rename { to, .. } => Some(format!("rename {}", name(to))),
            _ => None,
        };
        self.calls.lock().unwrap().extend(note);
        let watch = self.watch.lock().unwrap().clone();
        if let Some(watch) = watch {
            watch(call);
        }
        self.rule.lock().unwrap().as_mut().map_or(IoVerdict::Proceed, |rule| rule(call))
    }
}

/// Returns the index of the first recorded call that equals `wanted`.
pub(crate) fn position(calls: &[String], wanted: &str) -> usize {
    calls.iter().position(|call| call == wanted).unwrap_or_else(|| panic!("{wanted}: {calls:?}"))
}

/// Returns `true` if the call writes, syncs or resizes a file with this extension.
pub(crate) fn is_about(call: &IoCall<'_>, extension: &str) -> bool {
    let (IoCall::Write { path, .. } | IoCall::Sync { path, .. } | IoCall::SetLen { path, .. }) =
        call
    else {
        return false;
    };
    path.extension().is_some_and(|found| found == extension)
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// A log directory with one partition, `orders-0`.
pub(crate) struct Disk {
    root: TempDir,
    lock: DirLock,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) tasks: Arc<TaskQueue>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) config: LogConfig,
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self::with(|config| config)
    }

    /// Creates a fixture and opens its empty log.
    pub(crate) fn with_log() -> (Self, Log) {
        let disk = Self::new();
        let log = disk.open_clean();
        (disk, log)
    }

    /// Creates a fixture whose open log has the batches of [`l3`] in one segment.
    pub(crate) fn with_three_batches() -> (Self, Log) {
        let (disk, log) = Self::with_log();
        follow(&log, &l3().concat());
        (disk, log)
    }

    /// Creates a fixture whose log has small, dense indexes and the settings applied by `set`.
    pub(crate) fn with(set: impl FnOnce(LogConfigBuilder) -> LogConfigBuilder) -> Self {
        Self::on(tempfile::tempdir().unwrap(), set)
    }

    /// Like [`with`](Self::with), in the log directory `root`.
    pub(crate) fn on(
        root: TempDir,
        set: impl FnOnce(LogConfigBuilder) -> LogConfigBuilder,
    ) -> Self {
        let lock = DirLock::acquire(root.path()).unwrap();
        let clock = Arc::new(ManualClock::new(NOW));
        let tasks = Arc::new(TaskQueue::new(Arc::<ManualClock>::clone(&clock)));
        let plain = LogConfig::builder()
            .segment_index_bytes(1024)
            .index_interval_bytes(1)
            .retention_ms(None)
            .file_delete_delay_ms(1000);
        let config = set(plain).build().unwrap();
        Self { root, lock, clock, tasks, faults: Arc::default(), config }
    }

    /// The partition's directory.
    pub(crate) fn dir(&self) -> PathBuf {
        self.root.path().join("orders-0")
    }

    /// Returns the options for opening the log as a replica, as Kafka does.
    pub(crate) fn options(&self) -> LogOptions {
        self.undeclared().copies(Copies::Replicated)
    }

    /// Returns options that say nothing about replicas or durability.
    pub(crate) fn undeclared(&self) -> LogOptions {
        let io = Io::with_hook(Arc::<Faults>::clone(&self.faults));
        Log::options()
            .config(self.config.clone())
            .clock(Arc::<ManualClock>::clone(&self.clock))
            .background(Arc::<TaskQueue>::clone(&self.tasks))
            .lock(self.lock.clone())
            .pool(FilePool::with_io(64, io))
            .producers(ProducerStateConfig::new().transaction_verification(false))
    }

    /// Opens the log as after a controlled shutdown.
    pub(crate) fn open_clean(&self) -> Log {
        self.options()
            .state(LogState { clean: true, ..LogState::default() })
            .open(self.dir())
            .unwrap()
    }

    /// Opens the log as after a crash.
    pub(crate) fn open_unclean(&self) -> Log {
        self.options().open(self.dir()).unwrap()
    }

    /// Writes files directly into the partition directory.
    pub(crate) fn put(&self, files: &[(&str, &[u8])]) {
        fs::create_dir_all(self.dir()).unwrap();
        for (name, bytes) in files {
            fs::write(self.dir().join(name), bytes).unwrap();
        }
    }

    /// The bytes of a file of the partition.
    pub(crate) fn file(&self, name: &str) -> Vec<u8> {
        fs::read(self.dir().join(name)).unwrap()
    }

    /// The names of the partition's files, in order.
    pub(crate) fn names(&self) -> Vec<String> {
        testkit::names(self.dir())
    }

    /// Closes the log and opens it again.
    pub(crate) fn reopen(&self, log: Log) -> Log {
        self.reopen_with(log, &[])
    }

    /// Like [`reopen`](Self::reopen), writing `files` while the log is closed.
    pub(crate) fn reopen_with(&self, log: Log, files: &[(&str, &[u8])]) -> Log {
        let closed: Closed = log.close().unwrap();
        drop(log);
        self.put(files);
        self.options().state(closed.into()).open(self.dir()).unwrap()
    }
}

/// Appends as the leader of epoch 0.
pub(crate) fn append(log: &Log, batch: &[u8]) -> Appended {
    try_append(log, batch).unwrap()
}

/// Like [`append`], but returns the error.
pub(crate) fn try_append(log: &Log, batch: &[u8]) -> Result<Appended, AppendError> {
    log.append_as_leader(&mut batch.to_vec(), LeaderRequest::new(LeaderEpoch::new(0)))
}

/// Appends `count` batches of one record each.
pub(crate) fn append_records(log: &Log, count: i64) {
    for _ in 0..count {
        append(log, &batch(&[(None, NOW.get())]));
    }
}

/// Appends `count` sealed segments of one record each.
pub(crate) fn append_segments(log: &Log, count: i64) {
    for _ in 0..count {
        append_records(log, 1);
        log.roll().unwrap();
    }
}

/// Appends a transaction marker as the coordinator.
pub(crate) fn append_marker(log: &Log, batch: &[u8]) -> Result<Appended, AppendError> {
    let request = LeaderRequest::new(LeaderEpoch::new(0)).coordinator(1);
    log.append_as_leader(&mut batch.to_vec(), request)
}

/// Appends as a follower of the leader of epoch 9.
pub(crate) fn follow(log: &Log, batch: &[u8]) -> Appended {
    try_follow(log, batch).unwrap()
}

/// Like [`follow`], but returns the error.
pub(crate) fn try_follow(log: &Log, batch: &[u8]) -> Result<Appended, AppendError> {
    log.append_as_follower(batch, LeaderEpoch::new(9))
}

/// Appends each batch of [`l3`] as a follower and rolls after it.
pub(crate) fn follow_three_segments(log: &Log) {
    for batch in l3() {
        follow(log, &batch);
        log.roll().unwrap();
    }
}

/// Returns the base and last offsets of the complete batches in one read.
pub(crate) fn read(log: &Log, start: i64) -> Result<Vec<(i64, i64)>, LogError> {
    read_as(log, start, Isolation::LogEnd)
}

/// Like [`read`], with the given isolation level.
pub(crate) fn read_as(
    log: &Log,
    start: i64,
    isolation: impl Into<alluvium_log::read::LossCheck<Isolation>>,
) -> Result<Vec<(i64, i64)>, LogError> {
    let fetched = log.read(Offset::new(start), 1 << 20, isolation, true)?;
    let mut bytes = Vec::new();
    if let Some(slice) = &fetched.slice {
        slice.read_to(&mut bytes).unwrap();
    }
    let offsets = |entry: Entry<'_>| match entry {
        Entry::Batch(batch) => {
            (batch.header().base_offset().get(), batch.header().last_offset().get())
        }
        _ => panic!("a message of an old format"),
    };
    let entries = Entries::new(&bytes, Position::new(0));
    Ok(entries.map_while(Result::ok).map(offsets).collect())
}

/// The base offsets of the segments.
pub(crate) fn bases(log: &Log) -> Vec<i64> {
    log.segments().into_iter().map(|(base, _)| base.get()).collect()
}

/// Reads a slice into memory.
pub(crate) fn bytes_of(slice: &SegmentSlice) -> Vec<u8> {
    let mut bytes = Vec::new();
    slice.read_to(&mut bytes).unwrap();
    bytes
}
