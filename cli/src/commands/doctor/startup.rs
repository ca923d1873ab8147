//! Looks for causes of startup failures in a node's config and disks.
//!
//! `cargo xtask drills --doctor` compares the answers with Kafka's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{
    DirKind, LogDir, MetadataLog, Node, NodeKind, ServerProperties, with_causes,
};
use alluvium_log_manager::repair::Severity;
use alluvium_recovery::{
    CheckpointKind, FileError, MetaProperties, MetaVersion, PartitionMetadata,
};
use alluvium_segment::{Io, PartitionDirName, files};

use super::pitfall::Pitfall;
use super::{Finding, replicas, server};
use crate::error::CliError;
use crate::settings::TopicArgs;

/// The directories with which one node would start.
pub(super) struct Layout<'a> {
    pub(super) node: Node,
    pub(super) dirs: Vec<PathBuf>,
    /// The stated place of the metadata log, if `--config` describes this host.
    metadata_dir: Option<PathBuf>,
    pub(super) server: Option<&'a ServerProperties>,
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other || fs::canonicalize(one).is_ok_and(|it| fs::canonicalize(other).ok() == Some(it))
}

/// Reports the first problem of a metadata log. Kafka truncates its tail at every startup.
fn metadata_problem(log: &MetadataLog) -> Option<Finding> {
    let problem = log.problems().first().filter(|it| !it.is_permission_denied())?;
    let is_tail = log
        .torn_tail()
        .is_some_and(|it| it.path() == problem.path() && it.position() == problem.position());
    let (pitfall, effect) = if is_tail {
        (Pitfall::UnservedPartition, "; Kafka truncates the metadata log here, and can lose topics")
    } else {
        (Pitfall::StartupFailure, "")
    };
    Some(Finding::new(pitfall, problem.path(), format!("{problem}{effect}")))
}

impl<'a> Layout<'a> {
    /// Finds the other directories of `dir`'s node in `--config`, or else among `given`.
    /// Returns `None` if `dir` is not a log directory.
    pub(super) fn of(
        dir: &Path,
        given: &[PathBuf],
        args: &'a TopicArgs,
    ) -> Result<Option<Self>, CliError> {
        let server = args.node.server()?;
        let mut dirs: Vec<_> =
            server.into_iter().flat_map(ServerProperties::stated_log_dirs).collect();
        let mut metadata_dir = server.and_then(ServerProperties::stated_metadata_dir);
        if !dirs.iter().chain(&metadata_dir).any(|it| is_same(it, dir)) {
            if !matches!(DirKind::of(dir), Ok(DirKind::LogDir)) {
                return Ok(None);
            }
            let id = |it: &Path| LogDir::new(it).identity()?.node_id;
            let own = given.iter().filter(|it| {
                matches!(DirKind::of(it), Ok(DirKind::LogDir))
                    && id(it).zip(id(dir)).is_none_or(|it| it.0 == it.1)
            });
            (dirs, metadata_dir) = (own.cloned().collect(), None);
        }
        if dirs.is_empty() {
            dirs.push(dir.into());
        }
        let node = args.open_dirs(&dirs)?;
        if node.kind() == NodeKind::Standalone && metadata_dir.is_none() {
            dirs = vec![dir.into()];
        }
        Ok(Some(Self { node, dirs, metadata_dir, server }))
    }

    pub(super) fn contains(&self, dir: &Path) -> bool {
        self.all_dirs().any(|it| is_same(it, dir))
    }

    pub(super) fn has_log_dir(&self, dir: &Path) -> bool {
        self.dirs.iter().any(|it| is_same(it, dir))
    }

    fn all_dirs(&self) -> impl Iterator<Item = &PathBuf> {
        let separate = self.metadata_dir.iter().filter(|dir| !self.has_log_dir(dir));
        self.dirs.iter().chain(separate)
    }

    /// Returns whether `--config` describes this host.
    pub(super) const fn has_all_dirs(&self) -> bool {
        self.metadata_dir.is_some()
    }

    /// Returns whether no disk of the node is known to be left out.
    pub(super) fn is_complete(&self) -> bool {
        self.has_all_dirs() || self.node.absent_directory_ids().is_empty()
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.server?.get(key)
    }

    /// Returns what keeps the node from starting, or from serving a partition.
    pub(super) fn check(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut fatal = |path: &Path, text: String| {
            found.push(Finding::new(Pitfall::StartupFailure, path, text));
        };
        if self.node.kind() == NodeKind::Kraft {
            self.check_identities(&mut fatal);
            self.check_metadata_log(&mut fatal);
        }
        self.check_names(&mut fatal);
        for dir in self.dirs.iter().filter(|_| self.node.kind() != NodeKind::Standalone) {
            let errors =
                CheckpointKind::ALL.map(|it| LogDir::new(dir).checkpoint(&Io::new(), it).err());
            found.extend(
                errors
                    .iter()
                    .flatten()
                    .filter(|it| it.damage().is_some())
                    .map(|it| self.offline(dir, it.path(), it)),
            );
        }
        found.extend(self.node.metadata_log().and_then(metadata_problem));
        found.extend(self.server.into_iter().flat_map(|it| server::check(it, self.node.kind())));
        found.extend(replicas::check(self));
        found
    }

    /// Returns the failures to read an identity file, which the broker may be allowed to read.
    pub(super) fn unreadable_identities(&self) -> Vec<FileError> {
        let (io, dirs) = (Io::new(), self.all_dirs().filter(|it| it.is_dir()));
        let partitions = self.dirs.iter().flat_map(|it| LogDir::new(it).partitions()).flatten();
        let errors = dirs.filter_map(|it| MetaProperties::read(&io, it).err());
        let errors =
            errors.chain(partitions.filter_map(|it| PartitionMetadata::read(&io, it.path()).err()));
        errors.filter(|it| it.damage().is_none()).collect()
    }

    /// Describes a file that takes `dir` offline. Kafka halts without its last or metadata disk.
    pub(super) fn offline(
        &self,
        dir: &Path,
        file: &Path,
        error: &dyn std::error::Error,
    ) -> Finding {
        let is_fatal =
            dir.join(files::METADATA_LOG).exists() || (self.dirs.len() == 1 && self.is_complete());
        let pitfall = if is_fatal { Pitfall::StartupFailure } else { Pitfall::UnservedPartition };
        Finding::new(
            pitfall,
            file,
            format!("Kafka takes {} offline: {}", dir.display(), with_causes(error)),
        )
    }

    /// Source: `MetaPropertiesEnsemble.verify` in Kafka.
    fn check_identities(&self, fatal: &mut dyn FnMut(&Path, String)) {
        let stated =
            self.get("node.id").or(self.get("broker.id")).and_then(|it| it.parse::<i32>().ok());
        let mut seen = Vec::<(&PathBuf, MetaProperties)>::new();
        for dir in self.all_dirs() {
            let path = dir.join(files::META_PROPERTIES);
            let meta = match MetaProperties::read(&Io::new(), dir) {
                Ok(Some(meta)) if meta.node_id.is_some() && meta.version != MetaVersion::V0 => meta,
                // The broker may be allowed to read what this user is not.
                Err(error) if error.damage().is_none() && dir.is_dir() => continue,
                other => {
                    fatal(
                        &path,
                        match other {
                            Ok(None) => "it is missing; mount, format or restore the disk".into(),
                            Ok(_) => "it has no node.id, or is not of version 1".into(),
                            Err(error) => with_causes(&error),
                        },
                    );
                    continue;
                }
            };
            if let Some((own, stated)) = meta.node_id.zip(stated).filter(|it| it.0 != it.1) {
                fatal(&path, format!("it has node.id={own}, but the config has {stated}"));
            }
            if let Some((other, conflict)) =
                seen.iter().find_map(|it| Some((it.0, meta.check_beside(&it.1).err()?)))
            {
                fatal(&path, format!("it conflicts with {}: {conflict}", other.display()));
            }
            seen.push((dir, meta));
        }
    }

    fn check_metadata_log(&self, fatal: &mut dyn FnMut(&Path, String)) {
        let mut holders =
            self.all_dirs().filter(|it| it.join(files::METADATA_LOG).is_dir()).peekable();
        let Some(home) = self.metadata_dir.as_ref().or(holders.peek().copied()) else { return };
        for dir in holders.filter(|it| !is_same(it, home)) {
            fatal(
                &dir.join(files::METADATA_LOG),
                format!("the metadata log belongs in {}", home.display()),
            );
        }
        let bootstrap = home.join(files::BOOTSTRAP);
        let mut faults = crate::commands::verify::findings(&bootstrap).into_iter().flatten();
        if let Some(fault) = faults.find(|it| it.kind.severity() == Severity::Damage) {
            fatal(&bootstrap, fault.detail);
        }
        // Kafka parses the first line only.
        let path = home.join(files::METADATA_LOG).join(files::QUORUM_STATE);
        let is_valid = |bytes: Vec<u8>| {
            let line = bytes.split(|it| *it == b'\n').next().unwrap_or_default();
            let json: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
            ["data_version", "leaderId", "leaderEpoch"].iter().all(|it| json[it].is_number())
        };
        if fs::read(&path).is_ok_and(|it| !is_valid(it)) {
            fatal(
                &path,
                "it is empty or corrupt; on a node that is only a broker, delete it".into(),
            );
        }
    }

    fn check_names(&self, fatal: &mut dyn FnMut(&Path, String)) {
        let is_broker = self.node.kind() != NodeKind::Standalone
            && self.get("process.roles").is_none_or(|it| it.contains("broker"));
        let entries =
            self.dirs.iter().flat_map(fs::read_dir).flatten().flatten().map(|it| it.path());
        let mut seen = BTreeMap::new();
        for path in entries.filter(|it| it.is_dir()).collect::<BTreeSet<_>>() {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let text = match PartitionDirName::parse(&name) {
                _ if [files::REMOTE_INDEX_CACHE, files::METADATA_LOG].contains(&&*name) => continue,
                None if name == files::UNFINISHED_RESTORE => {
                    "a restore is unfinished; run it again".into()
                }
                None if is_broker => "it is not named TOPIC-PARTITION; move it away".into(),
                Some(parsed) if parsed == parsed.to_current() => {
                    let Some(other) = seen.insert(name, path.clone()) else { continue };
                    format!("{} is the same partition; move the outdated one away", other.display())
                }
                _ => continue,
            };
            fatal(&path, text);
        }
    }
}
