//! A consistent view of a partition directory that a broker may be changing.
//!
//! Segments from before and after a compaction must not be mixed: the copy could hold a value
//! without its tombstone. Open files survive retention and compaction. Truncation changes a file in
//! place, so it is detected instead.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::TopicConfig;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::repair::{LogFile, Partition, RepairError};
use alluvium_record_format::{Offset, Position};
use alluvium_recovery::{CheckpointKind, EpochEntry, read_epochs};
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::{Io, Suffix};

use super::access::access_to;
use super::topic::is_assumed;
use super::{ArchiveError, Result};
use crate::TieredError;

/// Further segments are opened when they are read, and must be unchanged then.
const MAX_OPEN_FILES: usize = 200;

/// The bytes at the end of a file that are compared to detect a truncation.
const TAIL_BYTES: u32 = 64 << 10;

pub(super) struct Source {
    pub(super) segments: Vec<LocalSegment>,
    pub(super) checkpoint: Offset,
    pub(super) high_watermark: Option<Offset>,
    pub(super) epochs: Vec<EpochEntry>,
    /// The flushed records that the partition has lost.
    pub(super) missing: Vec<MissingOffsets>,
}

pub(super) struct LocalSegment {
    /// From the base offset to the next segment's, or to `Offset::MAX`.
    pub(super) offsets: Range<Offset>,
    pub(super) path: PathBuf,
    /// Changes whenever a sealed segment does. Empty for the active segment.
    pub(super) stamp: String,
    opened: Option<OpenSegment>,
}

impl Source {
    /// Lists the partition and opens the segments for which `is_copied` returns false.
    pub(super) fn open(
        dir: &Path,
        config: Option<&TopicConfig>,
        is_copied: impl Fn(&LocalSegment) -> bool,
    ) -> Result<Self> {
        let partition = list(dir)?;
        let mut missing = partition.missing_offsets(config)?;
        missing.retain(|it| it.was_flushed);
        let checkpoint = partition.checkpoint(CheckpointKind::LogStart)?.unwrap_or_default();
        let high_watermark = hint(&partition, CheckpointKind::HighWatermark)?;
        // A new listing keeps the time short in which a roll forces another attempt.
        let mut segments = stamp_segments(&list(dir)?, may_compact(config))?;
        let uncopied = segments.iter_mut().filter(|it| !it.is_active() && !is_copied(it));
        for segment in uncopied.take(MAX_OPEN_FILES) {
            segment.opened = Some(segment.open()?);
        }
        let epochs = read_valid_epochs(dir)?;
        segments.iter().try_for_each(LocalSegment::check_stamp)?;
        Ok(Self { segments, checkpoint, high_watermark, epochs, missing })
    }
}

/// Returns whether the topic is compacted, or its cleanup policy is unknown or assumed.
pub(super) fn may_compact(config: Option<&TopicConfig>) -> bool {
    let known = config.filter(|it| it.unknown().is_none() && !is_assumed(it, "cleanup.policy"));
    known.is_none_or(|it| it.config().cleanup_policy().compacts())
}

/// Stamps the listed segments, opens the active one, and checks that the listing still holds.
fn stamp_segments(partition: &Partition, may_compact: bool) -> Result<Vec<LocalSegment>> {
    let ends = partition.logs().skip(1).map(|(files, _)| files.base).chain([Offset::MAX]);
    let mut segments = Vec::new();
    for ((files, log), end) in partition.logs().zip(ends) {
        let (offsets, path) = (files.base..end, log.path.clone());
        let mut segment = LocalSegment { offsets, path, stamp: String::new(), opened: None };
        segment.stamp = segment.current_stamp()?;
        if segment.is_active() {
            segment.opened = Some(segment.open()?);
        }
        segments.push(segment);
    }
    // After a roll, the cleaner may have removed a value because of a record in an unlisted file.
    let relevant = if may_compact { usize::MAX } else { segments.len() };
    let again = list(&partition.path)?;
    let bases = again.logs().take(relevant).map(|(files, _)| files.base);
    if !bases.eq(segments.iter().map(|it| it.offsets.start)) {
        return Err(ArchiveError::Changed(partition.path.clone()));
    }
    Ok(segments)
}

/// Returns no epochs for a corrupt file. Recovery rebuilds them from the batches.
pub(super) fn read_valid_epochs(dir: &Path) -> Result<Vec<EpochEntry>> {
    match read_epochs(&Io::new(), dir) {
        Err(error) if error.is_not_found() || error.damage().is_some() => Ok(Vec::new()),
        read => Ok(read?),
    }
}

/// Returns a checkpointed offset, or `None` if its file is corrupt.
pub(super) fn hint(partition: &Partition, kind: CheckpointKind) -> Result<Option<Offset>> {
    match partition.checkpoint(kind) {
        Err(error) if error.damage().is_some() => Ok(None),
        read => Ok(read?),
    }
}

pub(super) fn list(dir: &Path) -> Result<Partition> {
    let partition = Partition::read(dir)?;
    match partition.suffixed.iter().find(|(name, _)| name.suffix == Suffix::Swap) {
        Some(_) if partition.is_live => Err(ArchiveError::Changed(dir.into())),
        Some((_, path)) => Err(ArchiveError::refused(
            path.display(),
            "a compaction was interrupted; run `alluvium recover` first",
        )),
        None => Ok(partition),
    }
}

impl LocalSegment {
    pub(super) fn is_active(&self) -> bool {
        self.offsets.end == Offset::MAX
    }

    pub(super) fn open(&mut self) -> Result<OpenSegment> {
        if let Some(opened) = self.opened.take() {
            return Ok(opened);
        }
        let file = match LogFile::open(&self.path) {
            Err(error) if error.is_not_found() => return Err(self.changed()),
            opened => opened?,
        };
        let tail_crc = tail_crc(&file)?;
        let access = access_to(
            &self.path,
            self.path.ancestors().nth(2).unwrap_or(&self.path),
            &self.metadata()?,
        );
        self.check_stamp().map(|()| OpenSegment { file, access, tail_crc })
    }

    fn check_stamp(&self) -> Result<()> {
        if self.current_stamp()? == self.stamp { Ok(()) } else { Err(self.changed()) }
    }

    fn current_stamp(&self) -> Result<String> {
        let it = self.metadata()?;
        let stamp = || format!("{} {} {}.{:09}", it.ino(), it.len(), it.ctime(), it.ctime_nsec());
        Ok(if self.is_active() { String::new() } else { stamp() })
    }

    fn metadata(&self) -> Result<fs::Metadata> {
        match fs::metadata(&self.path) {
            Ok(metadata) => Ok(metadata),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(self.changed()),
            Err(error) => Err(TieredError::io("stat", &self.path)(error).into()),
        }
    }

    pub(super) fn changed(&self) -> ArchiveError {
        ArchiveError::Changed(self.path.clone())
    }
}

pub(super) struct OpenSegment {
    pub(super) file: LogFile,
    pub(super) access: FileAccess,
    tail_crc: Option<u32>,
}

impl OpenSegment {
    /// Returns whether the file was truncated since it was opened, even if it has grown again.
    pub(super) fn is_truncated(&self) -> Result<bool> {
        Ok(self.tail_crc.is_none() || tail_crc(&self.file)? != self.tail_crc)
    }
}

fn tail_crc(file: &LogFile) -> Result<Option<u32>> {
    let size = i32::try_from(file.size_bytes()).map(i32::cast_unsigned).map_err(|_overflow| {
        TieredError::corrupt(file.path().display(), "it exceeds the maximum segment size of 2 GiB")
    })?;
    crc_of(file, size.saturating_sub(TAIL_BYTES)..size)
}

/// Returns the CRC-32 of a byte range, or `None` if the file is shorter.
pub(super) fn crc_of(file: &LogFile, range: Range<u32>) -> Result<Option<u32>> {
    let (mut walker, mut crc) = (file.walker(range.end.into()), crc32fast::Hasher::new());
    let mut at = Position::new(range.start);
    while at.get() < range.end {
        let bytes = walker.bytes(at, 256 << 10).map_err(RepairError::from)?;
        if bytes.is_empty() {
            return Ok(None);
        }
        crc.update(bytes);
        at = at.saturating_add_len(bytes.len());
    }
    Ok(Some(crc.finalize()))
}

#[cfg(test)]
mod tests {
    use alluvium_log_manager::node::Node;

    use super::*;

    #[test]
    fn an_assumed_cleanup_policy_does_not_rule_out_compaction() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("t-0")).unwrap();
        let config = Node::options().open(root.path()).unwrap().topic_config("t");
        assert_eq!(config.unknown(), None);
        assert!(may_compact(Some(&config)));
    }

    #[test]
    fn a_roll_outdates_the_listing_only_of_a_compacted_log() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("t-0");
        fs::create_dir(&dir).unwrap();
        let roll = |base: i64| fs::write(dir.join(format!("{base:020}.log")), []).unwrap();
        roll(0);
        let listed = list(&dir).unwrap();
        roll(4);
        assert!(matches!(stamp_segments(&listed, true), Err(ArchiveError::Changed(_))));
        assert_eq!(stamp_segments(&listed, false).unwrap().len(), 1);
        assert_eq!(stamp_segments(&list(&dir).unwrap(), true).unwrap().len(), 2);
    }
}
