//! `alluvium-topics.properties`: the topic configs that clients set, as `topic/key=value`.
//!
//! Every log directory has a copy, so that losing or reordering directories loses no config.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};

use super::{DiskError, Overrides};

/// Config overrides by topic name.
pub(super) type ByTopic = BTreeMap<String, Overrides>;

/// The copies of the file, with the contents of those that exist.
#[derive(Debug)]
pub(crate) struct ConfigFile(Vec<(PathBuf, Option<ByTopic>)>);

impl ConfigFile {
    /// Reads the copy in each log directory.
    pub(crate) fn read(dirs: &[PathBuf]) -> Result<Self, DiskError> {
        let read = |path: PathBuf| {
            let file = Properties::read_optional(&Io::new(), &path)?;
            let malformed = || DiskError::MalformedFile(path.clone());
            let topics = file.map(|file| parse(&file).ok_or_else(malformed)).transpose()?;
            Ok((path, topics))
        };
        dirs.iter()
            .map(|dir| read(dir.join(files::BROKER_TOPICS)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Iterates over the copies that exist.
    pub(super) fn copies(&self) -> impl Iterator<Item = &ByTopic> {
        self.0.iter().filter_map(|(_, topics)| topics.as_ref())
    }

    /// Durably replaces each outdated copy. Fails only if no copy is up to date afterwards.
    pub(super) fn write(&mut self, topics: &ByTopic) -> Result<(), FileError> {
        if topics.is_empty() && self.copies().next().is_none() {
            return Ok(());
        }
        let mut failure = None;
        for (path, copy) in self.0.iter_mut().filter(|(_, copy)| copy.as_ref() != Some(topics)) {
            match replace_file(&Io::new(), path, format(topics).as_bytes()) {
                Ok(()) => *copy = Some(topics.clone()),
                Err(source) => {
                    let error = &source as &dyn std::error::Error;
                    tracing::warn!(error, "failed to update a copy of the topic configs");
                    failure = Some(source);
                }
            }
        }
        failure.filter(|_| self.copies().all(|copy| copy != topics)).map_or(Ok(()), Err)
    }
}

fn parse(properties: &Properties) -> Option<ByTopic> {
    let mut topics = ByTopic::new();
    for (name, value) in properties.iter() {
        let (topic, key) = name.split_once('/')?;
        topics.entry(topic.to_owned()).or_default().insert(key.to_owned(), value.to_owned());
    }
    Some(topics)
}

fn format(topics: &ByTopic) -> String {
    let mut properties = Properties::new();
    for (topic, overrides) in topics {
        for (key, value) in overrides {
            properties.set(&format!("{topic}/{key}"), value.clone());
        }
    }
    properties.to_text()
}
