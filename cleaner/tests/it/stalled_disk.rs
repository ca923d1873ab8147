//! A stalled log directory delays no operation on another one.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::tasks::Scheduler;
use alluvium_log_manager::{
    BrokerConfig, LeaderRequest, Log, LogManager, NewLog, OffsetQuery, TopicPartition,
};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, Uuid};
use alluvium_segment::{FilePool, Io, IoCall, IoHook, IoVerdict};
use parking_lot::{Condvar, Mutex};
use testkit::{block_on, within};

use crate::broker::{append, append_and_roll, consume};
use crate::support::batch;

const KINDS: [&str; 8] = ["Open", "Read", "Write", "SetLen", "Sync", "SyncDir", "Rename", "Remove"];

type Operation = fn(&Dir, &str);

/// Each operation gets the topic of its own name, which has three records.
const OPERATIONS: [(&str, Operation); 14] = [
    ("append", |dir, topic| {
        for value in ["3", "4"] {
            let bytes = batch(0, &[("k", Some(value))]);
            let request = LeaderRequest::new(LeaderEpoch::new(0));
            block_on(dir.log(topic).append_as_leader_async(bytes, request)).unwrap();
            dir.log(topic).advance_high_watermark().unwrap();
        }
    }),
    ("commit", |dir, topic| {
        assert_eq!(block_on(dir.log(topic).commit_through_async(Offset::new(2))).unwrap().get(), 3);
    }),
    ("read", |dir, topic| assert_eq!(values(&dir.log(topic)), "012")),
    ("lookup", |dir, topic| {
        dir.log(topic).offset_for(OffsetQuery::AtOrAfter(Timestamp::new(1))).unwrap().unwrap();
    }),
    ("roll", |dir, topic| {
        dir.log(topic).roll().unwrap();
        within::<120>(|| dir.log(topic).recovery_point().get() == 3);
    }),
    ("flush", |dir, topic| {
        dir.alter(topic, "flush.ms", "1");
        within::<120>(|| dir.log(topic).durable_offset().get() == 3);
    }),
    ("retention", |dir, topic| {
        dir.alter(topic, "retention.bytes", "0");
        within::<120>(|| !dir.has_file(&format!("{topic}-0"), "00000000000000000000.log"));
    }),
    ("checkpoint", |dir, topic| {
        append(&dir.log(topic), &[("k", Some("3"))]);
        let read = || fs::read_to_string(dir.path.join("replication-offset-checkpoint"));
        within::<120>(|| read().is_ok_and(|it| it.contains(&format!("{topic} 0 4"))));
    }),
    ("compaction", |dir, topic| {
        dir.alter(topic, "cleanup.policy", "compact");
        within::<120>(|| values(&dir.log(topic)) == "12");
    }),
    // This topic has a partition in each directory.
    ("create", |dir, _| {
        let partition = TopicPartition::new("shared", dir.number);
        dir.manager.get_or_create(&partition, &dir.new_log()).unwrap();
        dir.manager.delete(&partition).unwrap();
    }),
    // A change of this topic must write to both directories, unlike a change of one partition.
    ("alter", |dir, _| {
        if dir.number == 0 {
            return dir.alter("wide", "retention.ms", "9000000000000");
        }
        let partition = TopicPartition::new("wide", 1);
        dir.manager.delete(&partition).unwrap();
        let log = dir.manager.get_or_create(&partition, &dir.new_log()).unwrap();
        within::<120>(|| log.config().retention_ms().is_some());
    }),
    ("topic", |dir, topic| {
        let topic = format!("{topic}.new");
        dir.manager.create_topic(&topic, 2, [("retention.ms", "-1")], &dir.new_log()).unwrap();
        dir.manager.delete_topic(&topic).unwrap();
    }),
    ("truncate", |dir, topic| {
        assert!(dir.manager.truncate_to(&TopicPartition::new(topic, 0), Offset::new(2)).unwrap());
    }),
    ("delete", |dir, topic| {
        dir.manager.delete(&TopicPartition::new(topic, 0)).unwrap();
        within::<120>(|| !dir.has_file("", topic));
    }),
];

/// The managers of a process share the disks' threads, so the test runs in a child process.
#[test]
fn no_kind_of_stalled_io_delays_another_directory() {
    if !testkit::child::delegate("stalled_disk::no_kind_of_stalled_io_delays_another_directory") {
        for kind in KINDS {
            stall_one_directory(kind, None);
        }
        stall_one_directory("Sync", Some(Scheduler::start(2).unwrap()));
    }
}

fn stall_one_directory(kind: &'static str, scheduler: Option<Scheduler>) {
    let root = tempfile::tempdir().unwrap();
    let (root, stall) = (root.path().canonicalize().unwrap(), Arc::new(Stall::default()));
    let [bad, good] = start(&root, &stall, scheduler);
    bad.fill();
    good.fill();
    let cleaner = LogCleaner::for_manager(&bad.manager);
    stall.state.lock().blocks = Some((kind, bad.path.clone()));
    let release = Release(&stall);
    bad.manager.tick_in_background(20);
    cleaner.start_threads().unwrap();
    let stalled = bad.run_all(&mpsc::channel().0);
    within::<60>(|| stall.state.lock().blocked > 0);
    // Lets the other operations reach the stall too.
    thread::sleep(Duration::from_millis(100));

    let (done, finished) = mpsc::channel();
    let mut healthy = good.run_all(&done);
    healthy.push(bad.spawn(("append", |dir, topic| dir.find(topic)), &done));
    let mut waiting: BTreeSet<_> = OPERATIONS.iter().map(|it| good.topic(it.0)).collect();
    waiting.insert(bad.topic("append"));
    while !waiting.is_empty() {
        let topic = finished.recv_timeout(Duration::from_secs(60));
        waiting.remove(&topic.unwrap_or_else(|_| panic!("a stalled {kind} delays {waiting:?}")));
    }

    drop(release);
    stalled.into_iter().chain(healthy).for_each(|it| it.join().unwrap());
    drop(cleaner);
    assert!(bad.manager.stop(None).unwrap().dirs.iter().all(|it| it.is_clean));
    for dir in start(&root, &stall, None) {
        let found = ["append", "commit", "roll", "flush", "checkpoint", "compaction", "truncate"]
            .map(|name| values(&dir.log(&dir.topic(name))));
        assert_eq!(found, ["01234", "012", "012", "012", "0123", "12", "01"], "{kind}");
        let wide = dir.manager.log(&TopicPartition::new("wide", dir.number)).unwrap();
        assert_eq!(wide.config().retention_ms(), Some(9_000_000_000_000));
    }
}

fn start(root: &Path, stall: &Arc<Stall>, scheduler: Option<Scheduler>) -> [Dir; 2] {
    let (config, _) = BrokerConfig::from_properties([
        ("log.dirs", &*format!("{0}/d0,{0}/d1", root.display())),
        ("log.retention.ms", "-1"),
        ("log.initial.task.delay.ms", "0"),
        ("log.segment.delete.delay.ms", "0"),
        ("log.retention.check.interval.ms", "20"),
        ("log.flush.scheduler.interval.ms", "20"),
        ("replica.high.watermark.checkpoint.interval.ms", "20"),
        ("log.cleaner.backoff.ms", "20"),
    ])
    .unwrap();
    let pool = FilePool::with_io(512, Io::with_hook(Arc::<Stall>::clone(stall)));
    let mut options = LogManager::options(config).pool(pool);
    if let Some(scheduler) = scheduler {
        options = options.background(Arc::new(scheduler));
    }
    let (manager, _) = options.start().unwrap();
    let path = |number| root.join(format!("d{number}"));
    [0, 1].map(|number| Dir { manager: manager.clone(), path: path(number), number })
}

fn values(log: &Log) -> String {
    let records = consume(log, &mut Offset::new(0));
    records.into_iter().flat_map(|it| it.value.unwrap()).map(char::from).collect()
}

#[derive(Clone)]
struct Dir {
    manager: LogManager,
    path: PathBuf,
    number: i32,
}

impl Dir {
    /// Creates the topic of each operation, and three that are due for compaction.
    fn fill(&self) {
        self.manager
            .get_or_create(&TopicPartition::new("wide", self.number), &self.new_log())
            .unwrap();
        let dirty = ["dirty1", "dirty2", "dirty3"];
        for name in OPERATIONS.iter().map(|it| it.0).chain(dirty) {
            let policy = dirty.contains(&name).then_some(("cleanup.policy", "compact"));
            let logs = self.manager.create_topic(&self.topic(name), 1, policy, &self.new_log());
            let log = logs.unwrap().remove(0);
            append_and_roll(&log, &[("k", Some("0")), ("k", Some("1"))]);
            append(&log, &[("k", Some("2"))]);
        }
    }

    fn run_all(&self, done: &mpsc::Sender<String>) -> Vec<JoinHandle<()>> {
        OPERATIONS.map(|it| self.spawn(it, done)).into()
    }

    fn spawn(&self, (name, run): (&str, Operation), done: &mpsc::Sender<String>) -> JoinHandle<()> {
        let (dir, topic, done) = (self.clone(), self.topic(name), done.clone());
        thread::spawn(move || {
            run(&dir, &topic);
            drop(done.send(topic));
        })
    }

    /// Finds an open log in every way.
    fn find(&self, topic: &str) {
        let partition = TopicPartition::new(topic, 0);
        assert!(self.manager.get_or_create(&partition, &self.new_log()).unwrap().size_bytes() > 0);
        assert_eq!(self.manager.topic(topic).unwrap().len(), 1);
        assert_eq!(self.manager.topics()[topic], [0]);
        assert_eq!(self.manager.cleaning().cleaner_checkpoint(&partition).unwrap(), None);
    }

    fn topic(&self, name: &str) -> String {
        format!("{name}.{}", self.number)
    }

    fn new_log(&self) -> NewLog {
        NewLog::new().dir(&self.path).topic_id(Uuid::from_bytes([7; 16]))
    }

    fn log(&self, topic: &str) -> Log {
        self.manager.log(&TopicPartition::new(topic, 0)).unwrap()
    }

    fn alter(&self, topic: &str, key: &str, value: &str) {
        self.manager.alter_topic_config(topic, [(key, Some(value))]).unwrap();
    }

    fn has_file(&self, dir: &str, prefix: &str) -> bool {
        testkit::names(self.path.join(dir)).iter().any(|it| it.starts_with(prefix))
    }
}

/// Blocks one kind of I/O in one directory.
#[derive(Default)]
struct Stall {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
struct State {
    blocks: Option<(&'static str, PathBuf)>,
    blocked: usize,
}

impl IoHook for Stall {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        let (kind, path) = match call {
            IoCall::Open { path, .. } => ("Open", path),
            IoCall::Read { path, .. } => ("Read", path),
            IoCall::Write { path, .. } => ("Write", path),
            IoCall::SetLen { path, .. } => ("SetLen", path),
            IoCall::Sync { path, .. } => ("Sync", path),
            IoCall::SyncDir { path, .. } => ("SyncDir", path),
            IoCall::Rename { from, .. } => ("Rename", from),
            IoCall::Remove { path, .. } => ("Remove", path),
            _ => panic!("add {call:?} to `KINDS`"),
        };
        let mut state = self.state.lock();
        if state.blocks.as_ref().is_some_and(|it| it.0 == kind && path.starts_with(&it.1)) {
            state.blocked += 1;
            self.released.wait_while(&mut state, |it| it.blocks.is_some());
        }
        IoVerdict::Proceed
    }
}

/// Ends the stall when it is dropped, so that a failed test does not hang.
struct Release<'a>(&'a Stall);

impl Drop for Release<'_> {
    fn drop(&mut self) {
        self.0.state.lock().blocks = None;
        self.0.released.notify_all();
    }
}
