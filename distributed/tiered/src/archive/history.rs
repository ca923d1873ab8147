//! Reconstructs a tiered log from its manifests, without the cluster's metadata.

use std::cmp::Reverse;
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, parse_epochs};

use super::generation::Generation;
use super::listing::Listing;
use super::part::Digest;
use super::{ArchiveError, ArchivedLog, Extent, Result};
use crate::{Lineage, ObjectKind, RemoteSegment, SegmentKey, TieredError};

/// The bytes that are compared to tell a duplicate from a rewritten segment.
const SAMPLE_BYTES: u32 = 64 << 10;

impl ArchivedLog {
    /// Selects the segments of the newest epoch history. A backup of the local tier extends them.
    pub(super) fn load_tiered(
        &mut self,
        listing: &Listing,
        backup: Option<&Generation>,
    ) -> Result<()> {
        let (mut segments, mut unreadable) = (Vec::new(), Vec::new());
        let (mut orphans, keys): (Vec<_>, Vec<_>) =
            listing.tiered().partition(|key| listing.missing(key) == Some(ObjectKind::Manifest));
        for key in keys {
            match self.describe(key) {
                Err(error) if error.damaged().is_some() => {
                    unreadable.push((key.start_offset, error));
                }
                read => segments.push(read?),
            }
        }
        self.drop_rewritten(&mut segments, listing)?;
        segments.extend(backup.iter().flat_map(|it| &it.parts).map(|it| Arc::clone(&it.segment)));
        let is_whole = |it: &RemoteSegment| listing.missing(&it.key).is_none();
        segments.sort_by_key(|it| {
            Reverse((
                it.epochs.last().map(|last| last.epoch),
                it.end_offset,
                is_whole(it),
                it.event_timestamp,
            ))
        });
        let trimmed = self.load_epochs(&segments)?;
        let floor = backup.map(|it| it.checkpoint).unwrap_or_default();
        // An incomplete segment matters only if no complete ones replace it.
        let whole = segments.iter().filter(|it| is_whole(it)).cloned();
        let whole = Lineage::new(whole, Some(&self.epochs), floor);
        segments
            .retain(|it| is_whole(it) || whole.covered_until(it.key.start_offset) <= it.end_offset);
        let lineage = Lineage::new(segments, Some(&self.epochs), floor);
        orphans.retain(|key| lineage.spans_from(key.start_offset).is_empty());
        self.join(&lineage, trimmed, &mut orphans);
        if let Some((first, last)) = self.extents.first().zip(self.extents.last()) {
            let start =
                if first.offsets.contains(&trimmed) { trimmed } else { first.offsets.start };
            self.offsets = start.max(floor)..last.offsets.end;
        }
        if let Some(end) = backup.map(|it| it.offsets.start).filter(|it| *it > self.offsets.end) {
            self.add_gap(self.offsets.end..end, &mut orphans);
            self.offsets.end = end;
        }
        for (start, error) in unreadable {
            let next = self.extents.iter().map(|it| it.offsets.start).find(|it| *it > start);
            self.problems.retain(|(gap, _)| gap.start != start);
            self.problems.push((start..next.unwrap_or(Offset::MAX), error));
        }
        for key in orphans {
            self.warnings.push(format!(
                "the segment at offset {} is left out because {} is missing; \
                 its upload or deletion may be unfinished",
                key.start_offset,
                self.bucket.object_url(key, ObjectKind::Manifest)
            ));
        }
        Ok(())
    }

    fn describe(&self, key: &SegmentKey) -> Result<Arc<RemoteSegment>> {
        self.bucket.manifest(key)?.segment.clone().map(Arc::new).ok_or_else(|| {
            let url = self.bucket.object_url(key, ObjectKind::Manifest);
            TieredError::corrupt(url, "it has no `remoteLogSegmentMetadata`").into()
        })
    }

    /// Drops what an unreplicated log uploaded before a truncation. Its epoch does not change, but
    /// it uploads different batches under the same base offset. `segments` is in offset order.
    fn drop_rewritten(
        &mut self,
        segments: &mut Vec<Arc<RemoteSegment>>,
        listing: &Listing,
    ) -> Result<()> {
        let mut whole = segments.clone();
        whole.retain(|it| listing.missing(&it.key).is_none());
        whole.sort_by_key(|it| (it.key.start_offset, it.event_timestamp));
        for (old, new) in whole.iter().zip(whole.iter().skip(1)) {
            let start = new.key.start_offset;
            if (old.key.start_offset, old.broker_id, &old.epochs)
                != (start, new.broker_id, &new.epochs)
            {
                continue;
            }
            let end = old.size_bytes.min(new.size_bytes);
            let sample = |it: &RemoteSegment| {
                self.bucket.read_range(&it.key, end.saturating_sub(SAMPLE_BYTES)..end)
            };
            if sample(old)? != sample(new)? {
                // Corruption of a duplicate must not pass for a truncation.
                for segment in [old, new].map(Arc::clone) {
                    let extent =
                        Extent { offsets: start..segment.next_offset(), segment, base: start };
                    self.read(&extent).try_for_each(|bytes| bytes.map(drop))?;
                }
                self.warnings.push(format!("the segment at offset {start} was rewritten; earlier uploads from there on are left out"));
                segments.retain(|it| {
                    it.key.start_offset < start || it.event_timestamp >= new.event_timestamp
                });
            }
        }
        Ok(())
    }

    /// Sets the epoch history from `segments`, newest first. Returns the start of the newest epoch
    /// checkpoint, which the leader trims to its log start offset.
    fn load_epochs(&mut self, segments: &[Arc<RemoteSegment>]) -> Result<Offset> {
        let mut checkpoint = std::mem::take(&mut self.epochs);
        for segment in segments.iter().take_while(|it| Digest::of(&it.key).is_none()) {
            match self.bucket.indexes(segment) {
                // Reading the segment reports this.
                Err(TieredError::Missing { .. } | TieredError::Corrupt { .. }) => {}
                read => {
                    checkpoint = parse_epochs(&read?.leader_epochs).unwrap_or_default();
                    break;
                }
            }
        }
        let mut lists = segments.iter().map(|it| &it.epochs);
        let mut history: Vec<EpochEntry> = Vec::new();
        for entry in lists
            .next()
            .into_iter()
            .chain([&checkpoint])
            .chain(lists)
            .flat_map(|it| it.iter().rev())
        {
            if history
                .last()
                .is_none_or(|it| entry.epoch <= it.epoch && entry.start_offset < it.start_offset)
            {
                history.pop_if(|it| it.epoch == entry.epoch);
                history.push(*entry);
            }
        }
        history.reverse();
        self.epochs = history;
        Ok(checkpoint.first().map(|it| it.start_offset).unwrap_or_default())
    }

    /// Turns overlapping spans into consecutive extents.
    fn join(&mut self, lineage: &Lineage, trimmed: Offset, orphans: &mut Vec<&SegmentKey>) {
        for span in lineage.spans() {
            let start = span.segment.key.start_offset;
            let next = self.extents.last().map_or(start, |it| it.offsets.end);
            let is_newest = lineage.spans().last().is_some_and(|last| last.end == span.end);
            if next < start && start <= trimmed && !is_newest {
                self.warnings
                    .push(format!("segments below the log start offset {trimmed} are left out"));
                self.extents.clear();
            } else if next < start {
                self.add_gap(next..start, orphans);
            }
            let base = start.max(next);
            self.extents.push(Extent {
                segment: Arc::clone(&span.segment),
                offsets: base..span.end,
                base,
            });
        }
    }

    fn add_gap(&mut self, offsets: std::ops::Range<Offset>, orphans: &mut Vec<&SegmentKey>) {
        let error = match orphans.iter().position(|key| offsets.contains(&key.start_offset)) {
            Some(at) => self.missing(orphans.remove(at), ObjectKind::Manifest),
            None => ArchiveError::Gap { url: self.url(), offsets: offsets.clone() },
        };
        self.problems.push((offsets, error));
    }
}
