//! Copies and restores a node's identity files and its metadata log.
//!
//! The files are stored in chunks that are named after their content, so a run uploads only the
//! end of a segment that has grown.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{LogDir, MetadataLog, Node};
use alluvium_log_manager::repair::install::{Staging, create_dir_all};
use alluvium_log_manager::repair::{Partition, rechecks};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_platform::sync::sync_all;
use alluvium_record_format::crc32c;
use alluvium_recovery::{MetaProperties, sync_directory};
use alluvium_segment::ownership::{FileAccess, parent};
use alluvium_segment::{Io, files};
use serde::{Deserialize, Serialize};

use super::access::access_to;
use super::{ArchiveError, BackupRun, Result, ScratchDir};
use crate::error::Fault;
use crate::json::{self, invalid};
use crate::{Bucket, TieredError};

const CHUNKS: &str = "alluvium-files";
const CHUNK_BYTES: u64 = 4 << 20;

/// The files of a log directory, in the order of their restore.
const IDENTITY: [&str; 6] = [
    files::BOOTSTRAP,
    files::BROKER_TOPICS,
    files::BROKER_LOG_DIRS,
    files::PRODUCER_IDS,
    files::CLUSTER_MARKER,
    files::META_PROPERTIES,
];

/// A file of a log directory or of its metadata log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeFile {
    chunks: Vec<String>,
    pub(super) dir: usize,
    /// The path below the log directory.
    #[serde(rename = "file")]
    name: String,
    mode: u32,
}

impl NodeFile {
    pub(super) fn is_metadata(&self) -> bool {
        !IDENTITY.contains(&&*self.name)
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.chunks.iter().filter_map(|it| it.rsplit('-').next()?.parse::<u64>().ok()).sum()
    }

    /// Parses a line of a run. Fails if its name could lead out of the log directory.
    pub(super) fn parse(line: &str) -> Result<Self, Fault> {
        let file: Self = json::parse(line)?;
        let name = file.name.as_str();
        let inner = name.strip_prefix(files::METADATA_LOG).and_then(|it| it.strip_prefix('/'));
        if !IDENTITY.contains(&name)
            && inner.is_none_or(|it| it.starts_with('.') || it.contains('/'))
        {
            return Err(invalid("file"));
        }
        Ok(Self { mode: file.mode & 0o666, ..file })
    }

    fn download(&self, bucket: &Bucket, path: &Path) -> Result<()> {
        let failed = TieredError::io("write", path);
        let mut file = FileAccess::with_mode(self.mode).create_file(path).map_err(&failed)?;
        self.read(bucket, |bytes| Ok(file.write_all(bytes).map_err(&failed)?))?;
        Ok(sync_all(&file).map_err(&failed)?)
    }

    fn read(&self, bucket: &Bucket, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        self.chunks.iter().try_for_each(|name| {
            let bytes = bucket.get_object(&key(name), CHUNK_BYTES)?;
            if chunk_name(&bytes) != *name {
                let url = bucket.url_of(&key(name));
                return Err(TieredError::corrupt(url, "it does not match its checksum").into());
            }
            visit(&bytes)
        })
    }
}

fn key(chunk: &str) -> String {
    format!("{CHUNKS}/{chunk}")
}

pub(super) fn chunk_name(bytes: &[u8]) -> String {
    format!("{:08x}{:08x}-{}", crc32fast::hash(bytes), crc32c(bytes), bytes.len())
}

fn stored_chunks(bucket: &Bucket) -> Result<BTreeSet<(String, u64)>> {
    let mut stored = BTreeSet::new();
    bucket.list(CHUNKS, |key, size| {
        stored.insert((key.to_owned(), size));
        Ok(())
    })?;
    Ok(stored)
}

/// Copies the files of `dirs`, and the metadata log in one of them. Returns the uploaded bytes too.
pub(super) fn copy(
    bucket: &Bucket,
    dirs: &[PathBuf],
    metadata_dir: Option<&Path>,
    dry_run: bool,
) -> Result<(Vec<NodeFile>, u64)> {
    let (mut stored, mut copied, mut uploaded) = (stored_chunks(bucket)?, Vec::new(), 0);
    for (index, dir) in dirs.iter().enumerate() {
        let mut opened = Vec::new();
        if metadata_dir == Some(dir) {
            opened = open_metadata_log(dir)?;
        }
        for name in IDENTITY {
            match File::open(dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => opened.push((
                    name.to_owned(),
                    file.map_err(TieredError::io("open", &dir.join(name)))?,
                )),
            }
        }
        for (name, file) in opened {
            let path = dir.join(&name);
            let metadata = file.metadata().map_err(TieredError::io("read", &path))?;
            let (rest, access) = (file.take(metadata.len()), access_to(&path, dir, &metadata));
            let chunks = for_each_chunk(rest, &path, |key, bytes| {
                let is_new = stored.insert((key.to_owned(), bytes.len() as u64));
                uploaded += if is_new { bytes.len() as u64 } else { 0 };
                if is_new && !dry_run {
                    bucket.prepare_copies(CHUNKS, access)?;
                    bucket.check_lease()?;
                    bucket.put_object(key, bytes)?;
                }
                if dry_run { Ok(()) } else { bucket.restrict_copy(key, access) }
            })?;
            copied.push(NodeFile { dir: index, name, mode: access.mode(), chunks });
        }
    }
    Ok((copied, uploaded))
}

/// Passes the key and content of each chunk to `store`, and returns the chunks' names.
fn for_each_chunk(
    mut file: impl Read,
    path: &Path,
    mut store: impl FnMut(&str, Vec<u8>) -> crate::Result<()>,
) -> Result<Vec<String>> {
    let mut names = Vec::new();
    loop {
        let mut bytes = Vec::new();
        let read = file.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes);
        if read.map_err(TieredError::io("read", path))? == 0 {
            return Ok(names);
        }
        let name = chunk_name(&bytes);
        store(&key(&name), bytes)?;
        names.push(name);
    }
}

/// Opens the snapshots, then the segments, then the election state, so that each is at least as new
/// as the one before. Kafka rebuilds the indexes.
fn open_metadata_log(log_dir: &Path) -> Result<Vec<(String, File)>> {
    let (dir, mut pauses) = (log_dir.join(files::METADATA_LOG), rechecks());
    loop {
        let partition = Partition::read(&dir)?;
        let others = partition.others.iter().map(|it| &it.path);
        let snapshots =
            others.clone().filter(|it| it.extension().is_some_and(|it| it == "checkpoint"));
        let state = [files::PARTITION_METADATA, files::QUORUM_STATE];
        let state = others.filter(|it| state.iter().any(|name| it.ends_with(name)));
        let open = |path: &PathBuf| {
            let name = path.strip_prefix(log_dir).unwrap_or(path).to_string_lossy().into_owned();
            Ok((name, File::open(path).map_err(TieredError::io("open", path))?))
        };
        let paths = snapshots.chain(partition.logs().map(|it| &it.1.path)).chain(state);
        match paths.map(open).collect::<Result<_>>() {
            // A running node has deleted an old snapshot or segment.
            Err(_) if partition.is_live && pauses.next().is_some() => {}
            opened => return opened,
        }
    }
}

pub(super) fn delete_unused<'a>(
    bucket: &Bucket,
    kept: impl Iterator<Item = &'a NodeFile>,
) -> Result<()> {
    let used: BTreeSet<_> = kept.flat_map(|it| &it.chunks).map(|it| key(it)).collect();
    let mut unused = stored_chunks(bucket)?.into_iter().filter(|it| !used.contains(&it.0));
    Ok(unused.try_for_each(|(key, _)| bucket.delete_leased(&key))?)
}

impl BackupRun {
    /// Downloads the identity files and the metadata log, and checks their checksums.
    pub fn verify_node_files(&self, bucket: &Bucket) -> Result<()> {
        self.files.iter().try_for_each(|file| file.read(bucket, |_| Ok(())))
    }

    /// Reads the run's metadata log through a private temporary directory.
    pub(super) fn read_metadata(&self, bucket: &Bucket) -> Result<Option<MetadataLog>> {
        let scratch = self.download_metadata(bucket)?;
        Ok(scratch.map(|it| MetadataLog::read(&it.path().join(files::METADATA_LOG))))
    }

    pub(super) fn download_metadata(&self, bucket: &Bucket) -> Result<Option<ScratchDir>> {
        if self.metadata_dir().is_none() {
            return Ok(None);
        }
        let temp = ScratchDir::new()?;
        create_dir_all(&temp.path().join(files::METADATA_LOG))?;
        let mut own = self.files.iter().filter(|it| it.is_metadata());
        own.try_for_each(|it| it.download(bucket, &temp.path().join(&it.name)))?;
        Ok(Some(temp))
    }

    /// Restores the identity files and the metadata log that `dirs` lack. They must exist, and
    /// correspond to [`log_dirs`](Self::log_dirs). Returns the paths that were created.
    ///
    /// Refuses a directory of another node, and one whose metadata log is newly formatted.
    pub(super) fn restore_node_files(
        &self,
        bucket: &Bucket,
        dirs: &[PathBuf],
        dry_run: bool,
    ) -> Result<Vec<PathBuf>> {
        self.check_identity(dirs)?;
        if let Some(dir) = dirs.iter().find(|dir| has_empty_metadata(dir)) {
            let reason = "its metadata log is empty; pass --replace, or use a directory that is not \
                          formatted";
            return Err(ArchiveError::refused(dir.display(), reason));
        }
        let has_log =
            dirs.iter().any(|dir| dir.join(files::METADATA_LOG).symlink_metadata().is_ok());
        let (mut locks, mut created) = (Vec::new(), Vec::new());
        for dir in dirs.iter().filter(|_| !dry_run) {
            locks.push(LogDir::new(dir).lock()?);
        }
        for (index, dir) in dirs.iter().enumerate() {
            for name in [files::METADATA_LOG].into_iter().skip(has_log.into()).chain(IDENTITY) {
                let own = self
                    .files
                    .iter()
                    .filter(|it| it.dir == index && Path::new(&it.name).starts_with(name));
                let (own, path): (Vec<_>, _) = (own.collect(), dir.join(name));
                // A formatted directory lacks a file only because the node has removed it.
                if own.is_empty()
                    || path.exists()
                    || (own[0].name == name && dir.join(files::META_PROPERTIES).exists())
                {
                    continue;
                }
                if !dry_run {
                    install(bucket, &own, &path)?;
                }
                created.push(path);
            }
        }
        Ok(created)
    }

    /// Durably creates the missing `dirs`, each no more open than the files that it had.
    pub(super) fn create_log_dirs(&self, dirs: &[PathBuf]) -> Result<()> {
        for (index, dir) in dirs.iter().enumerate().filter(|(_, dir)| !dir.is_dir()) {
            let modes = self.files.iter().filter(|it| it.dir == index).map(|it| it.mode);
            let mode = modes.reduce(|widest, mode| widest | mode);
            let access = mode.map_or(FileAccess::DEFAULT, FileAccess::with_mode);
            create_dir_all(parent(dir))?;
            access.create_dir(dir).map_err(TieredError::io("create", dir))?;
            sync_directory(&Io::new(), parent(dir))?;
        }
        Ok(())
    }

    /// Refuses the directories of another node.
    pub(super) fn check_identity(&self, dirs: &[PathBuf]) -> Result<()> {
        for dir in dirs {
            if let Some(found) = MetaProperties::read(&Io::new(), dir)?
                && (found.node_id != self.node_id
                    || (self.cluster_id.is_some() && found.cluster_id != self.cluster_id))
            {
                let reason = format!(
                    "it belongs to another node or cluster than run {}; restore the partitions \
                     alone, or use an empty directory",
                    self.id
                );
                return Err(ArchiveError::refused(dir.display(), reason));
            }
        }
        Ok(())
    }

    /// Returns whether the node was no member of a Kafka cluster.
    pub(super) fn is_standalone(&self) -> bool {
        self.cluster_id.is_none() || self.files.iter().any(|it| it.name == files::BROKER_TOPICS)
    }

    /// Returns whether `node` has directory IDs, and none of those in this run.
    pub(super) fn was_reformatted(&self, bucket: &Bucket, node: &Node) -> Result<bool> {
        let own: BTreeSet<_> = node.log_dirs().iter().filter_map(LogDir::directory_id).collect();
        let mut saved = BTreeSet::new();
        for file in self.files.iter().filter(|it| it.name == files::META_PROPERTIES) {
            file.read(bucket, |bytes| {
                saved.extend(MetaProperties::parse(bytes).ok().and_then(|it| it.directory_id));
                Ok(())
            })?;
        }
        Ok(!own.is_empty() && !saved.is_empty() && own.is_disjoint(&saved))
    }

    /// Returns the paths in `dirs` of the run's identity files and metadata log.
    pub(super) fn node_paths(&self, dirs: &[PathBuf]) -> BTreeSet<PathBuf> {
        let paths = self.files.iter().map(|it| {
            dirs[it.dir].join(if it.is_metadata() { files::METADATA_LOG } else { &it.name })
        });
        paths.collect()
    }
}

/// Returns whether `dir` was formatted for a controller that has not started.
pub(super) fn has_empty_metadata(dir: &Path) -> bool {
    let log = dir.join(files::METADATA_LOG);
    log.is_dir() && MetadataLog::read(&log).end_offset().get() == 0
}

/// Gives the identity files and the metadata log in the locked `dirs` a stray name. The files that
/// show the need for this are last, so that a repeated restore completes it.
pub(super) fn set_aside(dirs: &[PathBuf]) -> Result<()> {
    let (io, unique) = (Io::new(), SystemClock.now().get().unsigned_abs().into());
    for name in IDENTITY.into_iter().chain([files::METADATA_LOG]) {
        for dir in dirs.iter().filter(|dir| dir.join(name).exists()) {
            let (old, new) = (dir.join(name), dir.join(files::stray_name(name, unique)));
            io.rename(&old, &new).map_err(TieredError::io("rename", &old))?;
            sync_directory(&io, dir)?;
        }
    }
    Ok(())
}

/// Downloads a file, or the files of a directory, and renames the result to `path`.
fn install(bucket: &Bucket, files: &[&NodeFile], path: &Path) -> Result<()> {
    let (io, staging) = (Io::new(), Staging::create(path)?);
    for file in files {
        let staged = staging.root().join(&file.name);
        create_dir_all(staged.parent().unwrap_or(&staged))?;
        file.download(bucket, &staged)?;
    }
    if staging.partition().is_dir() {
        sync_directory(&io, staging.partition())?;
    }
    io.rename(staging.partition(), path).map_err(TieredError::io("create", path))?;
    Ok(sync_directory(&io, path.parent().unwrap_or(path))?)
}
