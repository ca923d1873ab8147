//! `alluvium-partitions.properties`: the partitions that each topic has, and those that it has not.
//!
//! Without the counts, a topic would shrink when the disk with its last partitions is lost, and
//! producers would send each key to another partition. `topic=id,count` records a topic.
//! `topic/id=first` disowns the partitions of that ID from `first` on, while they are being created
//! or deleted, so that a crash or an absent disk leaves no part of a topic.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_log_manager::ManagerOptions;
use alluvium_log_manager::node::BrokerFile;
use alluvium_record_format::Uuid;
use alluvium_recovery::{FileError, TopicPartition};
use alluvium_segment::{Io, files};

use super::DiskError;
use super::topics::{check_count, check_name};

/// A topic's ID and partition count.
pub(super) type Shape = (Uuid, usize);

/// The recorded topics.
#[derive(Debug)]
pub(crate) struct PartitionCounts {
    file: BrokerFile,
    /// The topics in each current copy at startup.
    copies: Vec<BTreeMap<String, Shape>>,
    /// The first partition that does not belong to a topic.
    pub(super) disowned: BTreeMap<(String, Uuid), usize>,
}

impl PartitionCounts {
    /// Reads the copy in each log directory. Skips invalid lines with a warning.
    pub(crate) fn read(dirs: &[PathBuf]) -> Result<Self, DiskError> {
        let file = BrokerFile::read(&Io::new(), files::BROKER_PARTITIONS, dirs)?;
        let (mut copies, mut disowned) = (Vec::new(), BTreeMap::new());
        for (path, entries) in file.current() {
            let mut topics = BTreeMap::new();
            for (key, value) in entries {
                if let Some((topic, first)) = parse_disowned(key, value) {
                    disowned.insert(topic, first);
                } else if let Some(shape) = parse_shape(value).filter(|_| check_name(key).is_ok()) {
                    topics.insert(key.clone(), shape);
                } else {
                    tracing::warn!(path = %path.display(), key, "ignoring an invalid line");
                }
            }
            copies.push(topics);
        }
        Ok(Self { file, copies, disowned })
    }

    /// Returns whether any copy existed at startup.
    pub(super) fn exists(&self) -> bool {
        !self.copies.is_empty()
    }

    /// Returns the topics that were recorded at startup.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &String> {
        let all = self.copies.iter().flatten();
        let is_deleted = |topic: &String, id| self.disowned.get(&(topic.clone(), id)) == Some(&0);
        all.filter(move |(topic, (id, _))| !is_deleted(topic, *id)).map(|(topic, _)| topic)
    }

    /// Returns the shapes that were recorded for a topic at startup.
    pub(super) fn shapes(&self, topic: &str) -> impl Iterator<Item = Shape> {
        self.copies.iter().filter_map(move |copy| copy.get(topic).copied())
    }

    /// Makes the manager set the disowned partitions aside as stray.
    pub(crate) fn set_aside_disowned(&self, options: ManagerOptions) -> ManagerOptions {
        if self.disowned.is_empty() {
            return options;
        }
        let disowned = self.disowned.clone();
        options.stray_when(move |partition: &TopicPartition, found| {
            disowned.iter().any(|((topic, id), first)| {
                topic == partition.topic()
                    // A creation can be interrupted before it stores the ID.
                    && found.is_none_or(|found| found == *id)
                    && usize::try_from(partition.partition()).is_ok_and(|it| it >= *first)
            })
        })
    }

    /// Durably records these topics and the disowned partitions.
    ///
    /// If no disk has room, deletes the file instead, because a topic must remain deletable.
    pub(super) fn write<'a>(
        &mut self,
        topics: impl Iterator<Item = (&'a str, Shape)>,
    ) -> Result<(), FileError> {
        let topics = topics.map(|(topic, (id, count))| (topic.into(), format!("{id},{count}")));
        let disowned = self.disowned.iter();
        let disowned = disowned.map(|((topic, id), it)| (format!("{topic}/{id}"), it.to_string()));
        let entries: BTreeMap<_, _> = topics.chain(disowned).collect();
        if entries.is_empty() && !self.file.exists() {
            return Ok(());
        }
        let is_stored = self.file.holds(&entries);
        match self.file.write(&Io::new(), entries) {
            Err(error) if error.is_storage_full() => {
                tracing::warn!(%error, "no disk has room for the partition counts");
                if is_stored { Ok(()) } else { self.file.delete(&Io::new()) }
            }
            written => written,
        }
    }
}

fn parse_shape(value: &str) -> Option<Shape> {
    let (id, count) = value.split_once(',')?;
    let count = check_count(count.trim().parse().ok()?).ok()?;
    Some((Uuid::parse(id.trim())?, count.try_into().ok()?))
}

fn parse_disowned(key: &str, value: &str) -> Option<((String, Uuid), usize)> {
    let (topic, id) = key.split_once('/')?;
    Some(((topic.into(), Uuid::parse(id)?), value.trim().parse().ok()?))
}
