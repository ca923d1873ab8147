//! Splits segments with overflowing offsets, which old Kafka cleaners could produce.

use alluvium_record_format::{CorruptKind, Corruption, Offset};
use alluvium_segment::{FileKind, SegmentFileName};

use super::neighbours::Neighbours;
use super::recover::OnCorruption;
use super::{Change, LoadError, Loader, Reason, Warning, apply};
use crate::FileError;
use crate::scan::{LogFile, Step, Walk};

impl Loader<'_> {
    /// Splits a segment at each overflowing offset. Returns `false` if corruption prevents it.
    ///
    /// The overflow may itself be corruption. If truncation is allowed, this verifies the
    /// overflowing batches first, and the truncated segment may no longer need a split.
    pub(super) fn split(
        &mut self,
        base: Offset,
        overflow: Offset,
        policy: OnCorruption,
    ) -> Result<bool, LoadError> {
        let reason = Reason::OffsetOverflow(overflow);
        let log = SegmentFileName::new(base, FileKind::Log);
        let file = self.directory.open_log(log).map_err(|e| self.failed(e))?;
        let bases = self.directory.bases();
        let range = (base, bases.into_iter().find(|next| *next > base));
        let neighbours = self.neighbours(base, &file).map_err(|e| self.failed(e))?;
        let parts = Parts::of(&file, neighbours, range, policy).map_err(|e| self.failed(e))?;
        if let Some(found) = parts.damage {
            if policy == OnCorruption::Keep {
                let warning = Warning::DamageKept { base_offset: base, damage: found };
                self.report.warn(warning);
                return Ok(false);
            }
            self.directory
                .quarantine_tail(log, parts.end, Reason::Damage(found))
                .map_err(|e| self.failed(e))?;
            self.remove_segments_after(base, Reason::AfterCut(overflow))?;
            let fits = parts.fit(base);
            let index = SegmentFileName::new(base, FileKind::OffsetIndex);
            if fits && self.directory.exists(index) {
                // The missing index makes the next pass rebuild all indexes.
                let change = Change::Remove(index);
                self.directory.change(change, Reason::Damage(found)).map_err(|e| self.failed(e))?;
            }
            let (from_bytes, to_bytes) = (file.len().into(), parts.end.into());
            let change = Change::Cut { file: log, from_bytes, to_bytes };
            self.directory.change(change, Reason::Damage(found)).map_err(|e| self.failed(e))?;
            if fits {
                return Ok(true);
            }
        }
        drop(file);
        tracing::warn!(base_offset = base.get(), %overflow, "segment overflow: Split segment");
        if !self.directory.is_plan() {
            apply::split(self.directory.dir(), base, self.config.segment)
                .map_err(|e| LoadError::segment(self.directory.path(), e))?;
        }
        self.directory.split(base, &parts.list, reason);
        Ok(true)
    }
}

/// The base offset, position and length of each part of a split.
struct Parts {
    list: Vec<(Offset, u32, u32)>,
    last_offset: Option<Offset>,
    /// The position after the last complete batch.
    end: u32,
    damage: Option<Corruption>,
}

impl Parts {
    /// Returns whether all parts fit in one segment at `base`.
    fn fit(&self, base: Offset) -> bool {
        self.last_offset.is_none_or(|last| last.relative_to(base).is_some())
    }

    /// Starts a new part at each overflowing batch. `range` holds the base offsets of this segment
    /// and the next.
    fn of(
        file: &LogFile,
        mut neighbours: Neighbours<'_>,
        range: (Offset, Option<Offset>),
        policy: OnCorruption,
    ) -> Result<Self, FileError> {
        let mut this = Self { list: Vec::new(), last_offset: None, end: 0, damage: None };
        let mut walk = match policy {
            OnCorruption::Truncate => Walk::content(file, 0),
            OnCorruption::Keep => Walk::headers(file, 0),
        };
        let mut next_offset = range.0;
        loop {
            // A corrupt batch is kept if its offset fits the current part.
            let part = this.list.last().map_or(range.0, |part| part.0);
            let batch = match walk.step()? {
                Step::Bad(batch, found)
                    if policy == OnCorruption::Truncate
                        && batch.last_offset().relative_to(part).is_none() =>
                {
                    this.damage = Some(found);
                    return Ok(this);
                }
                Step::Batch(batch) | Step::Bad(batch, _) => batch,
                Step::Damage(damage) => {
                    this.damage = Some(damage);
                    return Ok(this);
                }
                Step::End => return Ok(this),
            };
            let (first, last) = (batch.base_offset(), batch.last_offset());
            // A part must not take the name of another segment.
            let is_within = range.0 <= first && range.1.is_none_or(|next| last < next);
            if Some(first) <= this.last_offset || last < first || !is_within {
                let kind = CorruptKind::out_of_range(first.get());
                this.damage = Some(kind.at(batch.position));
                return Ok(this);
            }
            this.damage = neighbours.check_offset(&batch, next_offset)?;
            if this.damage.is_some() {
                return Ok(this);
            }
            next_offset = batch.next_offset();
            this.last_offset = Some(last);
            let fits = |part: &&mut (Offset, u32, u32)| last.relative_to(part.0).is_some();
            match this.list.last_mut().filter(fits) {
                Some((_, _, len)) => *len = len.saturating_add(batch.size_bytes),
                None => this.list.push((first, batch.position.get(), batch.size_bytes)),
            }
            this.end = batch.end().get();
        }
    }
}
