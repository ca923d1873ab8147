//! Recovery of one segment: every batch is looked at, what is unsound goes, indexes are made new.

use std::ops::Bound;

use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, SegmentFileName};

use super::segment_scan::{Found, Stop};
use super::snapshots::Scratch;
use super::{Change, LoadError, Loader, Reason, RecoveredSegment};
use crate::replay::{Replay, rebuild};
use crate::{FileError, ProducerState, SnapshotStore};

/// What becomes of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    /// The file is cut there: the bytes were not synced.
    Cut,
    /// The bytes stay, as they were synced once. Indexes cover what can be walked.
    Keep,
}

/// Why a segment is recovered, and how.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    pub(super) base: Offset,
    pub(super) reason: Reason,
    pub(super) damage: Damage,
}

/// The outcome of a recovery.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recovered {
    /// The segment is sound now and was not cut.
    Whole,
    /// The segment was cut: whatever follows it must go.
    Cut,
    /// An offset does not fit, so the segment must be split.
    Overflow(Offset),
}

impl Loader<'_> {
    /// Recovers a segment, and removes those behind it if it is cut.
    pub(super) fn recover(&mut self, recovery: Recovery) -> Result<Recovered, LoadError> {
        let log = SegmentFileName::new(recovery.base, FileKind::Log);
        let mut state = if self.is_trusted(recovery) {
            self.state_aside(recovery.base)?
        } else {
            let mut state = ProducerState::new(self.config.producers);
            self.replay(&mut state, recovery.base, false)?;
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
        self.settle(recovery, &found, state, file.len())
    }

    /// Brings the files of a segment to what its walk has found.
    fn settle(
        &mut self,
        recovery: Recovery,
        found: &Found,
        mut state: ProducerState,
        file_bytes: u32,
    ) -> Result<Recovered, LoadError> {
        let base = recovery.base;
        let is_cut = found.kept_bytes < file_bytes && recovery.damage == Damage::Cut;
        // The snapshot at the base of a segment goes with the segment, also one just taken: the
        // load ends with a replay that knows more than one batch of each producer.
        let goes = is_cut && self.directory.bases().contains(&found.next_offset);
        if is_cut {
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
            // Before the cut: a crash between must not leave a hole that looks sound.
            self.remove_behind(base, Reason::AfterCut(found.next_offset))?;
        }
        let is_walked = is_cut || found.kept_bytes == file_bytes;
        self.write_indexes(recovery, found, is_walked).map_err(|e| self.failed(e))?;
        if is_cut {
            self.cut(base, file_bytes, found).map_err(|e| self.failed(e))?;
        }
        if !self.is_trusted(recovery) {
            if !goes {
                state.take_snapshot(&mut self.directory, true).map_err(|e| self.failed(e))?;
            }
        } else if found.is_whole() && base >= self.log_start_offset {
            self.aside = Some((base, state));
        }
        // A scan that stopped at kept corruption has not seen the end of the segment.
        if recovery.damage == Damage::Cut {
            self.note_end(base, found.next_offset);
        }
        let kept_bytes = if is_cut { found.kept_bytes } else { file_bytes };
        self.report.recovered.push(RecoveredSegment {
            base_offset: base,
            file_bytes: file_bytes.into(),
            kept_bytes: kept_bytes.into(),
            batch_count: found.batch_count,
            next_offset: found.next_offset,
            damage: found.damage,
        });
        Ok(if is_cut { Recovered::Cut } else { Recovered::Whole })
    }

    /// Whether the segment was synced once. Then the epochs of its batches are known, and the
    /// snapshots behind it are as good as before; a cut is seen to at the end of the load.
    pub(super) fn is_trusted(&self, recovery: Recovery) -> bool {
        self.config.clean_shutdown || recovery.damage == Damage::Keep
    }

    /// Writes the indexes where they differ. Behind damage that no walk passes, those that are
    /// there know more than what was found: they stay.
    fn write_indexes(
        &mut self,
        recovery: Recovery,
        found: &Found,
        is_walked: bool,
    ) -> Result<(), FileError> {
        // The offset index last: it is the one that a later start misses.
        let files = [
            (FileKind::TimeIndex, &found.indexes.time_index),
            (FileKind::TransactionIndex, &found.aborted),
            (FileKind::OffsetIndex, &found.indexes.offset_index),
        ];
        for (kind, bytes) in files {
            let name = SegmentFileName::new(recovery.base, kind);
            let is_there = self.directory.has(recovery.base, kind);
            // A corrupt batch may be an abort marker, which only the existing index records.
            let may_lack_aborts = kind == FileKind::TransactionIndex
                && recovery.damage == Damage::Keep
                && found.damage.is_some();
            if (!is_walked || may_lack_aborts) && is_there && self.is_readable(name)? {
                continue;
            }
            // A segment without aborted transactions has no such file.
            let is_needed = is_there || kind != FileKind::TransactionIndex || !bytes.is_empty();
            let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            let is_same = is_there
                && self.directory.len(name)? == len
                && self.directory.read(name, len)? == *bytes;
            if is_needed && !is_same {
                let sync = self.is_trusted(recovery);
                self.directory.write(name, bytes.clone(), recovery.reason, sync)?;
            }
        }
        Ok(())
    }

    /// Whether the entries of an index can be read, right or wrong.
    fn is_readable(&mut self, index: SegmentFileName) -> Result<bool, FileError> {
        match index.kind {
            FileKind::TransactionIndex => self.directory.is_txn_index_sound(index.offset),
            FileKind::TimeIndex => Ok(!self.directory.is_time_index_cut(index.offset)?),
            _ => self.directory.is_offset_index_whole(index),
        }
    }

    fn cut(&mut self, base: Offset, file_bytes: u32, found: &Found) -> Result<(), FileError> {
        let change = Change::Cut {
            file: SegmentFileName::new(base, FileKind::Log),
            from_bytes: file_bytes.into(),
            to_bytes: found.kept_bytes.into(),
        };
        self.directory.change(change, found.truncation_reason())
    }

    /// Rebuilds producer state up to an offset, with what is loaded so far.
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
        rebuild(state, &mut self.directory, &bases, &replay, &mut open, &mut warn)
            .map_err(|e| LoadError::file(self.directory.path(), e))
    }

    /// The producers at the base of a segment, the snapshots left as they are. What the walk over
    /// the segment before it came to is taken up: without snapshots, each segment would have all
    /// before it read again.
    fn state_aside(&mut self, base: Offset) -> Result<ProducerState, LoadError> {
        let bases = self.directory.shared_bases();
        let before = bases.iter().take(bases.partition_point(|it| *it < base)).next_back().copied();
        let walked = self.aside.take().filter(|(walked, _)| Some(*walked) == before);
        if let Some((walked, mut state)) = walked {
            let newer = (Bound::Excluded(walked), Bound::Included(base));
            if self.config.rebuild_indexes || self.directory.offsets().range(newer).next().is_none()
            {
                state.set_map_end_offset(base);
                return Ok(state);
            }
        }
        let mut state = ProducerState::new(self.config.producers);
        self.replay_aside(&mut state, base)?;
        Ok(state)
    }

    /// As [`replay`](Self::replay), leaving the snapshots as they are.
    fn replay_aside(&mut self, state: &mut ProducerState, end: Offset) -> Result<(), LoadError> {
        let bases = self.directory.shared_bases();
        let replay = Replay::new(self.log_start_offset, end, self.config.now);
        let mut open = |scratch: &mut Scratch<'_>, base: Offset| {
            scratch.directory.open_log(SegmentFileName::new(base, FileKind::Log)).map(Some)
        };
        let mut scratch = Scratch::new(&mut self.directory);
        let mut warn = |warning| self.report.warn(warning);
        rebuild(state, &mut scratch, &bases, &replay, &mut open, &mut warn)
            .map_err(|e| LoadError::file(self.directory.path(), e))
    }
}
