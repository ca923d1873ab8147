//! Detects overlapping segments, which stray or misnamed files cause.

use std::collections::BTreeMap;

use alluvium_record_format::{CorruptKind, Offset};
use alluvium_segment::{FileKind, SegmentFileName};

use super::engine::overflow;
use super::{Loader, Warning};
use crate::FileError;

impl Loader<'_> {
    /// Reports overlaps and raises the log end offset to the highest segment end. Otherwise an
    /// acknowledged append could be hidden by an old record with the same offset.
    ///
    /// Reads the tails of unscanned segments, newest first. Stops at one that ends where the next
    /// starts, as all do in an uncompacted log, or after [`MAX_TAILS_READ`].
    pub(super) fn check_overlap(&mut self) -> Result<(), FileError> {
        let bases = self.directory.bases();
        let ([sealed @ .., last], Some((_, end))) = (bases.as_slice(), self.end) else {
            return Ok(());
        };
        let walked_to = self.walked_to();
        let nexts = bases.iter().skip(1);
        let mut left = MAX_TAILS_READ;
        for (base_offset, next) in sealed.iter().copied().zip(nexts.copied()).rev() {
            let walked = walked_to.get(&base_offset).copied();
            let reaches = if let Some(reaches) = walked {
                reaches
            } else {
                let log = SegmentFileName::new(base_offset, FileKind::Log);
                let tail = self.directory.tail(log)?;
                if let Some(batch) = tail.last.filter(|_| tail.gapless_end == Some(next)) {
                    // The last batch's base offset is corrupt. It must not move the log end.
                    let damage =
                        CorruptKind::out_of_range(batch.base_offset().get()).at(batch.position);
                    self.report.warn(Warning::DamageKept { base_offset, damage });
                    break;
                }
                self.last_batches.extend(tail.last);
                match (tail.damage, tail.last) {
                    // The same holds for an earlier batch, if the last one ends where it should.
                    (Some(damage), Some(last)) if last.next_offset() == next => {
                        self.report.warn(Warning::DamageKept { base_offset, damage });
                        next
                    }
                    // A corrupt header must not move the log end either.
                    _ if self.config.keeps_corruption() && tail.next_offset > next => {
                        self.valid_end(base_offset, next)?
                    }
                    _ => tail.next_offset,
                }
            };
            // An empty segment proves nothing about earlier ones. The split pass handles overflow.
            if reaches == base_offset || overflow(base_offset, reaches).is_some() {
                continue;
            }
            if reaches > next {
                self.warn_of_overlap(base_offset, reaches, next, end);
                let furthest = self.end.map_or(reaches, |(_, furthest)| furthest.max(reaches));
                self.end = Some((*last, furthest));
            } else if walked.is_none() {
                left = left.saturating_sub(1);
                if reaches == next || left == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the end offsets of the fully scanned segments, by base offset.
    fn walked_to(&self) -> BTreeMap<Offset, Offset> {
        let scanned = self.report.recovered.iter();
        let whole = scanned.filter(|it| it.damage.is_none() || self.config.keeps_corruption());
        whole.map(|segment| (segment.base_offset, segment.next_offset)).collect()
    }

    fn warn_of_overlap(&mut self, base_offset: Offset, reaches: Offset, next: Offset, end: Offset) {
        let warning = if reaches > end {
            Warning::Overlap { base_offset, reaches, end }
        } else {
            Warning::Covered { base_offset, reaches, next }
        };
        self.report.warn(warning);
    }
}

/// The maximum number of segment tails that the overlap check reads in a compacted log.
const MAX_TAILS_READ: u32 = 8;
