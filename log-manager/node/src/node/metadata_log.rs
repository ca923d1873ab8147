//! Builds the metadata image from the files of `__cluster_metadata-0`.

use std::error::Error;
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use alluvium_metadata::{ImageBuilder, MetadataImage};
use alluvium_platform::file::{OpenMode, open_without_atime};
use alluvium_record_format::{
    Batch, BatchHeader, ControlRecord, Corruption, Decompressor, Entry, Offset, Position, Prefix,
};
use alluvium_recovery::{CleanShutdown, list_quarantine};
use alluvium_segment::{BatchWalker, FileKind, SegmentError, SegmentFileName, files};

use super::dir_kind::{names, segment_base};
use super::error::with_causes;

/// The limit for a partial batch or a decompressed record. Kafka writes at most 8 MiB a batch.
const MAX_BATCH_BYTES: usize = 64 << 20;

/// Bounds the CRC passes over a partial batch.
const MAX_END_CANDIDATES: usize = 64;

/// The cluster metadata on a node's disk: the newest snapshot plus the log after it.
///
/// The disk does not record the quorum's high watermark, so the image can include the last few
/// uncommitted records.
#[derive(Debug)]
#[doc(alias = "KafkaRaftLog")]
pub struct MetadataLog {
    path: PathBuf,
    image: MetadataImage,
    end: Offset,
    problems: Vec<MetadataProblem>,
    torn_tail: Option<MetadataProblem>,
}

impl MetadataLog {
    /// The name of the metadata log's directory inside `metadata.log.dir`.
    pub const DIR_NAME: &'static str = files::METADATA_LOG;

    /// Reads the metadata log in `partition_dir` without locking or changing it.
    ///
    /// Check [`problems`](Self::problems) before relying on the image.
    #[must_use]
    pub fn read(partition_dir: &Path) -> Self {
        let log = Self::read_once(partition_dir);
        // A running node can delete a snapshot or segment after the directory was listed.
        if log.problems.is_empty() { log } else { Self::read_once(partition_dir) }
    }

    /// Returns the directory of the metadata log.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the image built from the readable records.
    #[must_use]
    pub const fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Returns the offset after the last record in the image.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        self.end
    }

    /// Returns the reasons that the image may be incomplete, at most one for each file.
    #[must_use]
    pub fn problems(&self) -> &[MetadataProblem] {
        &self.problems
    }

    /// Returns the partial batch at the end of the log, if there is one.
    ///
    /// That is normal on a running or killed node. After a clean shutdown it is also listed in
    /// [`problems`](Self::problems).
    #[must_use]
    pub const fn torn_tail(&self) -> Option<&MetadataProblem> {
        self.torn_tail.as_ref()
    }

    fn read_once(dir: &Path) -> Self {
        let (mut problems, mut torn_tail) = (Vec::new(), None);
        let names = names(dir).unwrap_or_else(|error| {
            problems.push(MetadataProblem::failed(dir, &error));
            Vec::new()
        });
        let mut replay = Replay::default();
        // The snapshot at offset 0 only bootstraps the quorum: the log repeats its records.
        let snapshot = names.iter().filter_map(|name| Some((snapshot_end(name)?, name))).max();
        if let Some((end, name)) = snapshot.filter(|(end, _)| end.get() > 0) {
            problems.extend(replay.snapshot(&dir.join(name)).err());
            (replay.snapshot_end, replay.next) = (end, end);
        }
        let segments: Vec<_> =
            names.iter().filter_map(|name| Some((segment_base(name)?, dir.join(name)))).collect();
        let first = segments.iter().rposition(|(base, _)| *base <= replay.next).unwrap_or(0);
        let is_clean = dir.with_file_name(CleanShutdown::FILE_NAME).exists();
        for (index, (base, path)) in segments.iter().enumerate().skip(first) {
            if *base > replay.next {
                if problems.is_empty() {
                    problems.push(MetadataProblem::new(path, Position::new(0), replay.gap(*base)));
                }
                replay.next = *base;
            }
            match replay.file(path) {
                Ok(tail) if index + 1 == segments.len() => torn_tail = tail,
                Ok(tail) => problems.extend(tail),
                Err(tail) if index + 1 == segments.len() && is_zero_filled(&tail) => {
                    torn_tail = Some(tail);
                }
                Err(problem) => problems.push(problem),
            }
        }
        problems.extend(torn_tail.clone().filter(|tail| is_clean || !is_partial_write(tail)));
        problems
            .extend(segments.last().and_then(|(base, last)| quarantined_tail(dir, *base, last)));
        // A producer snapshot is written after the records below it, and deleted before them.
        let mut parsed =
            names.iter().filter_map(|name| Some((SegmentFileName::parse(name)?, name)));
        let ahead = parsed.find(|(it, _)| {
            *it == SegmentFileName::new(it.offset, FileKind::Snapshot) && it.offset > replay.next
        });
        if let Some((found, name)) = ahead.filter(|_| problems.is_empty() && is_clean) {
            problems.push(MetadataProblem::new(
                &dir.join(name),
                Position::new(0),
                replay.gap(found.offset),
            ));
        }
        Self {
            path: dir.to_path_buf(),
            end: replay.next,
            image: replay.image.finish(),
            problems,
            torn_tail,
        }
    }
}

/// A part of the metadata log that is corrupt, missing or unreadable.
///
/// `Display` describes the problem without its path and position.
#[derive(Clone, Debug)]
pub struct MetadataProblem {
    path: PathBuf,
    position: Position,
    corruption: Option<Corruption>,
    is_denied: bool,
    description: String,
}

impl MetadataProblem {
    /// Returns the affected file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the byte position in the file.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the corruption if a batch is invalid, and `None` for other problems.
    #[must_use]
    pub const fn corruption(&self) -> Option<Corruption> {
        self.corruption
    }

    /// Returns whether this process lacks the permission to read the file, which may be intact.
    #[must_use]
    pub const fn is_permission_denied(&self) -> bool {
        self.is_denied
    }

    fn new(path: &Path, position: Position, description: impl Into<String>) -> Self {
        let description = description.into();
        Self { path: path.into(), position, corruption: None, is_denied: false, description }
    }

    fn failed(path: &Path, error: &(dyn Error + 'static)) -> Self {
        let is_denied = std::iter::successors(Some(error), |it| (*it).source())
            .filter_map(|it| it.downcast_ref::<io::Error>())
            .any(|it| it.kind() == io::ErrorKind::PermissionDenied);
        Self { is_denied, ..Self::new(path, Position::new(0), with_causes(error)) }
    }

    fn corrupt(path: &Path, corruption: Corruption) -> Self {
        let problem = Self::new(path, corruption.position(), corruption.kind().to_string());
        Self { corruption: Some(corruption), ..problem }
    }
}

impl fmt::Display for MetadataProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

#[derive(Default)]
struct Replay {
    image: ImageBuilder,
    decompressor: Decompressor,
    /// Records below this offset are already in the image.
    snapshot_end: Offset,
    /// The offset of the next batch. The metadata log has no gaps.
    next: Offset,
    has_footer: bool,
}

impl Replay {
    fn snapshot(&mut self, path: &Path) -> Result<(), MetadataProblem> {
        match self.file(path)? {
            Some(tail) => Err(tail),
            None if self.has_footer => Ok(()),
            None => Err(MetadataProblem::new(path, Position::new(0), "snapshot has no footer")),
        }
    }

    /// Applies a file up to its first problem. Returns the partial batch at its end, if any.
    fn file(&mut self, path: &Path) -> Result<Option<MetadataProblem>, MetadataProblem> {
        let failed = |error| match error {
            SegmentError::Corrupt { source, .. } => MetadataProblem::corrupt(path, source),
            other => MetadataProblem::failed(path, &other),
        };
        let mut walker = BatchWalker::open(path).map_err(failed)?.verifying();
        while let Some(entry) = walker.next_entry().map_err(failed)? {
            let Entry::Batch(batch) = entry else {
                return Err(MetadataProblem::new(path, entry.position(), "batch is not magic 2"));
            };
            self.batch(path, &batch)?;
        }
        Ok(walker.tail().map(|tail| MetadataProblem::corrupt(path, tail)))
    }

    fn batch(&mut self, path: &Path, batch: &Batch<'_>) -> Result<(), MetadataProblem> {
        let header = batch.header();
        let problem = |description| MetadataProblem::new(path, batch.position(), description);
        let corrupt = |corruption| MetadataProblem::corrupt(path, corruption);
        if header.base_offset() > self.next {
            return Err(problem(self.gap(header.base_offset())));
        }
        if header.base_offset() < self.next && self.next > self.snapshot_end {
            let (found, expected) = (header.base_offset(), self.next);
            return Err(problem(format!("batch starts at offset {found}, expected {expected}")));
        }
        self.next = self.next.max(header.next_offset());
        let mut records = self.decompressor.records(batch, MAX_BATCH_BYTES).map_err(corrupt)?;
        while let Some(record) = records.next_record().transpose().map_err(corrupt)? {
            if header.attributes().is_control() {
                let control = ControlRecord::parse(record.key(), record.value());
                self.has_footer = matches!(control, Ok(ControlRecord::SnapshotFooter(_)));
            } else if record.offset() >= self.snapshot_end {
                let applied = self.image.apply(record.value().unwrap_or_default());
                applied.map_err(|error| problem(with_causes(&error)))?;
            }
        }
        Ok(())
    }

    fn gap(&self, found: Offset) -> String {
        let (first, last) = (self.next, found.get().saturating_sub(1));
        format!("metadata offsets {first} to {last} are in neither a snapshot nor the log")
    }
}

/// Detects a log that ends where recovery truncated it. Such a log is valid but lacks the newest
/// configs, until the node fetches them from the quorum again.
fn quarantined_tail(dir: &Path, base: Offset, last_segment: &Path) -> Option<MetadataProblem> {
    let end = (base, last_segment.metadata().ok()?.len());
    let mut names = list_quarantine(dir).ok()?.into_iter().map(|file| file.name);
    let name = names.find(|name| (name.base_offset, u64::from(name.position)) >= end)?;
    let description = "recovery moved the newest metadata records to this file";
    Some(MetadataProblem::new(&dir.join(name.to_string()), Position::new(0), description))
}

/// Returns the rest of the file, unless it is unreadable or longer than a batch.
fn read_tail(tail: &MetadataProblem) -> Option<Vec<u8>> {
    let (mut file, mut bytes) =
        (open_without_atime(&tail.path, OpenMode::Read, 0).ok()?, Vec::new());
    file.seek(SeekFrom::Start(tail.position.get().into())).ok()?;
    let len = file.take(MAX_BATCH_BYTES as u64).read_to_end(&mut bytes).ok()?;
    (len < MAX_BATCH_BYTES).then_some(bytes)
}

/// Detects a write whose file size survived a power failure, but whose data did not.
fn is_zero_filled(tail: &MetadataProblem) -> bool {
    tail.corruption.is_some() && read_tail(tail).is_some_and(|it| it.iter().all(|it| *it == 0))
}

/// Tells a partial write from a corrupt length field, which would hide the batches after it.
///
/// The length is outside the CRC. If it is corrupt, the batch is still complete: it ends where the
/// file ends or where the next offset appears.
fn is_partial_write(tail: &MetadataProblem) -> bool {
    let Some(mut bytes) = read_tail(tail) else { return false };
    let Ok(header) = BatchHeader::parse(&bytes, tail.position) else { return true };
    if Batch::parse(&bytes, tail.position).is_ok() {
        // A running node has completed the write.
        return true;
    }
    let next = header.next_offset().get().to_be_bytes();
    let ends = (size_of::<BatchHeader>()..bytes.len()).filter(|at| bytes[*at..].starts_with(&next));
    let ends: Vec<_> = ends.take(MAX_END_CANDIDATES).chain([bytes.len()]).collect();
    !ends.into_iter().any(|end| {
        let length = u32::try_from(end - Prefix::OVERHEAD).unwrap_or(0);
        bytes[8..Prefix::OVERHEAD].copy_from_slice(&length.to_be_bytes());
        Batch::parse(&bytes, tail.position).is_ok_and(|batch| batch.verify_crc().is_ok())
    })
}

/// Parses `<end offset>-<epoch>.checkpoint`.
fn snapshot_end(name: &str) -> Option<Offset> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    epoch.parse::<i32>().ok().and(offset.parse().ok()).map(Offset::new)
}
