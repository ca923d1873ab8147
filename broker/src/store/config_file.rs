//! `alluvium-topics.properties`: the topic configs that clients set, as `topic/key=value`.
//!
//! Every log directory has a copy, so that losing or reordering directories loses no config.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_log_manager::node::{BrokerFile, BrokerTopics};
use alluvium_recovery::FileError;
use alluvium_segment::{Io, files};

use super::DiskError;
use crate::topic::Overrides;

/// Config overrides by topic name.
pub(super) type ByTopic = BTreeMap<String, Overrides>;

/// The file, and the contents of its current copies at startup.
#[derive(Debug)]
pub(crate) struct ConfigFile(BrokerFile, Vec<ByTopic>);

impl ConfigFile {
    /// Reads the copy in each log directory.
    pub(crate) fn read(dirs: &[PathBuf]) -> Result<Self, DiskError> {
        let file = BrokerFile::read(&Io::new(), files::BROKER_TOPICS, dirs)?;
        let copies = BrokerTopics::parse(&file)?;
        Ok(Self(file, copies))
    }

    /// Iterates over the copies that were current at startup.
    pub(super) fn copies(&self) -> impl Iterator<Item = &ByTopic> {
        self.1.iter()
    }

    /// Like [`write`](Self::write), but creates no file that would list no topic.
    pub(super) fn write_if_needed(&mut self, topics: &ByTopic) -> Result<(), FileError> {
        if topics.is_empty() && !self.0.exists() {
            return Ok(());
        }
        self.write(topics)
    }

    /// Durably replaces each outdated copy. Fails only if no copy is up to date afterwards.
    pub(super) fn write(&mut self, topics: &ByTopic) -> Result<(), FileError> {
        let entries = BrokerTopics::entries(topics);
        let is_stored = self.0.holds(&entries);
        self.0.write(&Io::new(), entries).or_else(|source| {
            let error = &source as &dyn std::error::Error;
            tracing::warn!(error, "failed to store the topic configs");
            if is_stored { Ok(()) } else { Err(source) }
        })
    }
}
