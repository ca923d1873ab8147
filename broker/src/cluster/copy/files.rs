//! The files of the copy: at most one snapshot, and one segment that starts at its end.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use alluvium_record_format::{Offset, Uuid};
use alluvium_recovery::{PartitionMetadata, stage_file, sync_directory};
use alluvium_segment::{FileKind, Io, SegmentFileName, files};
use anyhow::{Context, Result, ensure};

use crate::cluster::replay::End;

/// Kafka's `Uuid.METADATA_TOPIC_ID`.
const TOPIC_ID: Uuid = Uuid::from_bytes(1_u128.to_be_bytes());
/// The mode of Kafka's snapshots. The segment has the same credentials.
const MODE: u32 = 0o600;
// Readers ignore files with these suffixes, and Kafka deletes them at startup.
const STAGED_SNAPSHOT: &str = ".part";
const STAGED_SEGMENT: &str = ".deleted";

/// A snapshot and its segment. They have temporary names until they replace the previous files.
pub(super) struct Generation {
    dir: PathBuf,
    pub(super) start: End,
    snapshot: Option<Output>,
    segment: Output,
}

impl Generation {
    pub(super) fn create(dir: PathBuf, start: End) -> Result<Self> {
        remove(&dir, |name| name.ends_with(STAGED_SNAPSHOT) || name.ends_with(STAGED_SEGMENT))?;
        let snapshot = || Output::create(&dir, &snapshot_name(start), STAGED_SNAPSHOT);
        let snapshot = (start.offset > 0).then(snapshot).transpose()?;
        let segment = Output::create(&dir, &segment_name(start, FileKind::Log), STAGED_SEGMENT)?;
        Ok(Self { dir, start, snapshot, segment })
    }

    pub(super) fn append_snapshot(&mut self, bytes: &[u8]) -> Result<()> {
        self.snapshot.iter_mut().try_for_each(|it| it.append(bytes))
    }

    /// Appends whole batches. Like a Java broker, it does not sync them.
    pub(super) fn append(&mut self, batches: &[u8]) -> Result<()> {
        self.segment.append(batches)
    }

    pub(super) fn is_installed(&self) -> bool {
        self.segment.path == self.segment.target
    }

    /// Replaces the previous files. After each step, the latest snapshot and the segment that
    /// contains its end offset form a valid log.
    pub(super) fn install(&mut self) -> Result<()> {
        let io = Io::new();
        PartitionMetadata::new(TOPIC_ID).write(&io, &self.dir)?;
        self.sync()?;
        // Kafka recovers this log at every startup, which rebuilds the indexes and the epochs.
        let [log, indexes @ ..] = [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex]
            .map(|kind| segment_name(self.start, kind));
        indexes.iter().try_for_each(|name| stage_file(&io, &self.dir.join(name), &[]))?;
        for file in self.snapshot.iter_mut().chain([&mut self.segment]) {
            io.rename(&file.path, &file.target).with_context(|| cannot("rename", &file.path))?;
            file.path.clone_from(&file.target);
            sync_directory(&io, &self.dir)?;
        }
        let ([offsets, times], snapshot) = (&indexes, snapshot_name(self.start));
        let kept =
            [files::PARTITION_METADATA, files::QUORUM_STATE, &snapshot, &log, offsets, times];
        remove(&self.dir, |name| !kept.contains(&name))?;
        Ok(sync_directory(&io, &self.dir)?)
    }

    /// Fails if another program has deleted, replaced or truncated a file.
    pub(super) fn check_in_place(&self) -> Result<()> {
        for Output { file, path, len, .. } in self.snapshot.iter().chain([&self.segment]) {
            let found = path.metadata().with_context(|| cannot("find", path))?;
            let is_same = (found.ino(), found.len()) == (file.metadata()?.ino(), *len);
            ensure!(is_same, "another program has changed {}", path.display());
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.snapshot.iter().chain([&self.segment]).try_for_each(|Output { file, path, .. }| {
            Io::new().sync(file, &|| path.clone()).with_context(|| cannot("sync", path))
        })
    }
}

struct Output {
    file: File,
    len: u64,
    path: PathBuf,
    target: PathBuf,
}

impl Output {
    fn create(dir: &Path, name: &str, suffix: &str) -> Result<Self> {
        let path = dir.join(format!("{name}{suffix}"));
        // Another user could open the file before a later `chmod`.
        let file = File::options().write(true).create_new(true).mode(MODE).open(&path);
        let (file, owner) = (file.with_context(|| cannot("create", &path))?, dir.metadata()?);
        // Kafka's user must be able to read what root writes. Other users cannot change the owner.
        fchown(&file, Some(owner.uid()), Some(owner.gid())).ok();
        Ok(Self { file, len: 0, path, target: dir.join(name) })
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let written = Io::new().write_all(&self.file, &|| self.path.clone(), bytes, self.len);
        // After a clean shutdown, a partial batch would count as corruption.
        let written = written.inspect_err(|_| drop(self.file.set_len(self.len)));
        written.with_context(|| cannot("write", &self.path))?;
        self.len += bytes.len() as u64;
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if self.path != self.target {
            // The next generation deletes a leftover.
            fs::remove_file(&self.path).ok();
        }
    }
}

/// Deletes the selected files of a metadata log, newest first. Keeps every unknown file.
fn remove(dir: &Path, is_selected: impl Fn(&str) -> bool) -> Result<()> {
    let names: std::io::Result<Vec<_>> =
        fs::read_dir(dir).and_then(|it| it.map(|entry| Ok(entry?.file_name())).collect());
    let mut names = names.with_context(|| cannot("list", dir))?;
    names.sort();
    for name in names.iter().rev().filter_map(|it| it.to_str()).filter(|it| is_selected(it)) {
        let stem = name.trim_end_matches(STAGED_SNAPSHOT).trim_end_matches(STAGED_SEGMENT);
        if stem.ends_with(".checkpoint")
            || SegmentFileName::parse(name).is_some()
            || files::PARTITION_FILES.contains(&name)
        {
            let path = dir.join(name);
            Io::new().remove(&path).with_context(|| cannot("delete", &path))?;
        }
    }
    Ok(())
}

fn snapshot_name(end: End) -> String {
    format!("{:020}-{:010}.checkpoint", end.offset, end.epoch)
}

fn segment_name(start: End, kind: FileKind) -> String {
    SegmentFileName::new(Offset::new(start.offset), kind).to_string()
}

pub(super) fn cannot(action: &str, path: &Path) -> String {
    format!("cannot {action} {}", path.display())
}
