//! Reconstructs a tiered log from its manifests, without the cluster's metadata.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, parse_epochs};

use super::generation::Generation;
use super::listing::Listing;
use super::part::Digest;
use super::rewrites::Upload;
use super::{ArchiveError, ArchivedLog, Extent, Result};
use crate::{Lineage, ObjectKind, RemoteSegment, SegmentKey, TieredError};

/// The metadata of the whole segments, which reads need.
type Originals = BTreeMap<SegmentKey, Arc<RemoteSegment>>;

impl ArchivedLog {
    /// Selects the segments of the newest epoch history. A backup of the local tier extends them.
    ///
    /// If the caller chose the generation, it sets the history and the log end, and tiered segments
    /// only supply the offsets before it.
    pub(super) fn load_tiered(
        &mut self,
        listing: &Listing,
        backup: Option<&Generation>,
    ) -> Result<()> {
        let chosen = backup.filter(|_| self.chosen_generation.is_some());
        let limit = chosen.map_or(Offset::MAX, Generation::base);
        let (mut uploads, mut unreadable) = (Vec::new(), Vec::new());
        let mut published_start = Offset::default();
        let keys = listing.tiered().filter(|key| key.start_offset < limit);
        let (mut orphans, keys): (Vec<_>, Vec<_>) =
            keys.partition(|key| listing.missing(key) == Some(ObjectKind::Manifest));
        for key in keys {
            match self.describe(key, limit) {
                Err(error) if error.damaged().is_some() => {
                    unreadable.push((key.start_offset, error));
                }
                read => {
                    let (upload, log_start) = read?;
                    uploads.push(upload);
                    published_start = published_start.max(log_start);
                }
            }
        }
        if let Some(Generation { parts, created, .. }) = backup {
            for segment in parts.iter().map(|it| Arc::clone(&it.segment)) {
                uploads.push(Upload { time: *created, end: segment.next_offset(), segment });
            }
        }
        let is_outdated = self.drop_rewritten(&mut uploads, listing, backup)?;
        let mut segments: Vec<_> = uploads.iter().filter_map(Upload::prefix).collect();
        let originals =
            uploads.into_iter().map(|it| (it.segment.key.clone(), it.segment)).collect();
        let is_whole = |it: &RemoteSegment| listing.missing(&it.key).is_none();
        segments.sort_by_key(|it| {
            let (is_chosen, epoch) = (it.end_offset >= limit, it.epochs.last().map(|it| it.epoch));
            Reverse((is_chosen, epoch, it.end_offset, is_whole(it), it.event_timestamp))
        });
        let trimmed = self.load_epochs(&segments, &originals, backup)?;
        // A chosen generation can be older than the deletion.
        let trimmed = if chosen.is_none() { trimmed.max(published_start) } else { trimmed };
        let floor = backup.map(|it| it.checkpoint).unwrap_or_default();
        // An incomplete segment matters only if no complete ones replace it.
        let whole = segments.iter().filter(|it| is_whole(it)).cloned();
        let whole = Lineage::new(whole, Some(&self.epochs), floor);
        segments
            .retain(|it| is_whole(it) || whole.covered_until(it.key.start_offset) <= it.end_offset);
        let lineage = Lineage::new(segments, Some(&self.epochs), floor);
        orphans.retain(|key| lineage.spans_from(key.start_offset).is_empty());
        self.join(&lineage, &originals, trimmed, &mut orphans);
        if let Some((first, last)) = self.extents.first().zip(self.extents.last()) {
            let start =
                if first.offsets.contains(&trimmed) { trimmed } else { first.offsets.start };
            self.offsets = start.max(floor)..last.offsets.end;
        }
        let local_start = backup.filter(|_| !is_outdated).map(|it| it.offsets.start);
        let required =
            chosen.map(|it| it.parts.last().map_or(limit, |it| it.segment.next_offset()));
        if let Some(end) = required.or(local_start).filter(|it| *it > self.offsets.end) {
            self.add_gap(self.offsets.end..end, &mut orphans);
            self.offsets.end = end;
        }
        self.report_unusable(unreadable, &orphans);
        Ok(())
    }

    /// Reports the segments whose manifests are corrupt or missing.
    fn report_unusable(
        &mut self,
        unreadable: Vec<(Offset, ArchiveError)>,
        orphans: &[&SegmentKey],
    ) {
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
                self.bucket_of(key).object_url(key, ObjectKind::Manifest)
            ));
        }
    }

    /// Returns an upload, and the log start offset in its manifest.
    fn describe(&self, key: &SegmentKey, limit: Offset) -> Result<(Upload, Offset)> {
        let manifest = self.bucket_of(key).manifest(key)?;
        let Some(segment) = manifest.segment.clone().map(Arc::new) else {
            let url = self.bucket_of(key).object_url(key, ObjectKind::Manifest);
            return Err(TieredError::corrupt(url, "it has no `remoteLogSegmentMetadata`").into());
        };
        let (time, end) = (segment.event_timestamp, segment.next_offset().min(limit));
        Ok((Upload { segment, time, end }, manifest.log_start))
    }

    /// Sets the epoch history from `segments`, newest first. Returns the start of the newest epoch
    /// checkpoint, which the leader trims to its log start offset, or 0 if that is unknown.
    fn load_epochs(
        &mut self,
        segments: &[Arc<RemoteSegment>],
        originals: &Originals,
        backup: Option<&Generation>,
    ) -> Result<Offset> {
        let (mut checkpoint, mut base) =
            (std::mem::take(&mut self.epochs), backup.map(Generation::base));
        for segment in segments.iter().take_while(|it| Digest::of(&it.key).is_none()) {
            match self.bucket_of(&segment.key).indexes(&originals[&segment.key]) {
                // Reading the segment reports this.
                Err(TieredError::Missing { .. } | TieredError::Corrupt { .. }) => {}
                read => {
                    checkpoint = parse_epochs(&read?.leader_epochs).unwrap_or_default();
                    base = Some(segment.key.start_offset);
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
        // A lost checkpoint is rebuilt from the local segments, whatever the log start offset is.
        let start = checkpoint.first().map(|it| it.start_offset);
        Ok(start.filter(|_| start != base).unwrap_or_default())
    }

    /// Turns overlapping spans into consecutive extents.
    fn join(
        &mut self,
        lineage: &Lineage,
        originals: &Originals,
        trimmed: Offset,
        orphans: &mut Vec<&SegmentKey>,
    ) {
        for span in lineage.spans() {
            let start = span.segment.key.start_offset;
            // Offsets between two parts of a backup were removed by compaction.
            let is_part = |it: &RemoteSegment| Digest::of(&it.key).is_some();
            let last =
                self.extents.last().filter(|it| !(is_part(&it.segment) && is_part(&span.segment)));
            let next = last.map_or(start, |it| it.offsets.end);
            // The log starts in the first segment after stale ones, never in a later one.
            let is_first = (start..span.end).contains(&trimmed);
            let is_newest = lineage.spans().last().is_some_and(|last| last.end == span.end);
            if next < start && is_first && !is_newest {
                self.warnings
                    .push(format!("segments below the log start offset {trimmed} are left out"));
                self.extents.clear();
                self.problems.retain(|(offsets, _)| offsets.end > start);
            } else if next < start {
                self.add_gap(next..start, orphans);
            }
            let base = start.max(next);
            self.extents.push(Extent {
                segment: Arc::clone(&originals[&span.segment.key]),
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
