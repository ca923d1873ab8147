//! Copies one log's snapshot, while its writers delete and truncate segments.
//!
//! A writer first preserves what the backup still needs: it keeps a deleted file open, and copies
//! the bytes that a truncation removes.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_log_manager::config::TieringConfig;
use alluvium_log_manager::hosting::CleaningView;
use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{Log, ReadError};
use alluvium_platform::sync::sync_all;
use alluvium_record_format::Offset;
use alluvium_recovery::TopicPartition;
use alluvium_segment::{BatchWalker, FileKind, Io, SegmentFileName, WalkStep, ownership};
use parking_lot::{Mutex, MutexGuard};

use crate::values::error::{Error, Result};
use crate::values::units::{from_offset, to_offset};

/// One log at the instant of the backup.
pub(crate) struct Snapshot {
    pub(crate) partition: TopicPartition,
    pub(crate) view: CleaningView,
    pub(crate) segment_sizes: Vec<u32>,
}

const COPY_BYTES: u32 = 1 << 20;
/// The most deleted files that a backup keeps open. The writer copies any others.
const MAX_PINS: usize = 64;

/// What a writer is about to do to the segments.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Threat {
    DeleteBelow(u64),
    /// Like `DeleteBelow`, but the disk space must return at once.
    FreeBelow(u64),
    TruncateFrom(u64),
}

#[derive(Debug)]
pub(crate) struct LogCopy {
    pub(crate) partition: TopicPartition,
    log: Log,
    view: CleaningView,
    dir: PathBuf,
    /// The number of pinned files in the whole backup.
    pins: Arc<AtomicUsize>,
    /// Its lock orders the backup's copy against the writers that preserve segments.
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    is_prepared: bool,
    /// One for each segment of the view.
    pieces: Vec<Piece>,
    /// Why a writer could not preserve a segment. This fails the backup, not the writer.
    failure: Option<Error>,
}

#[derive(Debug)]
struct Piece {
    size: u32,
    uncopied: Range<u32>,
    pinned: Option<Arc<File>>,
}

impl LogCopy {
    /// Takes the snapshot. The caller blocks appends and deletions.
    pub(crate) fn new(
        partition: TopicPartition,
        log: Log,
        store: &Path,
        pins: &Arc<AtomicUsize>,
    ) -> Result<Self> {
        let (view, dir) = (log.cleaning().view()?, store.join(partition.to_string()));
        let sizes = view.segments.iter().map(|segment| segment.size_bytes());
        let pieces = sizes.map(|size| Piece { size, uncopied: 0..size, pinned: None }).collect();
        let progress = Mutex::new(Progress { pieces, ..Progress::default() });
        Ok(Self { partition, log, view, dir, pins: Arc::clone(pins), progress })
    }

    /// Copies what is left, and syncs the files.
    pub(crate) fn finish(&self) -> Result<Snapshot> {
        self.log.hosting().check_segments(self.view.log_start_offset..self.view.log_end_offset)?;
        refuse_missing(self.log.missing_offsets()?)?;
        let (mut progress, mut buffer) = (self.progress.lock(), Vec::new());
        self.prepare(&mut progress)?;
        for index in 0..progress.pieces.len() {
            while progress.failure.is_none() && !progress.pieces[index].uncopied.is_empty() {
                let Range { start, end } = progress.pieces[index].uncopied;
                let chunk = start..end.min(start.saturating_add(COPY_BYTES));
                self.copy(index, &mut progress.pieces[index], chunk, &mut buffer)?;
                MutexGuard::bump(&mut progress);
            }
            progress.failure.take().map_or(Ok(()), Err)?;
        }
        let segment_sizes = progress.pieces.iter().map(|it| it.size).collect();
        drop(progress);
        for path in (0..self.view.segments.len()).map(|index| self.path(index)) {
            let synced = ownership::open_or_create(&path).and_then(|file| sync_all(&file));
            synced.map_err(Error::io("copy a segment to", &path))?;
        }
        let mut config = self.view.config.to_builder();
        if self.view.config.remote_storage() {
            config = config.remote_storage(false).tiering(TieringConfig::default());
        }
        // This also fsyncs the directory.
        StoredConfig::write(&Io::new(), &self.dir, &config.build()?)?;
        Ok(Snapshot { partition: self.partition.clone(), view: self.view.clone(), segment_sizes })
    }

    pub(crate) fn preserve(&self, threat: Threat) {
        let progress = &mut *self.progress.lock();
        if progress.failure.is_none() {
            let preserved = self.prepare(progress).and_then(|()| {
                let mut left =
                    progress.pieces.iter_mut().enumerate().filter(|it| !it.1.uncopied.is_empty());
                left.try_for_each(|(index, piece)| self.preserve_piece(index, piece, threat))
            });
            progress.failure = preserved.err();
        }
    }

    fn preserve_piece(&self, index: usize, piece: &mut Piece, threat: Threat) -> Result<()> {
        let (segment, Range { mut start, end }) =
            (&self.view.segments[index], piece.uncopied.clone());
        let next = self.view.segments.get(index + 1).map(|next| next.base_offset());
        let next = from_offset(next.unwrap_or(self.view.log_end_offset));
        match threat {
            Threat::DeleteBelow(offset) | Threat::FreeBelow(offset) if offset < next => {
                return Ok(());
            }
            Threat::TruncateFrom(offset) if offset >= next => return Ok(()),
            Threat::TruncateFrom(offset) if offset >= from_offset(segment.base_offset()) => {
                let batch = segment.batch_of(to_offset(offset)).ok().flatten();
                start = batch.map_or(start, |it| it.position.get().clamp(start, end));
            }
            Threat::FreeBelow(_) => {}
            _ if piece.pinned.is_some() => return Ok(()),
            _ if self.pins.load(Ordering::Relaxed) < MAX_PINS => {
                piece.pinned = Some(segment.log_file()?);
                self.pins.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            _ => {}
        }
        self.copy(index, piece, start..end, &mut Vec::new())?;
        // After the truncation, the segment can be deleted at a lower offset than `next`.
        if piece.uncopied.is_empty() {
            Ok(())
        } else {
            self.preserve_piece(index, piece, Threat::DeleteBelow(next))
        }
    }

    /// Reads the evidence about gaps, before a deletion changes it.
    fn prepare(&self, progress: &mut Progress) -> Result<()> {
        if progress.is_prepared {
            return Ok(());
        }
        // A failed call can have created the directory, from which the segments take their mode.
        if !self.dir.is_dir() {
            let access = ownership::FileAccess::of_partition(&self.log.dir().path());
            access.create_dir(&self.dir).map_err(Error::io("create directory", &self.dir))?;
        }
        for (pair, piece) in self.view.segments.windows(2).zip(&mut progress.pieces) {
            let offsets = pair[0].base_offset()..pair[1].base_offset();
            if let Some(intact) = intact_bytes(&self.log, &pair[0].path(FileKind::Log), offsets)? {
                (piece.size, piece.uncopied) = (intact, 0..intact);
            }
        }
        self.log.hosting().copy_gap_evidence(&self.view, &self.dir)?;
        progress.is_prepared = true;
        Ok(())
    }

    /// Copies a prefix or a suffix of the uncopied bytes. The reads are positional, because the log
    /// shares the file descriptor.
    fn copy(
        &self,
        index: usize,
        piece: &mut Piece,
        bytes: Range<u32>,
        buffer: &mut Vec<u8>,
    ) -> Result<()> {
        let from = piece.pinned.clone().map_or_else(|| self.view.segments[index].log_file(), Ok)?;
        let path = self.path(index);
        let copied = ownership::open_or_create(&path).and_then(|to| {
            bytes.clone().step_by(COPY_BYTES as usize).try_for_each(|position| {
                buffer.resize(COPY_BYTES.min(bytes.end - position) as usize, 0);
                from.read_exact_at(buffer, position.into())?;
                to.write_all_at(buffer, position.into())
            })
        });
        copied.map_err(Error::io("copy a segment to", &path))?;
        let Range { start, end } = piece.uncopied;
        piece.uncopied = if bytes.start == start { bytes.end..end } else { start..bytes.start };
        if piece.uncopied.is_empty() && piece.pinned.take().is_some() {
            self.pins.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn path(&self, index: usize) -> PathBuf {
        let name = SegmentFileName::new(self.view.segments[index].base_offset(), FileKind::Log);
        self.dir.join(name.to_string())
    }
}

/// Returns the bytes to copy of a sealed segment if the rest of its `offsets` is an accepted loss.
fn intact_bytes(log: &Log, path: &Path, offsets: Range<Offset>) -> Result<Option<u32>> {
    if !log.hosting().is_gap_accepted(Offset::new(offsets.end.get().saturating_sub(1))..offsets.end)
    {
        return Ok(None);
    }
    let (mut next, mut bytes) = (offsets.start, 0);
    if path.try_exists()? {
        let mut walker = BatchWalker::open(path)?.headers_only();
        while let WalkStep::Entry(head) = walker.step()? {
            next = Offset::new(head.last_offset.get().saturating_add(1));
            bytes = walker.position().get();
        }
    }
    Ok(log.hosting().is_gap_accepted(next..offsets.end).then_some(bytes))
}

/// Fails if a log has lost records, so that an incomplete backup does not replace a complete one.
pub(crate) fn refuse_missing(missing: Vec<MissingOffsets>) -> Result<()> {
    missing.into_iter().next().map_or(Ok(()), |first| Err(ReadError::Missing(first).into()))
}
