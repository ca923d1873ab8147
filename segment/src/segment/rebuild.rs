//! Rebuilds a segment's indexes from its log file.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_platform::{Shortage, blocking};
use alluvium_record_format::{CorruptClass, Corruption, Offset, Position};
use alluvium_sparse_index::{
    BatchInfo, BuiltIndexes, IndexBuilder, OffsetEntry, OffsetIndex, TimeIndex,
};
use arc_swap::Guard;

use super::skipping::is_dense;
use super::{Largest, OffsetHints, Segment};
use crate::error::{IoOp, SegmentError};
use crate::headers::{BatchAt, HeaderScan, SCRATCH_BYTES, Step};
use crate::index_slot::IndexSlot;
use crate::names::FileKind;

impl Segment {
    /// Rebuilds the offset and time indexes from the batch headers.
    ///
    /// Returns `false` and does nothing if the segment is active, because its writer maintains the
    /// indexes.
    ///
    /// Checksums are not verified, and an out-of-order batch gets no entry. After a corrupt header,
    /// the scan resumes at the next old index entry that matches the log, so reachable batches stay
    /// reachable. Without such an entry, the rest of the file is not indexed.
    ///
    /// If a shortage prevents writing the files, the indexes stay in memory.
    ///
    /// # Errors
    ///
    /// Returns `Gone` if the log file is missing, `ReadOnly` or `Io`.
    pub fn rebuild_indexes(&self) -> Result<bool, SegmentError> {
        self.dir.lock()?;
        let maintenance = self.maintenance.lock();
        if self.is_active() {
            return Ok(false);
        }
        let old = self.offset_index.get(self.dir.pool(), || self.open_offset_index());
        let old = match old {
            // The old index may be the only way past a corrupt header, so a shortage must wait.
            Err(error) if Shortage::of(&error).is_some() => return Err(error),
            old => old.ok().and_then(Guard::into_inner),
        };
        let built = Rebuild::new(self, old).run()?;
        // Invalidate verified entries, including any that readers verify during the replacement.
        let truncation = self.begin_truncation();
        self.replace_indexes(&built)?;
        drop(truncation);
        drop(maintenance);
        Ok(true)
    }

    /// Returns the offset and time indexes that the batch headers give, and changes no file.
    ///
    /// # Errors
    ///
    /// Returns `Gone` if the log file is missing, or `Io`.
    pub fn derive_indexes(&self) -> Result<BuiltIndexes, SegmentError> {
        Rebuild::new(self, None).run()
    }

    /// Rebuilds the indexes after a reader found a wrong entry. Returns whether to retry the
    /// lookup.
    pub(crate) fn drop_bad_index(&self) -> Result<bool, SegmentError> {
        if self.dir.is_read_only() { Ok(false) } else { self.rebuild_indexes() }
    }

    /// Rebuilds the indexes after a lookup has avoided a wrong entry. That only speeds up later
    /// lookups, so a shortage is no error.
    pub(super) fn repair_for_later_lookups(&self) -> Result<(), SegmentError> {
        match blocking::run(|| self.drop_bad_index()) {
            Err(error) if Shortage::of(&error).is_none() => Err(error),
            _ => Ok(()),
        }
    }

    /// Replaces both indexes. The caller holds `maintenance`, and the segment has no writer.
    pub(crate) fn replace_indexes(&self, built: &BuiltIndexes) -> Result<(), SegmentError> {
        self.index_style.store(0, Ordering::Release);
        let replaced = self.replace_offset_index(&built.offset_index);
        let written = match replaced.and_then(|()| self.replace_time_index(&built.time_index)) {
            Err(error) if error.is_lost_index() => self.recreate_indexes(built),
            other => other,
        };
        self.mark_indexes_unsynced();
        self.defer_unless_written(built, written)?;
        self.time_index_watch.reset();
        *self.largest.lock() = Largest::Unknown;
        Ok(())
    }

    /// Rebuilds both indexes of the active segment. Only its writer may call this.
    pub(crate) fn rebuild_active_indexes(&self) -> Result<(), SegmentError> {
        let _maintenance = self.maintenance.lock();
        // The old index is not consulted: reading a mapping whose file shrank raises `SIGBUS`.
        let built = Rebuild::new(self, None).run()?;
        let _truncation = self.begin_truncation();
        self.index_style.store(0, Ordering::Release);
        self.defer_unless_written(&built, self.recreate_indexes(&built))?;
        self.time_index_watch.reset();
        Ok(())
    }

    /// Returns whether a missing index was created empty since the last call.
    pub(crate) fn take_index_created(&self) -> bool {
        self.index_created.load(Ordering::Acquire)
            && self.index_created.swap(false, Ordering::AcqRel)
    }

    pub(super) fn recreate_indexes(&self, built: &BuiltIndexes) -> Result<(), SegmentError> {
        self.check_alive()?;
        self.recreate_index(&self.offset_index, FileKind::OffsetIndex, &built.offset_index)?;
        self.recreate_index(&self.time_index, FileKind::TimeIndex, &built.time_index)
    }

    /// Writes an index to a new inode, so that lookups still using the old mapping are unaffected.
    fn recreate_index<T: Send + Sync + 'static>(
        &self,
        slot: &IndexSlot<T>,
        kind: FileKind,
        bytes: &[u8],
    ) -> Result<(), SegmentError> {
        let mut gate = slot.hold();
        let dir = self.dir.pin();
        let path = dir.join(self.name(kind).to_string());
        if let Err(error) = self.dir.io().remove(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(SegmentError::file(IoOp::Remove, &path, error));
        }
        drop(dir);
        slot.clear_held(&mut gate);
        self.write_index(kind, bytes)?;
        slot.mark_unsynced();
        Ok(())
    }

    /// Rewrites a mapped index in place, so readers briefly see fewer entries. An in-memory copy is
    /// dropped and its file overwritten.
    fn replace_offset_index(&self, bytes: &[u8]) -> Result<(), SegmentError> {
        self.offset_index.drop_if(|hints| hints.mapped().is_none());
        let gate = self.offset_index.hold();
        let open = gate.upgrade();
        let Some(index) = open.as_ref().and_then(|hints| hints.mapped()) else {
            return self.write_index(FileKind::OffsetIndex, bytes);
        };
        index.set_path(self.path(FileKind::OffsetIndex));
        let rewrite = || {
            index.truncate()?;
            index.resize(file_len(bytes))?;
            OffsetIndex::new(self.base, bytes).iter().try_for_each(|entry| index.append(entry))?;
            index.trim_to_valid_size()
        };
        rewrite().map(drop).map_err(SegmentError::index)
    }

    fn replace_time_index(&self, bytes: &[u8]) -> Result<(), SegmentError> {
        self.time_index.drop_if(|hints| hints.mapped().is_none());
        let gate = self.time_index.hold();
        let open = gate.upgrade();
        let Some(index) = open.as_ref().and_then(|hints| hints.mapped()) else {
            return self.write_index(FileKind::TimeIndex, bytes);
        };
        index.set_path(self.path(FileKind::TimeIndex));
        let append = |entry| index.append_final(entry).map(drop);
        let rewrite = || {
            index.truncate()?;
            index.resize(file_len(bytes))?;
            TimeIndex::new(self.base, bytes).iter().try_for_each(append)?;
            index.trim_to_valid_size()
        };
        rewrite().map(drop).map_err(SegmentError::index)
    }

    fn write_index(&self, kind: FileKind, bytes: &[u8]) -> Result<(), SegmentError> {
        let dir = self.dir.pin();
        let path = dir.join(self.name(kind).to_string());
        let io = self.dir.io();
        let named = &|| path.clone();
        let fail = |op| {
            let path: &Path = &path;
            move |source| SegmentError::file(op, path, source)
        };
        let file = match io.open(&path, true) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let created = io.create_new(&path);
                self.dir.names_changed();
                created.map_err(fail(IoOp::Create))?
            }
            other => other.map_err(fail(IoOp::Open))?,
        };
        io.write_all(&file, named, bytes, 0).map_err(fail(IoOp::Write))?;
        io.set_len(&file, named, file_len(bytes).into()).map_err(fail(IoOp::SetLen))
    }

    /// Visits batch headers until `take` returns false, the file ends or a header is corrupt.
    ///
    /// Returns the corruption, if any. An incomplete final batch counts as corruption.
    pub(crate) fn for_each_batch(
        &self,
        mut take: impl FnMut(&BatchAt) -> bool,
    ) -> Result<Option<Corruption>, SegmentError> {
        let file = self.log_file()?;
        let path = || self.path(FileKind::Log);
        let range = (0, self.size_bytes());
        let mut scan = HeaderScan::new(self.dir.io(), &file, &path, range, SCRATCH_BYTES);
        loop {
            match scan.step()? {
                Step::Batch(batch) if take(&batch) => {}
                Step::Batch(_) | Step::End => return Ok(None),
                Step::Damage(damage) => return Ok(Some(damage)),
            }
        }
    }

    /// Returns whether the offset index has one entry per append call, as old brokers wrote it.
    ///
    /// Each entry must point at a batch and hold an offset of a batch before the next entry. That
    /// need not be its last offset: `docs/format/offset-index.md#older-brokers`.
    pub(crate) fn every_entry_is_in_its_append(&self) -> Result<bool, SegmentError> {
        let guard = self.offset_hints()?;
        let Some(hints) = guard.as_ref() else { return Ok(false) };
        let mut index = 0;
        let mut next = hints.entry(0);
        let mut open: Option<Offset> = None;
        let mut valid = true;
        let damage = self.for_each_batch(|batch| {
            if let Some(entry) = next
                && entry.position <= batch.position
            {
                // A batch must have contained the previous entry's offset by now.
                valid &= open.is_none()
                    && entry.position == batch.position
                    && batch.base_offset <= entry.offset;
                index += 1;
                next = hints.entry(index);
                open = Some(entry.offset);
            }
            open.take_if(|offset| may_be_indexed(batch, *offset));
            valid
        })?;
        let whole = damage.is_none_or(|damage| damage.class() == CorruptClass::Incomplete);
        Ok(valid && whole && open.is_none() && next.is_none())
    }
}

/// Returns whether a broker can have indexed `batch` by `offset`. Only a batch that compaction has
/// thinned can have its last record in the middle.
fn may_be_indexed(batch: &BatchAt, offset: Offset) -> bool {
    let is_inside = (batch.base_offset..batch.last_offset).contains(&offset);
    offset == batch.last_offset || offset == batch.base_offset || (is_inside && !is_dense(batch))
}

/// The state of an index rebuild.
struct Rebuild<'s> {
    segment: &'s Segment,
    builder: IndexBuilder,
    /// The offset after the last accepted batch.
    next_offset: Offset,
    /// The previous index, if readable. `slot` is its next unvisited entry.
    old: Option<Arc<OffsetHints>>,
    slot: usize,
}

impl<'s> Rebuild<'s> {
    fn new(segment: &'s Segment, old: Option<Arc<OffsetHints>>) -> Self {
        Self {
            segment,
            builder: IndexBuilder::new(segment.base, segment.config().index_interval_bytes),
            next_offset: segment.base,
            old,
            slot: 0,
        }
    }

    fn run(mut self) -> Result<BuiltIndexes, SegmentError> {
        if self.segment.skips_corruption() {
            return self.segment.index_valid_batches();
        }
        let file = self.segment.log_file()?;
        let (mut at, mut resumed) = (Position::new(0), None);
        loop {
            at = self.walk(&file, at, resumed)?;
            resumed = self.entry_after(at);
            match resumed {
                Some(entry) => at = entry.position,
                // `finish` only rejects a decreasing time entry, which the builder never produces.
                None => return Ok(self.builder.finish().unwrap_or_default()),
            }
        }
    }

    /// Indexes batches starting at `at` and returns the position after the last one.
    ///
    /// Stops immediately if the first batch does not match the `resumed` entry.
    fn walk(
        &mut self,
        file: &File,
        mut at: Position,
        mut resumed: Option<OffsetEntry>,
    ) -> Result<Position, SegmentError> {
        let segment = self.segment;
        let path = || segment.path(FileKind::Log);
        let range = (at.get(), segment.size_bytes());
        let mut scan = HeaderScan::new(segment.dir.io(), file, &path, range, SCRATCH_BYTES);
        while let Step::Batch(batch) = scan.step()? {
            let entry = resumed.take();
            if entry.is_some_and(|entry| !self.is_of(entry, &batch)) {
                break;
            }
            if entry.is_some() {
                self.builder.make_next_due();
            }
            self.take(&batch);
            at = batch.end();
        }
        Ok(at)
    }

    fn take(&mut self, batch: &BatchAt) {
        if batch.last_offset < self.next_offset {
            return;
        }
        // An offset that the index cannot represent is skipped without affecting later batches.
        if self.builder.push(batch_info(batch)).is_ok() {
            self.next_offset = batch.next_offset();
        }
    }

    /// Returns the next old index entry that points after `at` and inside the log file.
    fn entry_after(&mut self, at: Position) -> Option<OffsetEntry> {
        let old = self.old.as_ref()?;
        let end = self.segment.size_bytes();
        loop {
            let entry = old.entry(self.slot)?;
            self.slot += 1;
            if entry.position > at && entry.position.get() < end {
                return Some(entry);
            }
        }
    }

    /// Returns whether the entry describes `batch`, or an append call that began with it.
    fn is_of(&self, entry: OffsetEntry, batch: &BatchAt) -> bool {
        (self.next_offset..=entry.offset).contains(&batch.base_offset)
    }
}

/// Returns the length of an index file with this content.
fn file_len(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

/// Extracts the batch fields that determine index entries.
pub(crate) fn batch_info(batch: &BatchAt) -> BatchInfo {
    BatchInfo::new(batch.last_offset, batch.position, batch.size_bytes, batch.max_timestamp)
}
