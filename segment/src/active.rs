//! The single writer of a segment.

mod append;
mod deferred;
mod open;
mod preallocation;
mod roll;
mod time_entries;
mod truncate;

use std::sync::Arc;

use alluvium_platform::Shortage;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_sparse_index::{DueEntries, IndexError, IndexRule, Refusal};

use crate::config::SegmentConfig;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;
use crate::segment::{OffsetHints, Segment, TimeHints};

use preallocation::Preallocation;
pub(crate) use preallocation::has_blocks_ahead;
pub use roll::{RollInput, RollReason};

/// The creation time and jitter that govern a segment's time-based roll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Birth {
    /// The time at which the segment was created or opened.
    pub now: Timestamp,
    /// Milliseconds by which the segment rolls early (`segment.jitter.ms`). Choose it randomly per
    /// segment so that logs do not all roll at once.
    pub roll_jitter_ms: i64,
}

impl Birth {
    /// Creates the value for a segment created or opened at `now`, without jitter.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self { now, roll_jitter_ms: 0 }
    }

    /// Sets the jitter.
    #[must_use]
    pub const fn roll_jitter_ms(self, ms: i64) -> Self {
        Self { roll_jitter_ms: ms, ..self }
    }
}

/// The single writer of a segment.
///
/// Readers share the underlying [`Segment`] and do not block on appends. Dropping the writer
/// without calling [`ActiveSegment::seal`] leaves the files as a crash would. Preallocated blocks
/// then remain until recovery or the next seal.
///
/// # Examples
///
/// ```
/// # use alluvium_record_format::*;
/// # use alluvium_segment::*;
/// # let log_dir = tempfile::tempdir()?;
/// # let (lock, path) = (DirLock::acquire(log_dir.path())?, log_dir.path().join("orders-0"));
/// # std::fs::create_dir(&path)?;
/// # let dir = PartitionDir::open(&path, &lock, &FilePool::new(8))?;
/// let (base, now) = (Offset::new(0), Timestamp::new(1_700_000_000_000));
/// let mut active = ActiveSegment::create(&dir, base, SegmentConfig::new(), Birth::at(now))?;
/// let mut batch = BatchBuilder::new(BatchSettings::new(base));
/// batch.append(&SimpleRecord::new().timestamp(now).value(b"hello"))?;
/// active.append(batch.finish()?)?;
/// assert_eq!(active.next_offset(), Offset::new(1));
///
/// active.seal()?.flush()?;
/// dir.sync_names()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "LogSegment")]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct ActiveSegment {
    segment: Arc<Segment>,
    config: SegmentConfig,
    birth: Birth,
    first_timestamp: FirstTimestamp,
    rule: IndexRule,
    /// The last offset of the last batch.
    last_offset: Option<Offset>,
    indexes: Option<Indexes>,
    /// Whether both indexes had room at the last check, with no entry added since.
    indexes_have_room: bool,
    /// Whether an index is missing entries, so that sealing must rebuild both.
    needs_reindex: bool,
    /// The size of the segment when this writer opened it.
    reopened_at: u32,
    /// Whether appends bypass the page cache.
    uncached: bool,
    preallocation: Preallocation,
    /// Whether a shortage kept the file from being truncated to the segment's size.
    has_excess: bool,
    /// Whether the writer has been idle since its last write.
    was_idle: bool,
    /// Whether this writer has appended only magic 0 and 1 messages, starting at position 0.
    is_legacy: bool,
    trimmed: Trimmed,
    /// A reusable buffer for the index entries of one append.
    due: Vec<DueEntries>,
}

impl std::fmt::Debug for ActiveSegment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ActiveSegment")
            .field("segment", &self.segment)
            .field("next_offset", &self.next_offset())
            .finish_non_exhaustive()
    }
}

/// The files that have their final content and length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trimmed {
    Nothing,
    Indexes,
    All,
}

/// The largest timestamp of the first batch.
#[derive(Clone, Copy, Debug)]
enum FirstTimestamp {
    /// Not read from the file yet.
    Unknown,
    Known(Option<Timestamp>),
}

/// The active segment's open, writable indexes.
#[derive(Clone, Debug)]
struct Indexes {
    offset: Arc<OffsetHints>,
    time: Arc<TimeHints>,
}

impl Indexes {
    fn trim(&self) -> Result<(), SegmentError> {
        if let Some(offset) = self.offset.mapped() {
            offset.trim_to_valid_size().map_err(SegmentError::index)?;
        }
        if let Some(time) = self.time.mapped() {
            time.trim_to_valid_size().map_err(SegmentError::index)?;
        }
        Ok(())
    }
}

impl ActiveSegment {
    /// Writes the final time index entry and trims all files to their content.
    ///
    /// Does not sync. Readers continue with the same [`Segment`].
    ///
    /// Source: `LogSegment.onBecomeInactiveSegment` in Kafka; `docs/format/segment.md#seal`.
    ///
    /// # Errors
    ///
    /// Returns `Io` or `Index`, leaving the files as a crash would.
    pub fn seal(mut self) -> Result<Arc<Segment>, SegmentError> {
        self.prepare_seal()?;
        let segment = Arc::clone(&self.segment);
        let lag = self.needs_reindex;
        drop(self);
        match if lag { segment.rebuild_indexes().map(drop) } else { Ok(()) } {
            Err(error) if Shortage::of(&error).is_none() => Err(error),
            // Missing entries only slow lookups down.
            _ => Ok(segment),
        }
    }

    /// Performs the steps of [`seal`](Self::seal) that can hit a [`Shortage`], and keeps the
    /// writer so that they can be retried. A later append makes the segment active again.
    ///
    /// # Errors
    ///
    /// Returns `Io` or `Index`.
    pub fn prepare_seal(&mut self) -> Result<(), SegmentError> {
        if self.trimmed == Trimmed::Nothing {
            self.with_index_repair(Self::seal_indexes)?;
            self.trimmed = Trimmed::Indexes;
            self.segment.mark_indexes_unsynced();
        }
        if self.trimmed == Trimmed::Indexes {
            self.trim_log()?;
            self.trimmed = Trimmed::All;
        }
        Ok(())
    }

    /// Makes all appends durable, including the directory entry of a new segment.
    ///
    /// # Errors
    ///
    /// See [`Segment::flush`] and [`PartitionDir::sync_names`](crate::PartitionDir::sync_names).
    pub fn flush(&self) -> Result<(), SegmentError> {
        self.segment.flush()?;
        self.segment.dir().sync_names()
    }

    /// Returns the segment, to be shared with readers.
    #[must_use]
    pub const fn segment(&self) -> &Arc<Segment> {
        &self.segment
    }

    /// Returns the offset after the last batch, or the base offset if the segment is empty.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        let after = |last: Offset| Offset::new(last.get().saturating_add(1));
        self.last_offset.map_or(self.segment.base_offset(), after)
    }

    /// Returns the segment's config.
    #[must_use]
    pub const fn config(&self) -> SegmentConfig {
        self.config
    }

    /// Returns whether this writer has changed no file, so that a segment that was sealed when it
    /// was reopened can be dropped without sealing it again.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.indexes.is_none()
            && self.config.preallocate_bytes.is_none()
            && self.segment.size_bytes() == self.reopened_at
            && !(self.has_excess || self.needs_reindex)
    }

    /// Lets [`Segment::close_files`] unmap the indexes. The next append opens them again, and
    /// returns `Corrupt` if another program has shortened the log file meanwhile.
    ///
    /// # Errors
    ///
    /// Returns `Index` if an index cannot be trimmed to its entries.
    pub fn release_indexes(&mut self) -> Result<(), SegmentError> {
        (self.indexes_have_room, self.was_idle) = (false, true);
        // Reopening a padded index would have to infer the number of its entries.
        self.indexes.take().as_ref().map_or(Ok(()), Indexes::trim)?;
        self.segment.unpin_indexes();
        Ok(())
    }

    /// Appends the final time index entry and trims both indexes.
    fn trim_indexes(&mut self) -> Result<(), SegmentError> {
        let is_new = self.indexes.is_none() && self.reopened_at == 0 && !self.needs_reindex;
        if is_new && self.segment.seal_empty_indexes(self.rule.max_timestamp()) {
            return Ok(());
        }
        let indexes = self.indexes()?.clone();
        if let (Some(time), Some(entry)) = (indexes.time.mapped(), self.rule.max_timestamp()) {
            match time.append_final(entry) {
                Err(error) if error.refusal().is_some() => self.needs_reindex = true,
                other => drop(other.map_err(SegmentError::index)?),
            }
        }
        indexes.trim()
    }

    /// Runs `operation`. If it finds an index file lost, rebuilds both indexes and runs it again.
    fn with_index_repair<T>(
        &mut self,
        operation: impl Fn(&mut Self) -> Result<T, SegmentError>,
    ) -> Result<T, SegmentError> {
        operation(self).or_else(|error| {
            self.repair_lost_index(error)?;
            operation(self)
        })
    }

    /// Rebuilds both indexes if `error` reports a lost index file. Otherwise returns `error`.
    fn repair_lost_index(&mut self, error: SegmentError) -> Result<(), SegmentError> {
        // If the `.log` file is missing too, the directory has failed.
        if !error.is_lost_index() || !self.segment.path(FileKind::Log).exists() {
            return Err(error);
        }
        self.indexes = None;
        self.indexes_have_room = false;
        self.segment.rebuild_active_indexes()
    }

    /// Returns the indexes, opening or creating them with room for appends.
    fn indexes(&mut self) -> Result<&Indexes, SegmentError> {
        if self.indexes.is_none() {
            self.indexes = Some(self.with_index_repair(|this| this.open_indexes())?);
            // An empty index in place of a lost one is correct but slow, so sealing rebuilds it.
            self.needs_reindex |= self.segment.take_index_created() && self.reopened_at > 0;
            self.restore_lost_time_entries();
        }
        self.indexes
            .as_ref()
            .ok_or_else(|| SegmentError::Gone { path: self.segment.path(FileKind::OffsetIndex) })
    }

    fn open_indexes(&self) -> Result<Indexes, SegmentError> {
        let (offset, time) = self.segment.pin_indexes()?;
        let max_bytes = self.config.max_index_bytes;
        if let Some(index) = offset.mapped() {
            has_room(index.set_capacity(max_bytes))?;
        }
        if let Some(index) = time.mapped() {
            has_room(index.set_capacity(max_bytes))?;
        }
        Ok(Indexes { offset, time })
    }

    /// Truncates the log file after the last batch, releasing preallocated space.
    fn trim_log(&mut self) -> Result<(), SegmentError> {
        let segment = &self.segment;
        // Hold the file so that a concurrent sync by the pool cannot mark the truncation durable.
        let file = segment.log_for_write()?;
        let path = segment.path(FileKind::Log);
        let size = u64::from(segment.size_bytes());
        let found = file.metadata().map_err(|e| SegmentError::file(IoOp::Stat, &path, e))?;
        // Extending a file that another program has shortened would disguise the loss.
        if found.len() < size
            || (found.len() == size && !self.preallocation.may_have_blocks(&found))
        {
            return Ok(());
        }
        let cut = segment.dir().io().set_len(&file, &|| path.clone(), size);
        segment.log().mark_unsynced();
        drop(file);
        cut.map_err(|source| SegmentError::file(IoOp::SetLen, &path, source))?;
        (self.preallocation, self.has_excess) = (Preallocation::of(&self.config), false);
        Ok(())
    }
}

impl Drop for ActiveSegment {
    fn drop(&mut self) {
        self.indexes = None;
        self.segment.unpin_indexes();
        self.segment.set_written_end(self.next_offset());
        self.segment.release();
    }
}

/// Checks the result of a resize. An index already larger than the maximum is simply full.
fn has_room(resized: Result<(), IndexError>) -> Result<(), SegmentError> {
    match resized {
        Err(error) if !matches!(error.refusal(), Some(Refusal::Length { .. })) => {
            Err(SegmentError::index(error))
        }
        _ => Ok(()),
    }
}
