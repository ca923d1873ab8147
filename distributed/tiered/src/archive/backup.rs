//! Copies the new batches of a partition to a bucket, then commits a generation.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use alluvium_log_manager::Offset;
use alluvium_log_manager::node::{Node, TopicConfig, UnknownConfig};
use alluvium_log_manager::repair::{Partition, rechecks};
use alluvium_record_format::ProducerId;
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::{Io, validate_topic};

use super::accept::{Accept, Verdict};
use super::copy::Copier;
use super::cut::End;
use super::generation::{Generation, NO_TOPIC_ID};
use super::identity::cluster_of;
use super::listing::Listing;
use super::loss::{Change, lost_tail};
use super::unproven::Keeper;
use super::{ArchiveError, BackupRun, Cut, Loss, Result, TopicInfo};
use crate::{Bucket, LocalCatalog, ObjectKind, PartitionId, SegmentKey};

/// The options of a backup.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Backup {
    /// Whether to leave the bucket unchanged.
    pub dry_run: bool,
    /// The number of generations to keep. The default keeps all. If set, the caller must keep
    /// other writers away, for example with a [`Lease`](super::Lease).
    pub keep: Option<NonZeroUsize>,
    /// Also keeps the generations of this period. Without `keep`, the older ones are deleted.
    pub keep_within: Option<Duration>,
    /// Whether to record corrupt or missing records as a [`Loss`] and continue, instead of failing.
    pub skips_losses: bool,
    /// Whether to accept every loss, so that the generations with its records can be pruned.
    pub accepts_losses: bool,
}

/// The size of a finished part.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_enums, reason = "a caller must count every byte")]
pub enum BackupProgress {
    /// The part was read, and uploaded if necessary.
    Read(u64),
    /// Its segment is unchanged, and was not read.
    Unchanged(u64),
}

impl BackupProgress {
    const fn bytes(self) -> u64 {
        let (Self::Read(bytes) | Self::Unchanged(bytes)) = self;
        bytes
    }
}

/// The result of backing up one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "only pruning needs the parts")]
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
    /// The partition. Only the default value has none.
    pub partition: Option<PartitionId>,
    /// The records that the source has lost, in this or an earlier backup.
    pub losses: Vec<Loss>,
    /// The losses that this backup has accepted.
    pub accepted: Vec<Loss>,
    /// The URLs of segment files with the last records of keys that vanished without a tombstone.
    /// The cleaner may have removed both between two backups, but nothing proves it.
    pub unproven_files: Vec<String>,
    /// The generations that stay whole, because such records could not be separated from them.
    pub unproven: Vec<u32>,
    /// Whether compaction or retention has moved the end of a transactional partition past its cut.
    pub has_passed_cut: bool,
    /// The reason that an object of an earlier backup cannot be read, such as its storage class.
    pub unreadable: Option<String>,
    pub(super) parts: Vec<SegmentKey>,
    /// The unproven files below this generation number can be pruned.
    pub(super) accepted_below: u32,
    /// The producers whose commit markers the copy has after the cut.
    pub(super) late_commits: BTreeSet<ProducerId>,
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
        let mut summary = self
            .copy(bucket, (dir, config), None, self.acceptance(), &mut |it| progress(it.bytes()))?;
        if self.prunes() {
            summary.deleted_bytes = self.prune(bucket, &summary, &BackupRun::pinned(bucket)?)?;
        }
        Ok(summary)
    }

    /// Backs up a partition of `node` up to `cut`, with the description of its topic.
    ///
    /// Unlike [`run`](Self::run), it prunes nothing, because the run is not committed yet.
    pub fn partition_at(
        &self,
        bucket: &Bucket,
        node: &Node,
        partition: &Partition,
        cut: &Cut,
        progress: &mut dyn FnMut(BackupProgress),
    ) -> Result<BackupSummary> {
        let (config, dir) = (Self::config(node, partition), &partition.path);
        self.copy(
            bucket,
            (dir, Some(&config)),
            Some((node, cut.end(dir))),
            self.acceptance(),
            progress,
        )
    }

    /// Returns whether [`keep`](Self::keep) or [`keep_within`](Self::keep_within) is set.
    #[must_use]
    pub const fn prunes(&self) -> bool {
        self.keep.is_some() || self.keep_within.is_some()
    }

    /// Returns the config that a backup records. Kafka ignores a config that a restore has stored.
    #[must_use]
    pub(super) fn config(node: &Node, partition: &Partition) -> TopicConfig {
        let config = node.config(&partition.location);
        match config.unknown() {
            Some(UnknownConfig::StoredConflict { .. }) => node.topic_config(partition.topic()),
            _ => config,
        }
    }

    const fn acceptance(&self) -> Accept {
        if self.accepts_losses { Accept::All } else { Accept::Nothing }
    }

    pub(super) fn copy(
        &self,
        bucket: &Bucket,
        (dir, config): (&Path, Option<&TopicConfig>),
        source: Option<(&Node, Option<&End>)>,
        accept: Accept,
        progress: &mut dyn FnMut(BackupProgress),
    ) -> Result<BackupSummary> {
        alluvium_recovery::journal::check_replayed(&alluvium_recovery::Io::new(), dir)?;
        let (node, cut) = (source.map(|it| it.0), source.and_then(|it| it.1));
        let found = identify(dir)?;
        let (id, listing) = locate(bucket, node, &found)?;
        let latest = listing.generations.last().copied();
        let previous = newest_valid(bucket, &id, &listing)?;
        let old = previous.as_ref().map(|it| &it.1);
        let mut files = listing.unproven.clone();
        files.retain(|file, _| old.is_none_or(|it| file.0 >= it.accepted.unproven_below));
        let mut copier = Copier::new(*self, (bucket, &id), listing, old, progress);
        let assigned = node
            .and_then(|it| it.metadata_log()?.image().topic(&id.topic)?.partition(id.partition));
        let (leader_epoch, has_unproven) = (assigned.map(|it| it.leader_epoch), !files.is_empty());
        let (verdict, late_commits, mut generation) = until_stable(|| {
            let generation = copier.attempt(dir, config, cut)?;
            let (id, new, confirmed) = (&id, &generation, &copier.confirmed);
            let late = cut.map(|it| it.late_commits(dir, new.offsets.end)).transpose()?;
            let tail = lost_tail(dir, new.offsets.end)?;
            let change =
                Change { bucket, id, dir, config, leader_epoch, new, confirmed, has_unproven };
            let verdict = change.verdict(previous.as_ref(), tail.as_ref(), accept)?;
            Ok((verdict, late.unwrap_or_default(), generation))
        })?;
        if identify(dir)? != found {
            return Err(ArchiveError::Changed(dir.into()));
        }
        let keeper = Keeper::new((bucket, &id), dir, files, self.dry_run);
        let unproven_files = self.keep_unproven(keeper, latest.unwrap_or(0), &verdict)?;
        (generation.losses, generation.unproven) = (verdict.losses, verdict.held);
        generation.accepted = verdict.accepted;
        generation.has_transactions |= !late_commits.is_empty();
        generation.config = config.map(known_config).unwrap_or_default();
        generation.cluster_id = node.and_then(cluster_of);
        generation.topic = node.zip(config).map(|(node, it)| TopicInfo::of(node, &id, it));
        // The only in-sync replica commits each record at once, whatever its checkpoint says.
        let own_id = node.and_then(Node::node_id);
        generation
            .committed
            .take_if(|_| assigned.is_none_or(|it| it.isr.iter().all(|id| Some(*id) == own_id)));
        let is_new = previous.filter(|it| Some(it.0) == latest).is_none_or(|(_, it)| {
            let mode = it.mode.or(generation.mode);
            Generation { created: generation.created, are_gaps_valid: true, mode, ..it }
                != generation
        });
        let number = latest.unwrap_or(0).saturating_add(is_new.into());
        if is_new && !self.dry_run {
            generation.write(bucket, &id, number)?;
        }
        Ok(BackupSummary {
            generation: number,
            has_passed_cut: generation.has_transactions
                && cut.is_some_and(|it| copier.end > it.offset),
            accepted: verdict.dropped,
            unproven_files,
            late_commits,
            ..BackupSummary::of(bucket, &id, generation, &copier.uploaded)
        })
    }

    /// Saves the records whose deletion is unproven, and returns the URLs of all such files.
    fn keep_unproven(
        &self,
        mut keeper: Keeper<'_>,
        latest: u32,
        verdict: &Verdict,
    ) -> Result<Vec<String>> {
        keeper.files.retain(|file, _| file.0 >= verdict.accepted.unproven_below);
        if self.prunes() {
            keeper.merge()?;
        }
        keeper.save(latest, &verdict.unproven)?;
        Ok(keeper.urls())
    }
}

impl BackupSummary {
    fn of(
        bucket: &Bucket,
        id: &PartitionId,
        generation: Generation,
        uploaded: &BTreeMap<SegmentKey, u64>,
    ) -> Self {
        Self {
            url: bucket.url_of(&id.dir()),
            topic_id: Some(id.topic_id).filter(|id| *id != NO_TOPIC_ID),
            bytes: generation.size_bytes(),
            uploaded_bytes: uploaded.values().sum(),
            unreadable: probe(bucket, &generation, uploaded),
            offsets: generation.offsets,
            partition: Some(id.clone()),
            losses: generation.losses,
            unproven: generation.unproven,
            parts: generation.parts.iter().map(|it| it.segment.key.clone()).collect(),
            accepted_below: generation.accepted.unproven_below,
            ..Self::default()
        }
    }
}

/// Repeats an attempt while the broker changes the partition.
pub(super) fn until_stable<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut pauses = rechecks().chain(rechecks());
    loop {
        match attempt() {
            Err(ArchiveError::Changed(_)) if pauses.next().is_some() => {}
            result => return result,
        }
    }
}

/// Reads one byte of the parts that a lifecycle rule would archive first, and returns any failure.
fn probe(
    bucket: &Bucket,
    generation: &Generation,
    fresh: &BTreeMap<SegmentKey, u64>,
) -> Option<String> {
    let parts =
        generation.parts.iter().map(|it| &it.segment).filter(|it| !fresh.contains_key(&it.key));
    // By default, S3 leaves an object below 128 KiB in its storage class.
    [false, true].into_iter().find_map(|is_large| {
        let class = parts.clone().filter(|it| (it.size_bytes >= 128 << 10) == is_large);
        let oldest = class.min_by_key(|it| it.event_timestamp)?;
        let read =
            bucket.check_readable(&oldest.key.object(ObjectKind::Log), oldest.size_bytes.into());
        read.err().map(|error| error.to_string())
    })
}

/// Returns the newest generation that is not corrupt. The next one supersedes the others.
fn newest_valid(
    bucket: &Bucket,
    id: &PartitionId,
    listing: &Listing,
) -> Result<Option<(u32, Generation)>> {
    for number in listing.generations.iter().rev() {
        match Generation::read(bucket, id, *number) {
            Err(error) if error.damaged().is_some() => {}
            read => return Ok(Some((*number, read?))),
        }
    }
    Ok(None)
}

/// Lists a partition's objects. One that has lost its `partition.metadata` continues its backup.
fn locate(
    bucket: &Bucket,
    node: Option<&Node>,
    id: &PartitionId,
) -> Result<(PartitionId, Listing)> {
    let topic = node.and_then(|it| it.metadata_log()?.image().topic(&id.topic));
    if let Some(topic) = topic.filter(|_| id.topic_id == NO_TOPIC_ID) {
        let id = PartitionId::new(&*id.topic, topic.id(), id.partition);
        let listing = Listing::read(bucket, &id)?;
        if !listing.generations.is_empty() {
            return Ok((id, listing));
        }
    }
    Ok((id.clone(), Listing::read(bucket, id)?))
}

fn identify(dir: &Path) -> Result<PartitionId> {
    let partition = Partition::read(dir)?;
    let refuse = |reason| ArchiveError::refused(dir.display(), reason);
    if partition.is_metadata_log() {
        return Err(refuse("the KRaft metadata log is copied only with its whole log directory"));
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
