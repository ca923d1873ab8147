//! Two log directories in which one dimension is large.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{
    BrokerConfig, Copies, LeaderRequest, Log, LogManager, NewLog, TopicPartition,
};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, LeaderEpoch, Offset, ProducerEpoch, ProducerId,
    Sequence, SimpleRecord, Timestamp, TxnOutcome,
};

pub(super) const NOW: Timestamp = Timestamp::new(1_760_000_000_000);
/// The batches of a measured log, at every size. Only what they hold differs.
pub(super) const BATCHES: i64 = 1500;
/// The last of those, which are in the active segment and hold nothing special.
const PLAIN_BATCHES: i64 = 100;
/// Above every leader epoch of a fixture.
pub(super) const EPOCH: LeaderEpoch = LeaderEpoch::new(1000);
/// The topics that start as copies of the measured log, for the operations that use one up.
const COPIES: [&str; 4] = ["dirty", "spare", "moved", "ended"];
const CONFIG: [(&str, &str); 2] = [("retention.ms", "-1"), ("index.interval.bytes", "200")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dimension {
    Logs,
    Segments,
    Producers,
    Aborts,
    Epochs,
}

impl Dimension {
    pub(super) const ALL: [Self; 5] =
        [Self::Logs, Self::Segments, Self::Producers, Self::Aborts, Self::Epochs];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Logs => "logs",
            Self::Segments => "segments",
            Self::Producers => "producers",
            Self::Aborts => "aborts",
            Self::Epochs => "epochs",
        }
    }

    /// Returns the large or the usual size. Up to 16 logs, a manager rewrites its checkpoints.
    fn size(self, grown: Option<Self>) -> i64 {
        let (usual, large) = match self {
            Self::Logs => (20, 300),
            Self::Segments => (4, 140),
            Self::Producers => (4, 600),
            Self::Aborts => (4, 300),
            Self::Epochs => (4, 350),
        };
        if grown == Some(self) { large } else { usual }
    }
}

/// A manager whose clock and background tasks the caller drives.
pub(super) struct Fixture {
    pub(super) manager: LogManager,
    pub(super) clock: Arc<ManualClock>,
    pub(super) tasks: Arc<TaskQueue>,
    pub(super) root: PathBuf,
}

impl Fixture {
    pub(super) fn open(root: &Path) -> Self {
        let clock = Arc::new(ManualClock::new(NOW));
        let tasks = Arc::new(TaskQueue::new(clock.clone()));
        let options =
            LogManager::options(Self::config(root)).copies(Copies::Replicated).clock(clock.clone());
        let (manager, _) = options.background(tasks.clone()).start().unwrap();
        Self { manager, clock, tasks, root: root.into() }
    }

    pub(super) fn config(root: &Path) -> BrokerConfig {
        let config = BrokerConfig::builder().log_dirs(vec![root.join("a"), root.join("b")]);
        config.transaction_verification(false).build().unwrap()
    }

    pub(super) fn new_log(&self) -> NewLog {
        NewLog::new().dir(self.root.join("a"))
    }

    pub(super) fn log(&self, topic: &str, partition: i32) -> Log {
        self.manager.log(&TopicPartition::new(topic, partition)).unwrap()
    }

    /// Writes the log `measured-0`, its copies and the other logs, and shuts down.
    pub(super) fn build(root: &Path, grown: Option<Dimension>) {
        let this = Self::open(root);
        let create = |topic: &str, policy| {
            let config = CONFIG.into_iter().chain([("cleanup.policy", policy)]);
            this.manager.create_topic(topic, 1, config, &this.new_log()).unwrap().remove(0)
        };
        fill(&create("measured", "delete"), grown);
        // Each has an entry in every checkpoint, and the cleaner inspects it.
        for number in 0..Dimension::Logs.size(grown) {
            let (topic, one) = (format!("other{number}"), Offset::new(1));
            let log = create(&topic, "compact,delete");
            append(&log, &mut batch(settings()));
            log.delete_records(Some(one)).unwrap();
            this.manager
                .cleaning()
                .set_cleaner_checkpoint(&TopicPartition::new(topic, 0), one)
                .unwrap();
        }
        this.tasks.run_due();
        this.manager.stop(None).unwrap();
        drop(this);
        let copies = COPIES.iter().flat_map(|it| (0..3).map(move |n| format!("a/{it}-{n}")));
        for copy in copies.chain(["standalone/alone-0".to_owned()]) {
            fs::create_dir_all(root.join(&copy)).unwrap();
            testkit::copy_dir(&root.join("a/measured-0"), &root.join(copy), |_| true);
        }
    }
}

fn fill(log: &Log, grown: Option<Dimension>) {
    let [segments, producers, aborts, epochs] =
        [Dimension::Segments, Dimension::Producers, Dimension::Aborts, Dimension::Epochs]
            .map(|it| it.size(grown));
    let sealed = BATCHES - PLAIN_BATCHES;
    let producer = |id, sequence: Option<i64>| {
        let sequence = sequence.map(|it| Sequence::new(it.try_into().unwrap()));
        settings().producer(ProducerId::new(id), ProducerEpoch::new(0), sequence)
    };
    for offset in 0..BATCHES {
        let epoch =
            LeaderEpoch::new((offset.min(sealed - 1) * epochs / sealed).try_into().unwrap());
        let mut request = LeaderRequest::new(epoch);
        // The transactions come last, so that a read of any earlier offset has them ahead.
        let mut bytes = match offset - (sealed - 2 * aborts) {
            _ if offset < producers => batch(producer(1 + offset, Some(0))),
            step if step < 0 || offset >= sealed => batch(settings()),
            step if step % 2 == 0 => batch(producer(0, Some(step / 2)).transactional(true)),
            _ => {
                request = request.coordinator(1);
                abort_marker(producer(0, None))
            }
        };
        log.append_as_leader(&mut bytes, request).unwrap();
        log.advance_high_watermark().unwrap();
        if offset < sealed && (offset + 1) % (sealed / segments) == 0 {
            log.roll().unwrap();
        }
    }
}

pub(super) fn settings() -> BatchSettings {
    BatchSettings::new(Offset::new(0))
}

pub(super) fn batch(settings: BatchSettings) -> Vec<u8> {
    let mut builder = BatchBuilder::new(settings);
    builder.append(&SimpleRecord::new().timestamp(NOW).key(b"key").value(b"value")).unwrap();
    builder.finish().unwrap().to_vec()
}

pub(super) fn abort_marker(producer: BatchSettings) -> Vec<u8> {
    let mut builder = BatchBuilder::new(producer.transactional(true).control(true));
    builder.append_control(Some(NOW), &EndTxnMarker::new(TxnOutcome::Abort, 1).into()).unwrap();
    builder.finish().unwrap().to_vec()
}

/// Appends a batch as the leader, and commits it.
pub(super) fn append(log: &Log, bytes: &mut [u8]) {
    log.append_as_leader(bytes, LeaderRequest::new(EPOCH)).unwrap();
    log.advance_high_watermark().unwrap();
}
