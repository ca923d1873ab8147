//! Copies the new batches of a partition to a bucket, then commits a generation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::repair::{LogFile, Partition, ScanStep, Scanner, rechecks};
use alluvium_log_manager::{Clock, Io, Offset, SystemClock, Timestamp, TopicConfig};
use alluvium_recovery::{PartitionMetadata, ProducerState, ProducerStateConfig, read_snapshot};
use alluvium_segment::{Resync, validate_topic};

use super::generation::{Generation, NO_TOPIC_ID};
use super::listing::Listing;
use super::log::producers_after;
use super::part::{Digest, Part, PartWriter};
use super::source::{LocalSegment, Source, crc_of};
use super::{ArchiveError, Result};
use crate::{Bucket, LocalCatalog, PartitionId, SegmentKey, TieredError};

/// The options of a backup.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Backup {
    /// Whether to leave the bucket unchanged.
    pub dry_run: bool,
    /// The number of generations to keep. The default keeps all. If set, no other backup of the
    /// partition may run concurrently.
    pub keep: Option<NonZeroUsize>,
}

/// The result of backing up one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The URL of the partition's objects.
    pub url: String,
    /// The partition's topic ID, if it has one.
    pub topic_id: Option<alluvium_record_format::Uuid>,
    /// The generation that holds this state. An unchanged partition gets no new one.
    pub generation: u32,
    /// The local log start offset and the log end offset.
    pub offsets: Range<Offset>,
    /// The size of all batches in the generation.
    pub bytes: u64,
    /// The size of the batches that were not in the bucket yet.
    pub uploaded_bytes: u64,
    /// The size of the batches that [`Backup::keep`] deleted.
    pub deleted_bytes: u64,
}

impl Backup {
    /// Backs up the complete batches of the partition in `dir`, without writing to it.
    ///
    /// Earlier generations stay valid if this fails, and the next call reuses finished uploads.
    /// `progress` receives the size of each part that is uploaded or found unchanged.
    pub fn run(
        &self,
        bucket: &Bucket,
        dir: &Path,
        config: Option<&TopicConfig>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<BackupSummary> {
        let id = identify(dir)?;
        let listing = Listing::read(bucket, &id)?;
        let latest = listing.generations.last().copied();
        let previous = match latest.map(|number| Generation::read(bucket, &id, number)) {
            // The new generation supersedes a corrupt one.
            Some(Err(error)) if error.damaged().is_some() => None,
            read => read.transpose()?,
        };
        let mut copied = BTreeMap::<_, Vec<_>>::new();
        for part in previous.iter().flat_map(|it| &it.parts) {
            copied.entry(part.base).or_default().push(part.clone());
        }
        let uploaded = BTreeMap::new();
        let mut run = Run { options: *self, bucket, id, listing, copied, uploaded, progress };
        let mut pauses = rechecks().chain(rechecks());
        let mut generation = loop {
            match run.attempt(dir, config) {
                Err(ArchiveError::Changed(_)) if pauses.next().is_some() => {}
                result => break result?,
            }
        };
        if identify(dir)? != run.id {
            return Err(ArchiveError::Changed(dir.into()));
        }
        generation.config = config.map(known_config).unwrap_or_default();
        let is_new = previous.is_none_or(|it| {
            Generation { created: generation.created, are_gaps_valid: true, ..it } != generation
        });
        let number = latest.unwrap_or(0).saturating_add(is_new.into());
        if is_new && !self.dry_run {
            generation.write(bucket, &run.id, number)?;
        }
        Ok(BackupSummary {
            url: bucket.url_of(&run.id.dir()),
            topic_id: Some(run.id.topic_id).filter(|id| *id != NO_TOPIC_ID),
            generation: number,
            bytes: generation.parts.iter().map(|it| u64::from(it.segment.size_bytes)).sum(),
            uploaded_bytes: run.uploaded.values().sum(),
            deleted_bytes: run.prune(number, &generation)?,
            offsets: generation.offsets,
        })
    }
}

fn identify(dir: &Path) -> Result<PartitionId> {
    let partition = Partition::read(dir)?;
    let refuse = |reason| ArchiveError::refused(dir.display(), reason);
    if partition.is_metadata_log() {
        return Err(refuse("the KRaft metadata log cannot be restored from its segments alone"));
    }
    let name = partition.location.name().filter(|name| validate_topic(&name.topic).is_ok());
    let name = name.ok_or_else(|| refuse("the directory must be named TOPIC-PARTITION"))?;
    // A standalone log is tiered under the ID in its catalog, which may be stored nowhere else.
    let topic_id = match LocalCatalog::read_partition(&dir.join(LocalCatalog::FILE_NAME))? {
        Some(tiered) => tiered.topic_id,
        None => PartitionMetadata::read(&Io::new(), dir)?.map_or(NO_TOPIC_ID, |it| it.topic_id),
    };
    Ok(PartitionId::new(&*name.topic, topic_id, name.partition))
}

/// Returns the topic config without the assumed values that would delete records.
fn known_config(config: &TopicConfig) -> BTreeMap<String, String> {
    let (values, assumed) = (config.deletion_config().to_properties(), config.assumed());
    let known = values.into_iter().filter(|(key, _)| assumed.iter().all(|it| it.0 != *key));
    known.map(|(key, value)| (key.to_owned(), value)).collect()
}

struct Run<'a> {
    options: Backup,
    bucket: &'a Bucket,
    id: PartitionId,
    listing: Listing,
    /// The parts of each local segment when it was last copied.
    copied: BTreeMap<Offset, Vec<Part>>,
    uploaded: BTreeMap<SegmentKey, u64>,
    progress: &'a mut dyn FnMut(u64),
}

impl Run<'_> {
    fn attempt(&mut self, dir: &Path, config: Option<&TopicConfig>) -> Result<Generation> {
        let created = SystemClock.now();
        let Source { mut segments, checkpoint, mut epochs } =
            Source::open(dir, config, |local| self.unchanged(local).is_some())?;
        let (mut parts, mut producers) = (Vec::new(), None);
        for local in &mut segments {
            if let Some(same) = self.unchanged(local) {
                parts.extend_from_slice(same);
                let bytes = same.iter().map(|it| u64::from(it.segment.size_bytes)).sum();
                (self.progress)(bytes);
                producers = None;
                continue;
            }
            let (opened, first) = (local.open()?, parts.len());
            let result = self.copy(local, &opened.file, &mut parts, &mut producers);
            if opened.is_truncated()? {
                return Err(local.changed());
            }
            result?;
            self.copied.insert(local.offsets.start, parts[first..].to_vec());
        }
        let base = |local: Option<&LocalSegment>| local.map_or(checkpoint, |it| it.offsets.start);
        let end = parts.last().map(|it| it.segment.next_offset()).unwrap_or_default();
        let end = end.max(base(segments.last()));
        // A checkpoint past the end is left over from an earlier log.
        let checkpoint = if checkpoint > end { Offset::default() } else { checkpoint };
        epochs.retain(|entry| entry.start_offset < end);
        let offsets = checkpoint.max(base(segments.first()))..end;
        let config = BTreeMap::new();
        Ok(Generation { created, offsets, checkpoint, epochs, config, parts, are_gaps_valid: true })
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
        file: &LogFile,
        parts: &mut Vec<Part>,
        producers: &mut Option<ProducerState>,
    ) -> Result<()> {
        let (base, mut next, mut position) = (local.offsets.start, local.offsets.start, 0_u32);
        let mut old = self.copied.get(&base).cloned().unwrap_or_default().into_iter();
        while u64::from(position) < file.size_bytes() {
            let mut same = old.next().map(|it| it.segment).filter(|it| it.key.start_offset == next);
            if let Some(segment) = &same {
                let crc = crc_of(file, position..position.saturating_add(segment.size_bytes))?;
                same.take_if(|it| crc != Digest::of(&it.key).map(|it| it.log_crc));
            }
            let segment = match same {
                Some(segment) if self.is_stored(&segment.key) => {
                    *producers = None;
                    segment
                }
                lost => {
                    let state = self.producers_at(local, next, parts.last(), producers.take())?;
                    let (state, mut writer) =
                        (producers.insert(state), PartWriter::new(&self.id, next)?);
                    // A lost part keeps its bounds, so that the parts after it remain usable.
                    let end = lost.map_or(u32::MAX, |it| position + it.size_bytes);
                    read_batches(file, position..end, next..local.offsets.end, &mut writer, state)?;
                    let Some(segment) = self.upload(writer, state)? else { break };
                    segment.into()
                }
            };
            (self.progress)(segment.size_bytes.into());
            (next, position) = (segment.next_offset(), position + segment.size_bytes);
            parts.push(Part { segment, base, stamp: local.stamp.clone() });
        }
        Ok(())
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
    ) -> Result<Option<crate::RemoteSegment>> {
        let Some((segment, file, indexes)) = writer.finish(producers, SystemClock.now())? else {
            return Ok(None);
        };
        let key = &segment.key;
        if !self.is_stored(key) {
            if !self.options.dry_run {
                if self.bucket.is_directory() && self.listing.segments.contains_key(key) {
                    // Removes the staging files of a killed upload.
                    self.bucket.delete(key)?;
                }
                self.bucket.upload(&segment, &file, &indexes, &mut drop)?;
            }
            self.uploaded.insert(key.clone(), segment.size_bytes.into());
        }
        Ok(Some(segment))
    }

    /// Deletes the excess generations, then the parts that no remaining generation lists.
    fn prune(&self, number: u32, newest: &Generation) -> Result<u64> {
        let Backup { keep: Some(keep), dry_run } = self.options else { return Ok(0) };
        let mut unused: BTreeSet<_> = self.listing.segments.keys().collect();
        let mut mark_used = |generation: &Generation| {
            for part in &generation.parts {
                unused.remove(&part.segment.key);
            }
        };
        mark_used(newest);
        let mut older = self.listing.generations.range(..number).rev();
        for kept in older.by_ref().take(keep.get() - 1) {
            mark_used(&Generation::read(self.bucket, &self.id, *kept)?);
        }
        for excess in older.filter(|_| !dry_run) {
            self.bucket.delete_object(&Generation::key(&self.id, *excess))?;
        }
        let mut bytes = 0;
        for (key, digest) in unused.into_iter().filter_map(|key| Some((key, Digest::of(key)?))) {
            if !dry_run {
                self.bucket.delete(key)?;
            }
            bytes += u64::from(digest.size_bytes);
        }
        Ok(bytes)
    }
}

/// Verifies the batches in `bytes` and passes them to `writer` until it is full.
fn read_batches(
    file: &LogFile,
    bytes: Range<u32>,
    mut offsets: Range<Offset>,
    writer: &mut PartWriter,
    producers: &mut ProducerState,
) -> Result<()> {
    let mut scanner = Scanner::new(file, bytes.start.into());
    while !writer.is_full() && scanner.position() < bytes.end.into() {
        let at = scanner.position();
        let corrupt = |what: &dyn Display| {
            let reason = format!("byte {at}: {what}; run `alluvium verify`");
            ArchiveError::from(TieredError::corrupt(file.path().display(), reason))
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
            ScanStep::Tail { .. } => return Err(corrupt(&"the batch is incomplete")),
            ScanStep::Corrupt { corruption, .. } => return Err(corrupt(&corruption.kind())),
        };
        if !(offsets.start..=head.last_offset).contains(&head.base_offset)
            || !offsets.contains(&head.last_offset)
        {
            return Err(corrupt(&format_args!("offset {} is out of order", head.base_offset)));
        }
        let entry = scanner.entry(&head)?.and_then(|entry| entry.verify_crc().map(|()| entry));
        writer.push(&head, &entry.map_err(|it| corrupt(&it.kind()))?, producers)?;
        offsets.start = head.last_offset.checked_add(1).unwrap_or(Offset::MAX);
    }
    Ok(())
}
