//! A model of three Kafka brokers, which writes their log directories.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_metadata::Message;
use alluvium_record_format::{
    BatchSettings, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, Uuid,
};

use super::record::{self, Kind, Record};
use crate::fixture::{Host, KRAFT};
use crate::install::topic;

pub(super) const NODES: [i32; 3] = [1, 2, 3];
const SEGMENT_RECORDS: usize = 4;
const RETENTION_BYTES: usize = 600;
/// The records below this offset are from 1970.
const FIRST_RECENT: i64 = 10;

/// Each topic with its config. `all` and `view` have three replicas, and the others one.
pub(super) const TOPICS: [(&str, &str, &str); 7] = [
    ("all", "retention.ms", "-1"),
    ("plain", "retention.ms", "-1"),
    ("sized", "retention.bytes", "600"),
    ("table", "cleanup.policy", "compact"),
    ("timed", "retention.ms", "86400000"),
    ("view", "cleanup.policy", "compact"),
    ("wallet", "cleanup.policy", "compact"),
];
/// The topics with transactions and expiring tombstones. A run copies them last.
pub(super) const CHANGELOGS: [usize; 2] = [5, 6];

/// The records of each topic.
pub(super) type Contents = BTreeMap<String, Vec<Record>>;

#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) name: &'static str,
    index: u8,
    /// The number of times that the topic was deleted and created again.
    incarnation: u8,
    /// The leader comes first.
    pub(super) replicas: Vec<i32>,
    segments: BTreeMap<i64, Vec<Record>>,
    epochs: Vec<(i32, i64)>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// Only the leader has the records from here on.
    committed: i64,
    /// The cleaner checkpoint.
    cleaned: Option<i64>,
    /// The log without retention and compaction.
    pub(super) history: Vec<Record>,
}

impl Log {
    pub(super) fn new(at: usize) -> Self {
        let (name, index, segments) =
            (TOPICS[at].0, at.try_into().unwrap(), [(0, Vec::new())].into());
        let replicas =
            if matches!(name, "all" | "view") { NODES.to_vec() } else { vec![NODES[at % 3]] };
        Self { name, index, replicas, segments, epochs: vec![(0, 0)], ..Self::default() }
    }

    /// Deletes the topic, and creates it again on `node`.
    pub(super) fn recreate(&mut self, node: i32) {
        let (incarnation, replicas) = (self.incarnation + 1, vec![node]);
        *self = Self { incarnation, replicas, ..Self::new(self.index.into()) };
    }

    /// Returns the partition as a broker creates it, for this topic or for its successor.
    pub(super) fn emptied(&self, is_recreated: bool) -> Self {
        let (incarnation, replicas) =
            (self.incarnation + u8::from(is_recreated), self.replicas.clone());
        let epochs = vec![(self.epoch(), 0)];
        Self { incarnation, replicas, epochs, ..Self::new(self.index.into()) }
    }

    /// Returns a topic ID. Their order does not reveal the current incarnation.
    pub(super) fn id(&self, incarnation: u8) -> Uuid {
        let mut bytes = [self.index + 1; 16];
        bytes[1] = incarnation.wrapping_mul(151).wrapping_add(self.index * 40);
        Uuid::from_bytes(bytes)
    }

    pub(super) fn is_changelog(&self) -> bool {
        CHANGELOGS.contains(&self.index.into())
    }

    fn epoch(&self) -> i32 {
        self.epochs.last().unwrap().0
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.segments.values().flatten().filter(|it| it.offset >= self.start).cloned().collect()
    }

    pub(super) fn append(&mut self, kind: Kind, key: usize, is_tombstone: bool) {
        let offset = self.end;
        let is_old = self.name == "timed" && offset < FIRST_RECENT;
        let (key, value) = if kind.is_marker() {
            (vec![0, 0, 0, u8::from(kind == Kind::Commit)], Some(vec![0; 6]))
        } else {
            let value = format!("{}.{}.{offset}", self.incarnation, self.epoch());
            (key.to_string().into(), (!is_tombstone).then(|| value.into()))
        };
        let mut record = Record { offset, kind, key, value, horizon: None, batch: Vec::new() };
        record.encode(
            self.settings(kind),
            if is_old { Timestamp::new(1) } else { SystemClock.now() },
        );
        if self.segments.values().last().unwrap().len() == SEGMENT_RECORDS {
            self.segments.insert(offset, Vec::new());
        }
        self.history.push(record.clone());
        self.segments.values_mut().last().unwrap().push(record);
        self.end += 1;
        self.committed = if self.replicas.len() > 1 { offset } else { self.end };
    }

    fn settings(&self, kind: Kind) -> BatchSettings {
        let plain =
            BatchSettings::new(Offset::new(self.end)).leader_epoch(LeaderEpoch::new(self.epoch()));
        if kind == Kind::Plain {
            return plain;
        }
        let sent = self.history.iter().filter(|it| it.kind == Kind::Transactional).count();
        let sequence = (!kind.is_marker()).then(|| Sequence::new(sent.try_into().unwrap()));
        let settings =
            plain.producer(ProducerId::new(self.index.into()), ProducerEpoch::new(0), sequence);
        settings.transactional(true)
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
    pub(super) fn clean(&mut self, retention_ms: u32) {
        while let Some(&next) = self.segments.keys().nth(1) {
            let rest: usize =
                self.segments.values().skip(1).flatten().map(|it| it.batch.len()).sum();
            match self.name {
                "sized" if rest >= RETENTION_BYTES => self.drop_segment(0),
                "timed" if next <= FIRST_RECENT => self.drop_segment(0),
                _ => break,
            }
        }
        if self.is_changelog() {
            let end = self.cleanable_end();
            self.expire(end, retention_ms);
            self.compact(end);
            self.cleaned = Some(end);
        } else if self.name == "table" {
            self.compact(self.cleanable_end());
        }
    }

    /// Returns the base offset of the segment with the last stable offset.
    fn cleanable_end(&self) -> i64 {
        let replicated = &self.history[..self.committed.try_into().unwrap()];
        let stable = record::first_unstable(replicated).unwrap_or(self.committed);
        *self.segments.range(..=stable).next_back().unwrap().0
    }

    /// Removes the aborted and superseded records below `end`.
    fn compact(&mut self, end: i64) {
        let all = self.records();
        let cleanable = record::committed(&all).filter(|it| it.offset < end);
        let latest: BTreeMap<_, _> = cleanable.map(|it| (&it.key, it.offset)).collect();
        for (_, records) in self.segments.range_mut(..end) {
            records.retain(|it| it.kind.is_marker() || latest.get(&it.key) == Some(&it.offset));
        }
    }

    /// Sets the delete horizon of tombstones and of markers without records, or removes them.
    fn expire(&mut self, end: i64, retention_ms: u32) {
        let (now, mut has_records) = (SystemClock.now(), false);
        for (_, records) in self.segments.range_mut(..end) {
            for it in records.iter_mut() {
                let expires = it.value.is_none() || (it.kind.is_marker() && !has_records);
                has_records = it.kind == Kind::Transactional;
                if expires && it.horizon.is_none() {
                    it.expire_at(Timestamp::new(now.get() + i64::from(retention_ms)));
                }
            }
            records.retain(|it| it.horizon.is_none_or(|it| now < it));
        }
    }

    /// Returns a follower's log after it has truncated its diverging epochs and fetched the rest.
    pub(super) fn catch_up(&self, mut replica: Vec<Record>) -> Vec<Record> {
        let epoch = |offset| self.history.iter().find(|it| it.offset == offset).map(Record::epoch);
        replica.retain(|it| it.offset >= self.start && epoch(it.offset) == Some(it.epoch()));
        let last = replica.last().map(|it| it.offset);
        replica.extend(self.records().into_iter().filter(|it| Some(it.offset) > last));
        replica
    }

    /// Returns whether the cleanup policy would keep `record`, which is one of the `lost` ones.
    pub(super) fn needs(&self, record: &Record, lost: &[Record]) -> bool {
        let is_later = |it: &Record| it.key == record.key && it.offset > record.offset;
        self.name != "table"
            || !(record.value.is_none() || self.records().iter().chain(lost).any(is_later))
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
        self.history.retain(|it| it.offset < end);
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
        update(host, &format!("{dir}/partition.metadata"), format!("version: 0\ntopic_id: {id}"));
        let epochs = self.epochs.iter().map(|it| format!("{} {}", it.0, it.1));
        update(host, &format!("{dir}/leader-epoch-checkpoint"), checkpoint(epochs));
        for name in testkit::names(host.path(dir)) {
            let base = name.strip_suffix(".log").map(|it| it.parse().unwrap());
            if base.is_some_and(|it| !self.segments.contains_key(&it)) {
                host.remove(&format!("{dir}/{name}"));
            }
        }
        for (base, records) in &self.segments {
            let bytes: Vec<_> = records.iter().flat_map(|it| it.batch.clone()).collect();
            update(host, &format!("{dir}/{base:020}.log"), bytes);
        }
    }
}

/// Appends to a file or replaces it, as Kafka does. A paused run may have it open.
fn update(host: &Host, name: &str, bytes: impl AsRef<[u8]>) {
    let (path, bytes) = (host.path(name), bytes.as_ref());
    if let Some(old) = fs::read(&path).ok().filter(|it| bytes.starts_with(it)) {
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&bytes[old.len()..], old.len() as u64).unwrap();
    } else {
        host.write("swap", bytes);
        host.rename("swap", name);
    }
}

fn checkpoint(lines: impl Iterator<Item = String>) -> String {
    let lines: Vec<_> = lines.map(|it| it + "\n").collect();
    format!("0\n{}\n{}", lines.len(), lines.concat())
}

/// Updates the log directory of `node`, and returns its records.
pub(super) fn write(host: &Host, logs: &[Log], node: i32, retention_ms: u32) -> Contents {
    let (mut metadata, mut own) = (Vec::new(), Vec::new());
    let retention = retention_ms.to_string();
    for (log, (name, key, value)) in logs.iter().zip(TOPICS) {
        let (id, dir) = (log.id(log.incarnation), format!("d{node}/{name}-0"));
        for deleted in (0..log.incarnation).map(|it| log.id(it)) {
            metadata.extend([Message::topic(name, deleted), Message::remove_topic(deleted)]);
        }
        metadata.extend(topic(name, id, &log.replicas, log.epoch()));
        metadata.push(Message::topic_config(name, key, Some(value)));
        if log.is_changelog() {
            metadata.push(Message::topic_config(name, "delete.retention.ms", Some(&retention)));
        }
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
    update(host, &format!("d{node}/replication-offset-checkpoint"), checkpoint(marks));
    let inside = own.iter().filter(|it| it.segments.keys().next() < Some(&it.start));
    let starts = inside.map(|it| format!("{} 0 {}", it.name, it.start));
    update(host, &format!("d{node}/log-start-offset-checkpoint"), checkpoint(starts));
    let cleaned = own.iter().filter_map(|it| Some(format!("{} 0 {}", it.name, it.cleaned?)));
    update(host, &format!("d{node}/cleaner-offset-checkpoint"), checkpoint(cleaned));
    own.iter().map(|it| (it.name.into(), it.records())).collect()
}
