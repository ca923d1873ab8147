//! A model of three Kafka brokers, which writes their log directories.

use std::collections::BTreeMap;
use std::fs;

use alluvium_log_manager::{Clock, SystemClock};
use alluvium_metadata::Message;
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp, Uuid,
};

use crate::fixture::{Host, KRAFT};
use crate::install::topic;

pub(super) const NODES: [i32; 3] = [1, 2, 3];
const SEGMENT_RECORDS: usize = 4;
const RETENTION_BYTES: usize = 600;
/// The records below this offset are from 1970.
const FIRST_RECENT: i64 = 10;

/// Each topic with its config. The first has three replicas, and the others one.
pub(super) const TOPICS: [(&str, &str, &str); 5] = [
    ("all", "retention.ms", "-1"),
    ("plain", "retention.ms", "-1"),
    ("sized", "retention.bytes", "600"),
    ("table", "cleanup.policy", "compact"),
    ("timed", "retention.ms", "86400000"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: i64,
    key: usize,
    is_tombstone: bool,
    pub(super) batch: Vec<u8>,
}

/// The records of each topic.
pub(super) type Contents = BTreeMap<String, Vec<Record>>;

#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) name: &'static str,
    /// The leader comes first.
    pub(super) replicas: Vec<i32>,
    segments: BTreeMap<i64, Vec<Record>>,
    epochs: Vec<(i32, i64)>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// Only the leader has the records from here on.
    committed: i64,
}

impl Log {
    pub(super) fn new(name: &'static str, replicas: Vec<i32>) -> Self {
        let segments = [(0, Vec::new())].into();
        Self { name, replicas, segments, epochs: vec![(0, 0)], ..Self::default() }
    }

    fn epoch(&self) -> i32 {
        self.epochs.last().unwrap().0
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.segments.values().flatten().filter(|it| it.offset >= self.start).cloned().collect()
    }

    pub(super) fn append(&mut self, key: usize, is_tombstone: bool) {
        let offset = self.end;
        let is_old = self.name == "timed" && offset < FIRST_RECENT;
        let (time, text) =
            (if is_old { Timestamp::new(1) } else { SystemClock.now() }, key.to_string());
        let record = SimpleRecord::new().timestamp(time).key(text.as_bytes());
        let settings = BatchSettings::new(Offset::new(offset));
        let mut batch = BatchBuilder::new(settings.leader_epoch(LeaderEpoch::new(self.epoch())));
        batch.append(&if is_tombstone { record } else { record.value(b"value") }).unwrap();
        if self.segments.values().last().unwrap().len() == SEGMENT_RECORDS {
            self.segments.insert(offset, Vec::new());
        }
        let record = Record { offset, key, is_tombstone, batch: batch.finish().unwrap().to_vec() };
        self.segments.values_mut().last().unwrap().push(record);
        self.end += 1;
        self.committed = if self.replicas.len() > 1 { offset } else { self.end };
    }

    /// `DeleteRecords`, which also trims the leader epochs.
    pub(super) fn purge(&mut self, start: i64) {
        self.start = start.min(self.committed).max(self.start);
        while self.segments.keys().nth(1).is_some_and(|next| *next <= self.start) {
            self.segments.pop_first();
        }
        self.epochs.drain(..self.epochs.partition_point(|it| it.1 <= self.start) - 1);
        self.epochs[0].1 = self.start;
    }

    /// Applies the cleanup policy. The leader epochs stay, as they do if the broker then crashes.
    pub(super) fn clean(&mut self) {
        while let Some(&next) = self.segments.keys().nth(1) {
            let rest: usize =
                self.segments.values().skip(1).flatten().map(|it| it.batch.len()).sum();
            match self.name {
                "sized" if rest >= RETENTION_BYTES => self.drop_segment(0),
                "timed" if next <= FIRST_RECENT => self.drop_segment(0),
                _ => break,
            }
        }
        if self.name == "table" {
            let sealed = self.segments.len() - 1;
            let records = self.segments.values().take(sealed).flatten();
            let latest: BTreeMap<_, _> = records.map(|it| (it.key, it.offset)).collect();
            for records in self.segments.values_mut().take(sealed) {
                records.retain(|it| latest[&it.key] == it.offset);
            }
        }
    }

    /// Returns whether the cleanup policy would keep `record`, which is one of the `lost` ones.
    pub(super) fn needs(&self, record: &Record, lost: &[Record]) -> bool {
        let is_later = |it: &Record| it.key == record.key && it.offset > record.offset;
        self.name != "table"
            || !(record.is_tombstone || self.records().iter().chain(lost).any(is_later))
    }

    /// Deletes a sealed segment, if there is one at `index`.
    pub(super) fn drop_segment(&mut self, index: usize) {
        if index + 1 < self.segments.len() {
            self.segments.remove(&self.segments.keys().nth(index).copied().unwrap());
            self.start = self.start.max(*self.segments.keys().next().unwrap());
        }
    }

    fn truncate(&mut self, end: i64) {
        self.segments.retain(|base, _| *base <= end);
        self.segments.values_mut().for_each(|it| it.retain(|it| it.offset < end));
        (self.end, self.committed) = (end, end);
    }

    /// Begins a leader epoch on the next replica, whose log ends at or below `end`.
    pub(super) fn elect(&mut self, end: i64) {
        let epoch = self.epoch() + 1;
        self.truncate(end.min(self.committed));
        self.replicas.rotate_left(1);
        self.epochs.retain(|it| it.1 < self.end);
        self.epochs.push((epoch, self.end));
    }

    /// Returns the replica on `node`.
    pub(super) fn on(&self, node: i32) -> Option<Self> {
        let mut replica = self.replicas.contains(&node).then(|| self.clone())?;
        if node != self.replicas[0] {
            replica.truncate(self.committed);
            replica.epochs.retain(|it| it.1 < self.committed || it.1 == self.start);
        }
        Some(replica)
    }

    fn write(&self, host: &Host, dir: &str, id: Uuid) {
        host.write(&format!("{dir}/partition.metadata"), format!("version: 0\ntopic_id: {id}"));
        let epochs = self.epochs.iter().map(|it| format!("{} {}", it.0, it.1));
        host.write(&format!("{dir}/leader-epoch-checkpoint"), checkpoint(epochs));
        for name in testkit::names(host.path(dir)) {
            let base = name.strip_suffix(".log").map(|it| it.parse().unwrap());
            if base.is_some_and(|it| !self.segments.contains_key(&it)) {
                host.remove(&format!("{dir}/{name}"));
            }
        }
        for (base, records) in &self.segments {
            let bytes: Vec<_> = records.iter().flat_map(|it| it.batch.clone()).collect();
            let name = format!("{dir}/{base:020}.log");
            if fs::read(host.path(&name)).ok().as_ref() != Some(&bytes) {
                host.write(&name, bytes);
            }
        }
    }
}

fn checkpoint(lines: impl Iterator<Item = String>) -> String {
    let lines: Vec<_> = lines.map(|it| it + "\n").collect();
    format!("0\n{}\n{}", lines.len(), lines.concat())
}

/// Updates the log directory of `node`, and returns its records.
pub(super) fn write(host: &Host, logs: &[Log], node: i32) -> Contents {
    let (mut metadata, mut own) = (Vec::new(), Vec::new());
    for ((log, (name, key, value)), id) in logs.iter().zip(TOPICS).zip(1..) {
        let (id, dir) = (Uuid::from_bytes([id; 16]), format!("d{node}/{name}-0"));
        metadata.extend(topic(name, id, &log.replicas, log.epoch()));
        metadata.push(Message::topic_config(name, key, Some(value)));
        if let Some(replica) = log.on(node) {
            replica.write(host, &dir, id);
            own.push(replica);
        } else if host.path(&dir).exists() {
            host.remove(&dir);
        }
    }
    host.node(&format!("d{node}"), &metadata);
    host.write(&format!("d{node}/meta.properties"), KRAFT.replace("id=1", &format!("id={node}")));
    let marks = own.iter().map(|it| format!("{} 0 {}", it.name, it.committed));
    host.write(&format!("d{node}/replication-offset-checkpoint"), checkpoint(marks));
    let inside = own.iter().filter(|it| it.segments.keys().next() < Some(&it.start));
    let starts = inside.map(|it| format!("{} 0 {}", it.name, it.start));
    host.write(&format!("d{node}/log-start-offset-checkpoint"), checkpoint(starts));
    own.iter().map(|it| (it.name.into(), it.records())).collect()
}
