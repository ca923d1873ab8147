//! Finds the own keys of a partition, and those of its topic's other partitions.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use alluvium_platform::Shortage;
use alluvium_record_format::BatchHeader;
use alluvium_recovery::FileAction;
use alluvium_segment::{Io, PartitionDirName, PartitionDirState, files};

use super::dir_kind::{names, segment_base};
use super::partition_path::is_same_dir;
use super::{Node, NodeError, NodeKind, PartitionPath, StoredConfig};
use crate::LogConfig;

/// What a partition directory shows about the log's own keys.
#[derive(Clone, Debug)]
pub(super) enum OwnKeys {
    Stored(LogConfig),
    /// The log has never held a record, and has no file yet.
    New,
    /// The log has no file, and its owner writes none for a log without keys.
    Absent,
    /// The file is missing or unreadable.
    Lost,
}

type Topics = HashMap<Box<str>, Vec<PathBuf>>;

/// The partitions of each topic. Each topic's files are read once, because a manager decides the
/// config of every partition.
#[derive(Debug, Default)]
pub(super) struct Siblings {
    unread: Option<Topics>,
    /// The distinct sets of keys. `None` is a set that is lost.
    keys: HashMap<Box<str>, Vec<Option<LogConfig>>>,
}

impl Node {
    /// Forgets a deleted topic, so that a new one of its name gets neither its keys nor its past.
    pub fn forget_topic(&self, topic: &str) {
        let mut siblings = self.siblings.lock();
        siblings.keys.remove(topic);
        siblings.unread.as_mut().and_then(|it| it.remove(topic));
        self.evidence.compacted.lock().remove(topic);
    }

    /// Returns whether the partition directories are the place for topic configs.
    pub(super) fn stores_in_partitions(&self) -> bool {
        self.kind == NodeKind::Standalone && self.stores_configs && !self.is_brokers()
    }

    /// Returns whether the standalone broker has used the disk.
    pub(super) fn is_brokers(&self) -> bool {
        self.evidence.broker_log_dirs.is_some() || !self.evidence.broker_topics.is_empty()
    }

    pub(super) fn own_keys(&self, dir: &Path) -> Result<OwnKeys, NodeError> {
        if let Some(keys) = StoredConfig::read(&Io::new(), dir)? {
            return Ok(OwnKeys::Stored(keys));
        }
        // A manager writes its record after the files of its partitions. A standalone log writes
        // its config when it is created.
        let is_expected = if self.has_manager {
            let is_parent = |it: &Path| dir.parent().is_some_and(|dir| is_same_dir(it, dir));
            self.defaults.recorded_in.iter().any(|it| is_parent(it))
        } else {
            dir.join(files::LOG_STATE).exists()
        };
        Ok(if is_expected && self.stores_in_partitions() {
            // Only a verdict of loss is worth a read: a crash can leave a preallocated new log.
            if is_new(dir, starts_with_zeros)? { OwnKeys::New } else { OwnKeys::Lost }
        } else if is_new(dir, |path| Ok(path.metadata()?.len() == 0))? {
            OwnKeys::New
        } else {
            OwnKeys::Absent
        })
    }

    /// Returns the distinct keys that the partitions of a topic had when it was first resolved.
    pub(super) fn sibling_keys(
        &self,
        partition: &PartitionPath,
    ) -> Result<Vec<Option<LogConfig>>, NodeError> {
        // Logs without a manager are independent, and the broker has one config for each topic.
        let name = partition.name().filter(|_| self.has_manager && !self.is_brokers());
        let Some(PartitionDirName { topic, .. }) = name else { return Ok(Vec::new()) };
        let mut siblings = self.siblings.lock();
        if let Some(keys) = siblings.keys.get(topic) {
            return Ok(keys.clone());
        }
        if siblings.unread.is_none() {
            siblings.unread = Some(self.list_topics()?);
        }
        let Some(dirs) = siblings.unread.as_ref().and_then(|it| it.get(topic)).cloned() else {
            return Ok(Vec::new());
        };
        // A stalled disk must not delay the other topics.
        drop(siblings);
        let mut keys: Vec<Option<LogConfig>> = Vec::new();
        for dir in dirs {
            let found = match unless_unreadable(self.own_keys(&dir))? {
                Some(OwnKeys::Stored(keys)) => Some(keys),
                Some(OwnKeys::Absent) => Some(LogConfig::default()),
                Some(OwnKeys::Lost) | None => None,
                Some(OwnKeys::New) => continue,
            };
            let text = |keys: &Option<LogConfig>| keys.as_ref().map(LogConfig::overrides);
            if keys.iter().all(|it| text(it) != text(&found)) {
                keys.push(found);
            }
        }
        Ok(self.siblings.lock().keys.entry(topic.clone()).or_insert(keys).clone())
    }

    fn list_topics(&self) -> Result<Topics, NodeError> {
        let mut topics = topics_in(self.log_dirs.iter().map(super::LogDir::path))?;
        for disk in &self.other_disks {
            for (topic, others) in topics_in([&**disk])? {
                // Two disks of one node never have the same partition.
                let is_new = |own: &[PathBuf]| {
                    own.iter().all(|own| others.iter().all(|it| it.file_name() != own.file_name()))
                };
                if let Some(own) = topics.get_mut(&topic).filter(|own| is_new(own)) {
                    own.extend(others);
                }
            }
        }
        Ok(topics)
    }
}

fn topics_in<'a>(log_dirs: impl IntoIterator<Item = &'a Path>) -> Result<Topics, NodeError> {
    let mut topics = Topics::new();
    for dir in log_dirs {
        // The logs of an unreadable directory are offline.
        for name in unless_unreadable(names(dir))?.unwrap_or_default() {
            let parsed = PartitionDirName::parse(&name);
            if let Some(it) = parsed.filter(|it| it.state == PartitionDirState::Current) {
                topics.entry(it.topic).or_default().push(dir.join(name));
            }
        }
    }
    Ok(topics)
}

/// Returns whether the log in `dir` has never held a record.
fn is_new(dir: &Path, is_empty: fn(&Path) -> io::Result<bool>) -> Result<bool, NodeError> {
    let names = match names(dir) {
        Err(NodeError::File { source }) if source.is_not_found() => return Ok(true),
        names => names?,
    };
    for name in names {
        let Some(base) = segment_base(&name) else { continue };
        let path = dir.join(name);
        let is_empty = match is_empty(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            is_empty => is_empty.map_err(NodeError::io(&path, FileAction::Read))?,
        };
        if base.get() > 0 || !is_empty {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails only for a shortage, after which another attempt can succeed.
fn unless_unreadable<T>(read: Result<T, NodeError>) -> Result<Option<T>, NodeError> {
    match read {
        Err(error) if Shortage::of(&error).is_some() => Err(error),
        read => Ok(read.ok()),
    }
}

/// Returns whether a segment has only zeros in place of its first batch header, or is empty.
fn starts_with_zeros(path: &Path) -> io::Result<bool> {
    let mut header = Vec::new();
    File::open(path)?.take(BatchHeader::LEN as u64).read_to_end(&mut header)?;
    Ok(header.iter().all(|byte| *byte == 0))
}
