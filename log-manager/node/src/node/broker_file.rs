//! A state file of which the standalone broker keeps a copy in every log directory.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};

use alluvium_recovery::{FileAction, FileError, Properties, replace_file, sync_directory};
use alluvium_segment::{Io, files};

use super::probe::Probe;
use super::{LogDir, NodeError, checksum};

/// The first two keys and the last key of a copy. No topic is named `.`.
const CHECKSUM: &str = "./checksum";
const VERSION: &str = "./version";
const END: &str = "./end";
const OWN_PREFIX: &str = "./";

/// The copies of one properties file, and which of them are current.
///
/// Each write raises a counter for every directory that takes part. A copy whose counters are all
/// matched by another, and one exceeded, has missed a write and is ignored. Copies that were
/// changed independently, by hand or by a release without counters are all current.
#[derive(Debug)]
pub struct BrokerFile {
    name: &'static str,
    copies: Vec<(PathBuf, Option<Copy>)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Copy {
    version: BTreeMap<String, u64>,
    entries: BTreeMap<String, String>,
    has_checksum: bool,
}

impl BrokerFile {
    /// Reads the file `name` in each directory. An emptied or truncated copy counts as missing, as
    /// does one on an offline disk.
    ///
    /// # Errors
    ///
    /// Fails if a copy is unreadable, is not a properties file or fails its checksum.
    pub fn read(io: &Io, name: &'static str, log_dirs: &[PathBuf]) -> Result<Self, NodeError> {
        let read = |dir: &PathBuf| Ok((dir.clone(), Copy::read(io, dir, name)?));
        Ok(Self { name, copies: log_dirs.iter().map(read).collect::<Result<_, NodeError>>()? })
    }

    fn copies(&self) -> impl Iterator<Item = &Copy> {
        self.copies.iter().filter_map(|(_, copy)| copy.as_ref())
    }

    /// Returns the path and the entries of each copy that no other supersedes.
    pub fn current(&self) -> impl Iterator<Item = (PathBuf, &BTreeMap<String, String>)> {
        self.copies.iter().filter_map(|(dir, copy)| {
            let copy = copy.as_ref().filter(|it| !self.copies().any(|new| new.supersedes(it)))?;
            Some((dir.join(self.name), &copy.entries))
        })
    }

    /// Returns whether the current copies have exactly `entries`. No copy means no entries.
    #[must_use]
    pub fn holds(&self, entries: &BTreeMap<String, String>) -> bool {
        self.current().all(|it| it.1 == entries) && (self.exists() || entries.is_empty())
    }

    /// Returns whether any copy exists.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.copies().next().is_some()
    }

    /// Durably replaces every copy, unless all have these entries.
    ///
    /// A copy that cannot be replaced, as on a full disk, is deleted, so that nothing reads it
    /// alone.
    ///
    /// # Errors
    ///
    /// Fails if no copy could be written. Nothing is deleted then.
    pub fn write(&mut self, io: &Io, entries: BTreeMap<String, String>) -> Result<(), FileError> {
        let first = self.copies().next();
        let is_current = first.is_some_and(|it| it.entries == entries && it.has_checksum);
        if is_current && self.copies.iter().all(|(_, copy)| copy.as_ref() == first) {
            return Ok(());
        }
        let next = Copy { version: self.next_version(), entries, has_checksum: true };
        let (text, mut failure) = (next.to_text(), None);
        for (dir, copy) in &mut self.copies {
            match replace_file(io, &dir.join(self.name), text.as_bytes()) {
                Ok(()) => *copy = Some(next.clone()),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if self.copies().all(|copy| *copy != next) => Err(error),
            // The counters outdate a copy that remains.
            _ => self.delete_unless(io, |copy| copy.entries == next.entries).or(Ok(())),
        }
    }

    /// Durably deletes every copy, which needs no disk space.
    ///
    /// # Errors
    ///
    /// Returns the first failure, after trying every directory.
    pub fn delete(&mut self, io: &Io) -> Result<(), FileError> {
        self.delete_unless(io, |_| false)
    }

    fn delete_unless(&mut self, io: &Io, keep: impl Fn(&Copy) -> bool) -> Result<(), FileError> {
        let mut result = Ok(());
        for (dir, copy) in self.copies.iter_mut().filter(|it| !it.1.as_ref().is_none_or(&keep)) {
            let path = dir.join(self.name);
            result = result.and(match io.remove(&path) {
                Err(error) if error.kind() != NotFound => {
                    Err(FileError::io(&path, FileAction::Remove, error))
                }
                _ => sync_directory(io, dir).map(|()| *copy = None),
            });
        }
        result
    }

    fn next_version(&self) -> BTreeMap<String, u64> {
        let mut version = BTreeMap::new();
        for (key, count) in self.copies().flat_map(|copy| &copy.version) {
            let highest = version.entry(key.clone()).or_insert(0);
            *highest = count.max(highest).to_owned();
        }
        if version.is_empty() {
            // No copy on an absent disk supersedes a file that starts over.
            version.insert(format!("{:x}", RandomState::new().hash_one(self.name)), 1);
        }
        for id in self.copies.iter().filter_map(|(dir, _)| LogDir::new(dir).directory_id()) {
            let count = version.entry(id.to_string()).or_insert(0);
            *count = count.saturating_add(1);
        }
        version
    }
}

impl Copy {
    fn read(io: &Io, dir: &Path, name: &str) -> Result<Option<Self>, NodeError> {
        let (probe, path) = (Probe::default(), dir.join(name));
        // Only a release that lists no log directories leaves the file without bytes.
        let is_emptied = || {
            probe.metadata(&path).is_some_and(|it| it.len() == 0)
                && probe.exists(&dir.join(files::BROKER_LOG_DIRS))
        };
        let exists = probe.may_exist(&path) && !is_emptied();
        probe.finish()?;
        let file = if exists { Properties::read_optional(io, &path) } else { Ok(None) };
        let Some(file) = file.map_err(NodeError::file)? else { return Ok(None) };
        let (own, entries): (Vec<_>, Vec<_>) =
            file.iter().partition(|(key, _)| key.starts_with(OWN_PREFIX));
        if !own.is_empty() && file.value(END).is_none() {
            return Ok(None);
        }
        let has_checksum = checksum::verify(CHECKSUM, &file, &path)?;
        let counters = file.value(VERSION).unwrap_or_default().split(',').filter_map(|counter| {
            let (key, count) = counter.split_once('/')?;
            Some((key.to_owned(), count.parse().ok()?))
        });
        let entries = entries.into_iter().map(|(key, value)| (key.into(), value.into()));
        Ok(Some(Self { version: counters.collect(), entries: entries.collect(), has_checksum }))
    }

    fn supersedes(&self, other: &Self) -> bool {
        !other.version.is_empty()
            && self.version != other.version
            && other.version.iter().all(|(key, count)| self.version.get(key) >= Some(count))
    }

    fn to_text(&self) -> String {
        let counters: Vec<_> = self.version.iter().map(|(key, it)| format!("{key}/{it}")).collect();
        let counters = counters.join(",");
        let entries = self.entries.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let lines = [(VERSION, &*counters)].into_iter().chain(entries).chain([(END, "")]);
        checksum::encode(CHECKSUM, &lines.collect::<Vec<_>>())
    }
}
