//! Recovers one segment: scans it, truncates it if needed, and rebuilds its indexes.

use std::ops::Bound;

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, SegmentFileName};

use super::segment_scan::{Found, Stop};
use super::snapshots::Scratch;
use super::{Change, LoadError, Loader, Reason, RecoveredSegment};
use crate::replay::{Replay, rebuild};
use crate::{FileError, ProducerState, SnapshotStore};

/// The action to take on a corrupt batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnCorruption {
    /// Truncate the segment, which is unflushed or active.
    Truncate,
    /// Keep the flushed segment unchanged, and index the readable batches.
    Keep,
}

/// A request to recover one segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    pub(super) base: Offset,
    pub(super) reason: Reason,
    pub(super) policy: OnCorruption,
}

/// The outcome of a recovery.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recovered {
    /// The segment was not truncated.
    Whole,
    /// The segment was truncated and all later segments were removed.
    Truncated,
    /// An offset overflows, so the segment must be split.
    Overflow(Offset),
}

impl Loader<'_> {
    /// Recovers a segment. Removes all later segments if it is truncated.
    pub(super) fn recover(&mut self, recovery: Recovery) -> Result<Recovered, LoadError> {
        let log = SegmentFileName::new(recovery.base, FileKind::Log);
        let mut state = if self.is_trusted(recovery) {
            self.state_at(recovery.base)?
        } else {
            let mut state = ProducerState::new(self.config.producers);
            match self.prefix_of(recovery) {
                Some(prefix) => self
                    .remove_snapshots_after(
                        prefix.point.offset(),
                        "the snapshot is past the resume point",
                    )
                    .map_err(|e| self.failed(e))?,
                None => self.replay(&mut state, recovery.base, false)?,
            }
            state
        };
        let file = self.directory.open_log(log).map_err(|e| self.failed(e))?;
        let found = self.scan_segment(recovery, &file, &mut state).map_err(|e| self.failed(e))?;
        match found.stop {
            Some(Stop::Interrupted) => {
                return Err(LoadError::Interrupted { dir: self.directory.path().clone() });
            }
            Some(Stop::Overflow(offset)) => return Ok(Recovered::Overflow(offset)),
            _ => {}
        }
        self.apply_scan(recovery, &found, state, file.len())
    }

    /// Applies the result of a scan to the segment's files.
    fn apply_scan(
        &mut self,
        recovery: Recovery,
        found: &Found,
        mut state: ProducerState,
        file_bytes: u32,
    ) -> Result<Recovered, LoadError> {
        let base = recovery.base;
        let is_shortened =
            found.kept_bytes < file_bytes && recovery.policy == OnCorruption::Truncate;
        let is_truncated = is_shortened && !found.is_excess;
        let ends_log = is_truncated
            || self.is_interrupted_roll(recovery, found).map_err(|e| self.failed(e))?;
        // As in Kafka, the snapshot at a removed segment's base offset is deleted with it. The
        // final replay then restores five batches per producer instead of one.
        let drops_snapshot = is_truncated && self.directory.bases().contains(&found.next_offset);
        if is_shortened && found.resumed_at.is_none() {
            self.directory
                .forget_prefix(base, found.truncation_reason())
                .map_err(|e| self.failed(e))?;
        }
        if is_truncated {
            tracing::warn!(
                base_offset = base.get(),
                kept_bytes = found.kept_bytes,
                next_offset = found.next_offset.get(),
                "Corruption found in segment, Truncating segment"
            );
            // First, so that a full disk fails the load before anything is removed.
            let log = SegmentFileName::new(base, FileKind::Log);
            self.directory
                .quarantine_tail(log, found.kept_bytes, found.truncation_reason())
                .map_err(|e| self.failed(e))?;
        }
        if ends_log {
            // Before truncating, so that a crash cannot leave an undetectable gap.
            self.remove_segments_after(base, Reason::AfterCut(found.next_offset))?;
        }
        let is_walked = is_shortened || found.kept_bytes == file_bytes;
        self.write_indexes(recovery, found, is_walked).map_err(|e| self.failed(e))?;
        if is_shortened {
            self.truncate(base, file_bytes, found).map_err(|e| self.failed(e))?;
        }
        if !self.is_trusted(recovery) {
            if !drops_snapshot {
                state.take_snapshot(&mut self.directory, true).map_err(|e| self.failed(e))?;
            }
        } else if found.is_whole() && base >= self.log_start_offset {
            self.carried_state = Some((base, state));
        }
        // A scan that stopped at kept corruption has not seen the end of the segment.
        if recovery.policy == OnCorruption::Truncate {
            self.note_end(base, found.next_offset);
        }
        self.note_corruption(base, found);
        let kept_bytes = if is_shortened { found.kept_bytes } else { file_bytes };
        let file_bytes = if found.is_excess { kept_bytes } else { file_bytes };
        self.report.recovered.push(RecoveredSegment {
            base_offset: base,
            file_bytes: file_bytes.into(),
            kept_bytes: kept_bytes.into(),
            skipped_bytes: found.skipped_bytes().into(),
            batch_count: found.batch_count,
            next_offset: found.next_offset,
            damage: found.damage,
            has_gap: found.has_gap,
        });
        Ok(if ends_log { Recovered::Truncated } else { Recovered::Whole })
    }

    /// Returns whether the segment was flushed, so that its leader epochs and the later snapshots
    /// remain valid. The final pass trims both after a truncation.
    pub(super) fn is_trusted(&self, recovery: Recovery) -> bool {
        self.config.clean_shutdown || recovery.policy == OnCorruption::Keep
    }

    /// Writes the indexes that differ. If the scan stopped early, readable indexes are kept,
    /// because they still reach the batches after the corruption.
    fn write_indexes(
        &mut self,
        recovery: Recovery,
        found: &Found,
        is_walked: bool,
    ) -> Result<(), FileError> {
        // The offset index is written last, because its absence triggers a rebuild.
        let files = [
            (FileKind::TimeIndex, &found.indexes.time_index),
            (FileKind::TransactionIndex, &found.aborted),
            (FileKind::OffsetIndex, &found.indexes.offset_index),
        ];
        for (kind, bytes) in files {
            let name = SegmentFileName::new(recovery.base, kind);
            let kept = found.resumed_at.map_or(0, |it| it.bytes_of(name));
            if kept > 0 && kind != FileKind::TransactionIndex {
                self.directory.write_index_tail(name, kept, bytes)?;
                continue;
            }
            let exists = self.directory.has(recovery.base, kind);
            // A corrupt batch may be an abort marker, which only the existing index records.
            let may_lack_aborts = kind == FileKind::TransactionIndex
                && recovery.policy == OnCorruption::Keep
                && found.damage.is_some();
            if (!is_walked || may_lack_aborts) && exists && self.is_readable(name)? {
                continue;
            }
            // A segment without aborted transactions has no such file.
            let is_needed = exists || kind != FileKind::TransactionIndex || !bytes.is_empty();
            let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            let is_same = exists
                && self.directory.len(name)? == len
                && self.directory.read(name, len)? == *bytes;
            if is_needed && !is_same {
                if found.resumed_at.is_none() {
                    self.directory.forget_prefix(recovery.base, recovery.reason)?;
                }
                let sync = self.is_trusted(recovery);
                self.directory.write_or_defer(name, bytes.clone(), recovery.reason, sync)?;
            }
        }
        Ok(())
    }

    /// Returns whether an index is well-formed. Its entries may still be wrong.
    fn is_readable(&mut self, index: SegmentFileName) -> Result<bool, FileError> {
        match index.kind {
            FileKind::TransactionIndex => {
                self.directory.is_txn_index_valid(index.offset, Offset::MAX)
            }
            FileKind::TimeIndex => Ok(!self.directory.is_time_index_torn(index.offset)?),
            _ => self.directory.is_offset_index_whole(index),
        }
    }

    fn truncate(&mut self, base: Offset, file_bytes: u32, found: &Found) -> Result<(), FileError> {
        let change = Change::Cut {
            file: SegmentFileName::new(base, FileKind::Log),
            from_bytes: file_bytes.into(),
            to_bytes: found.kept_bytes.into(),
        };
        if self.config.keeps_corruption() {
            // Old bytes that reappeared inside a torn write would pass for corruption.
            return self.directory.change_synced(change, found.truncation_reason());
        }
        self.directory.change(change, found.truncation_reason())
    }

    pub(super) fn remove_snapshots_after(
        &mut self,
        offset: Offset,
        why: &'static str,
    ) -> Result<(), FileError> {
        let later = self.directory.offsets().range((Bound::Excluded(offset), Bound::Unbounded));
        later
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|it| self.directory.remove(it, why))
    }

    /// Rebuilds producer state up to `end`.
    pub(super) fn replay(
        &mut self,
        state: &mut ProducerState,
        end: Offset,
        is_clean: bool,
    ) -> Result<(), LoadError> {
        let bases = self.directory.shared_bases();
        let mut replay = Replay::new(self.log_start_offset, end, self.config.now);
        replay.is_clean = is_clean;
        let mut open = |directory: &mut super::directory::Directory, base: Offset| {
            directory.open_log(SegmentFileName::new(base, FileKind::Log)).map(Some)
        };
        let mut warn = |warning| self.report.warn(warning);
        rebuild(
            state,
            &mut self.directory,
            &bases,
            (&replay, self.config.keeps_corruption()),
            &mut open,
            &mut warn,
        )
        .map_err(|e| LoadError::file(self.directory.path(), e))
    }

    /// Returns the producer state at `base` without changing any snapshot. Continues from the
    /// previous segment's scan if possible, which avoids quadratic time in a log without snapshots.
    fn state_at(&mut self, base: Offset) -> Result<ProducerState, LoadError> {
        let bases = self.directory.shared_bases();
        let before = bases.iter().take(bases.partition_point(|it| *it < base)).next_back().copied();
        let walked = self.carried_state.take().filter(|(walked, _)| Some(*walked) == before);
        if let Some((walked, mut state)) = walked {
            let newer = (Bound::Excluded(walked), Bound::Included(base));
            if self.config.rebuild_indexes || self.directory.offsets().range(newer).next().is_none()
            {
                state.set_map_end_offset(base);
                return Ok(state);
            }
        }
        let mut state = ProducerState::new(self.config.producers);
        self.replay_read_only(&mut state, base)?;
        Ok(state)
    }

    /// Like [`replay`](Self::replay), but changes no snapshot.
    fn replay_read_only(
        &mut self,
        state: &mut ProducerState,
        end: Offset,
    ) -> Result<(), LoadError> {
        let bases = self.directory.shared_bases();
        let replay = Replay::new(self.log_start_offset, end, self.config.now);
        let mut open = |scratch: &mut Scratch<'_>, base: Offset| {
            scratch.directory.open_log(SegmentFileName::new(base, FileKind::Log)).map(Some)
        };
        let mut scratch = Scratch::new(&mut self.directory);
        let mut warn = |warning| self.report.warn(warning);
        rebuild(
            state,
            &mut scratch,
            &bases,
            (&replay, self.config.keeps_corruption()),
            &mut open,
            &mut warn,
        )
        .map_err(|e| LoadError::file(self.directory.path(), e))
    }
}
