//! Copies the batches that the bucket lacks, as parts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::node::TopicConfig;
use alluvium_log_manager::repair::{LogFile, RepairError, ScanStep, Scanner};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{Offset, Timestamp};
use alluvium_recovery::{Copies, ProducerState, ProducerStateConfig, read_snapshot};
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::{Io, Resync};

use super::accept::Accepted;
use super::cut::End;
use super::generation::Generation;
use super::listing::Listing;
use super::log::producers_after;
use super::part::{Digest, Part, PartWriter};
use super::source::{LocalSegment, OpenSegment, Source, crc_of};
use super::{ArchiveError, Backup, BackupProgress, Loss, Result};
use crate::{Bucket, ObjectKind, PartitionId, SegmentKey, TieredError};

/// A smaller part is merged with its neighbours, because every generation lists every part.
const SMALL_BYTES: u32 = 1 << 20;

/// The number of small parts at the end of the active segment that triggers a merge.
const MAX_SMALL_PARTS: usize = 12;

/// The state of one partition's backup across attempts.
pub(super) struct Copier<'a> {
    options: Backup,
    bucket: &'a Bucket,
    id: &'a PartitionId,
    listing: Listing,
    /// The parts of each local segment when it was last copied.
    copied: BTreeMap<Offset, Vec<Part>>,
    pub(super) uploaded: BTreeMap<SegmentKey, u64>,
    /// The corruption that the current attempt has skipped.
    holes: Vec<Loss>,
    /// The parts whose bytes the current attempt has found in the source.
    pub(super) confirmed: BTreeSet<SegmentKey>,
    /// The offset from which the current attempt leaves batches to the next run.
    pub(super) end: Offset,
    progress: &'a mut dyn FnMut(BackupProgress),
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        options: Backup,
        (bucket, id): (&'a Bucket, &'a PartitionId),
        listing: Listing,
        previous: Option<&Generation>,
        progress: &'a mut dyn FnMut(BackupProgress),
    ) -> Self {
        let mut copied = BTreeMap::<_, Vec<_>>::new();
        for part in previous.iter().flat_map(|it| &it.parts) {
            copied.entry(part.base).or_default().push(part.clone());
        }
        let (uploaded, holes) = (BTreeMap::new(), Vec::new());
        let (confirmed, end) = (BTreeSet::new(), Offset::MAX);
        Self { options, bucket, id, listing, copied, uploaded, holes, confirmed, end, progress }
    }

    /// Returns the partition's state up to `cut`.
    pub(super) fn attempt(
        &mut self,
        dir: &Path,
        config: Option<&TopicConfig>,
        cut: Option<&End>,
    ) -> Result<Generation> {
        let created = SystemClock.now();
        let Source { mut segments, checkpoint, high_watermark, epochs, missing } =
            Source::open(dir, config, |local| self.unchanged(local).is_some())?;
        self.holes.clear();
        self.confirmed.clear();
        self.end =
            cut.map_or(Offset::MAX, |it| it.reachable(dir, &segments, config).max(checkpoint));
        segments.retain(|it| it.offsets.start <= self.end);
        for missing in missing {
            if !self.options.skips_losses {
                return Err(ArchiveError::Missing(missing));
            }
            let reason =
                "no segment has them; restore them, or accept that with `alluvium salvage`".into();
            self.holes.push(Loss::hole(missing.offsets, reason));
        }
        let (mut parts, mut producers) = (Vec::new(), None);
        for local in &mut segments {
            if let Some(same) = self.unchanged(local) {
                parts.extend_from_slice(same);
                let bytes = same.iter().map(|it| u64::from(it.segment.size_bytes)).sum();
                (self.progress)(BackupProgress::Unchanged(bytes));
                producers = None;
                continue;
            }
            let (opened, first) = (local.open()?, parts.len());
            let result = self.copy(local, &opened, &mut parts, &mut producers);
            if opened.is_truncated()? {
                return Err(local.changed());
            }
            result?;
            if self.end < local.offsets.end
                || self.holes.iter().any(|it| local.offsets.contains(&it.offsets.start))
            {
                // The next backup must read the rest, or report the corruption again.
                parts[first..].iter_mut().for_each(|part| part.stamp.clear());
            }
            self.copied.insert(local.offsets.start, parts[first..].to_vec());
        }
        let base = |local: Option<&LocalSegment>| local.map_or(checkpoint, |it| it.offsets.start);
        let end = parts.last().map(|it| it.segment.next_offset()).unwrap_or_default();
        let end = end.max(base(segments.last()));
        // A checkpoint past the end is left over from an earlier log.
        let checkpoint = if checkpoint > end { Offset::default() } else { checkpoint };
        self.confirmed.extend(parts.iter().map(|it| it.segment.key.clone()));
        Ok(Generation {
            mode: Some(FileAccess::of_partition(dir).mode()),
            is_only_copy: Copies::of_partition(dir)? == Some(Copies::Sole),
            created,
            committed: high_watermark.map(|it| it.min(end)),
            has_transactions: cut.is_some_and(|it| it.has_transactions),
            offsets: checkpoint.max(base(segments.first()))..end,
            checkpoint,
            epochs: epochs.iter().filter(|it| it.start_offset < end).copied().collect(),
            config: BTreeMap::new(),
            parts,
            are_gaps_valid: true,
            topic: None,
            cluster_id: None,
            unproven: Vec::new(),
            accepted: Accepted::default(),
            losses: std::mem::take(&mut self.holes),
        })
    }

    fn is_stored(&self, key: &SegmentKey) -> bool {
        self.uploaded.contains_key(key) || self.listing.has_part(key)
    }

    /// Returns the parts of a sealed segment that need not be read again.
    fn unchanged(&self, local: &LocalSegment) -> Option<&[Part]> {
        let parts = self.copied.get(&local.offsets.start)?;
        let is_current = |it: &Part| it.stamp == local.stamp && self.is_stored(&it.segment.key);
        (!local.is_active() && !parts.is_empty() && parts.iter().all(is_current)).then_some(parts)
    }

    /// Appends a segment's parts. `producers` caches the producer state after the last part.
    fn copy(
        &mut self,
        local: &LocalSegment,
        OpenSegment { file, access, .. }: &OpenSegment,
        parts: &mut Vec<Part>,
        producers: &mut Option<ProducerState>,
    ) -> Result<()> {
        let (base, mut next, mut position) = (local.offsets.start, local.offsets.start, 0_u32);
        let mut old = self.copied.get(&base).cloned().unwrap_or_default();
        self.release_small_parts(&mut old, file, local.is_active())?;
        while u64::from(position) < file.size_bytes() {
            let mut same = old
                .iter()
                .find(|it| it.segment.key.start_offset == next)
                .map(|it| it.segment.clone());
            if let Some(segment) = &same {
                let crc = crc_of(file, position..position.saturating_add(segment.size_bytes))?;
                same.take_if(|it| crc != Digest::of(&it.key).map(|it| it.log_crc));
            }
            let segment = if let Some(segment) = same.clone().filter(|it| self.is_stored(&it.key)) {
                *producers = None;
                segment
            } else {
                let state = self.producers_at(local, next, parts.last(), producers.take())?;
                let (state, mut writer) =
                    (producers.insert(state), PartWriter::new(self.id, next)?);
                // A lost part keeps its bounds, so that the parts after it remain usable.
                let end = same.map_or(u32::MAX, |it| position + it.size_bytes);
                let offsets = next..local.offsets.end;
                let corrupt = read_batches(
                    file,
                    position..end,
                    offsets.clone(),
                    self.end,
                    &mut writer,
                    state,
                )?;
                // Corruption ends a part. The next one finds it at its start.
                match (self.upload(writer, state, access)?, corrupt) {
                    (Some(segment), _) => segment.into(),
                    (None, None) => break,
                    (None, Some(corrupt)) => {
                        (position, next) = self.skip(file, offsets, corrupt)?;
                        continue;
                    }
                }
            };
            (self.progress)(BackupProgress::Read(segment.size_bytes.into()));
            (next, position) = (segment.next_offset(), position + segment.size_bytes);
            parts.push(Part { segment, base, stamp: local.stamp.clone() });
        }
        Ok(())
    }

    /// Removes the small parts at the end of `parts`, so that their batches are uploaded as one.
    fn release_small_parts(
        &mut self,
        parts: &mut Vec<Part>,
        file: &LogFile,
        is_active: bool,
    ) -> Result<()> {
        let sizes = parts.iter().rev().map(|it| it.segment.size_bytes);
        let mut end = sizes.clone().fold(0, u32::saturating_add);
        let small: Vec<_> = sizes.take_while(|it| *it < SMALL_BYTES).collect();
        let is_due = if is_active {
            small.len() >= MAX_SMALL_PARTS && u64::from(end) < file.size_bytes()
        } else {
            small.len() >= MAX_SMALL_PARTS / 4
        };
        let mut merged = 0_u32;
        for (count, size) in small.into_iter().enumerate().filter(|_| is_due) {
            // Sparing a much larger part keeps the repeated uploads logarithmic.
            if is_active && count >= MAX_SMALL_PARTS / 2 && size / 2 > merged {
                break;
            }
            let Some(Part { segment, .. }) = parts.pop() else { break };
            let start = end.saturating_sub(size);
            if crc_of(file, start..end)? == Digest::of(&segment.key).map(|it| it.log_crc) {
                self.confirmed.insert(segment.key.clone());
            }
            (end, merged) = (start, merged.saturating_add(size));
        }
        Ok(())
    }

    /// Records a loss, and returns the position and the offset at which to continue.
    fn skip(
        &mut self,
        file: &LogFile,
        offsets: Range<Offset>,
        corrupt: Corrupt,
    ) -> Result<(u32, Offset)> {
        let Corrupt { reason, resume } = corrupt;
        if !self.options.skips_losses {
            return Err(TieredError::corrupt(file.path().display(), reason).into());
        }
        let mut scanner = Scanner::new(file, u64::from(resume).min(file.size_bytes()));
        let next = scanner.next_head()?.map(|it| it.base_offset).filter(|it| offsets.contains(it));
        let end = next.or(Some(offsets.end).filter(|it| *it < Offset::MAX)).unwrap_or_default();
        let end = end.max(offsets.start.checked_add(1).unwrap_or(Offset::MAX));
        let is_adjacent =
            |it: &&mut Loss| (it.offsets.start..=it.offsets.end).contains(&offsets.start);
        if let Some(last) = self.holes.last_mut().filter(is_adjacent) {
            last.offsets.end = last.offsets.end.max(end);
        } else {
            let reason = format!("{} is corrupt: {reason}", file.path().display());
            self.holes.push(Loss::hole(offsets.start..end, reason));
        }
        Ok((resume, next.unwrap_or(offsets.start)))
    }

    /// Returns the producer state at `offset`. Prefers the broker's snapshot, which omits expired
    /// producers.
    fn producers_at(
        &self,
        local: &LocalSegment,
        offset: Offset,
        previous: Option<&Part>,
        cached: Option<ProducerState>,
    ) -> Result<ProducerState> {
        let path = (offset == local.offsets.start).then(|| local.path.with_extension("snapshot"));
        let snapshot = path.and_then(|path| read_snapshot(&Io::new(), &path).ok());
        let entries = match (snapshot, cached, previous) {
            (Some(entries), ..) => entries,
            (_, Some(state), _) => return Ok(state),
            // A dry run has not stored its own parts.
            (.., Some(part))
                if !self.options.dry_run || self.listing.has_part(&part.segment.key) =>
            {
                producers_after(self.bucket, &part.segment)?
            }
            _ => Vec::new(),
        };
        let mut state = ProducerState::new(ProducerStateConfig::new());
        state.load(offset, entries, Timestamp::new(i64::MIN));
        Ok(state)
    }

    fn upload(
        &mut self,
        writer: PartWriter,
        producers: &ProducerState,
        access: &FileAccess,
    ) -> Result<Option<crate::RemoteSegment>> {
        let Some((segment, file, indexes)) = writer.finish(producers, SystemClock.now())? else {
            return Ok(None);
        };
        let key = &segment.key;
        if !self.is_stored(key) {
            if !self.options.dry_run {
                self.bucket.check_lease()?;
                let is_directory = self.bucket.is_directory();
                if is_directory && self.listing.segments.contains_key(key) {
                    // Removes the staging files of a killed upload.
                    self.bucket.delete(key)?;
                }
                self.bucket.prepare_copies(&self.id.dir(), *access)?;
                // A retention policy forbids replacing the objects of an interrupted upload.
                let is_stored = |kind| !is_directory && self.listing.has_object(key, kind);
                let limit = FileAccess::with_mode(access.mode());
                self.bucket
                    .upload_missing(&segment, &file, &indexes, limit, &is_stored, &mut drop)?;
                let mut objects = ObjectKind::ALL.into_iter().map(|kind| key.object(kind));
                objects.try_for_each(|object| self.bucket.restrict_copy(&object, *access))?;
            }
            self.uploaded.insert(key.clone(), segment.size_bytes.into());
        }
        Ok(Some(segment))
    }
}

/// An invalid batch or byte range.
struct Corrupt {
    reason: String,
    /// The position after it.
    resume: u32,
}

/// Verifies the batches in `bytes` and passes them to `writer` until it is full or one is invalid.
fn read_batches(
    file: &LogFile,
    bytes: Range<u32>,
    mut offsets: Range<Offset>,
    cut: Offset,
    writer: &mut PartWriter,
    producers: &mut ProducerState,
) -> Result<Option<Corrupt>> {
    let mut scanner = Scanner::new(file, bytes.start.into());
    while !writer.is_full() && scanner.position() < bytes.end.into() {
        let at = scanner.position();
        let corrupt = |what: &dyn Display, resume| {
            Ok(Some(Corrupt {
                reason: format!("byte {at}: {what}; run `alluvium verify`"),
                resume,
            }))
        };
        let head = match scanner.step()? {
            ScanStep::Entry(head) => head,
            ScanStep::End => break,
            // The active segment can end in an unfinished append or in preallocated space.
            ScanStep::Tail { .. } | ScanStep::Corrupt { rest: Resync::Zeros, .. }
                if offsets.end == Offset::MAX =>
            {
                break;
            }
            ScanStep::Tail { .. } => return corrupt(&"the batch is incomplete", u32::MAX),
            ScanStep::Corrupt { corruption, rest: Resync::Entry(next), .. } => {
                return corrupt(&corruption.kind(), next.get());
            }
            ScanStep::Corrupt { corruption, .. } => return corrupt(&corruption.kind(), u32::MAX),
        };
        if !(offsets.start..=head.last_offset).contains(&head.base_offset)
            || !offsets.contains(&head.last_offset)
        {
            let what = format_args!("offset {} is out of order", head.base_offset);
            return corrupt(&what, head.end().get());
        }
        if head.base_offset >= cut {
            break;
        }
        match scanner.entry(&head)?.and_then(|entry| entry.verify_crc().map(|()| entry)) {
            Ok(entry) => writer.push(&head, &entry, producers)?,
            Err(corruption) => {
                // The length may be what is corrupt, so the next batch is searched for.
                let rest = file
                    .walker(file.size_bytes())
                    .resync(head.position.saturating_add_len(1), None)
                    .map_err(RepairError::from)?;
                return corrupt(
                    &corruption.kind(),
                    if let Resync::Entry(next) = rest { next.get() } else { u32::MAX },
                );
            }
        }
        offsets.start = head.last_offset.checked_add(1).unwrap_or(Offset::MAX);
    }
    Ok(None)
}
