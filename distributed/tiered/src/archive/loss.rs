//! Finds the records that a source has lost since its last backup.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::node::TopicConfig;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{LogConfig, Offset};
use alluvium_record_format::LeaderEpoch;
use alluvium_recovery::evidence::Evidence;
use alluvium_recovery::{CheckpointKind, EpochEntry};
use alluvium_segment::Io;
use serde::{Deserialize, Serialize};

use super::compare::{Comparison, Difference};
use super::generation::Generation;
use super::part::Part;
use super::source::{hint, list, read_valid_epochs};
use super::{ArchiveError, BackupRun, Result};
use crate::segment::epoch_at;
use crate::{Bucket, PartitionId, SegmentKey};

const LOST_START: &str = "retention does not explain the new log start";

/// Records that a generation lacks, although the source does not state their deletion, and neither
/// retention nor compaction selects them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "only the next backup needs the kind")]
pub struct Loss {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// What the backup found.
    pub reason: String,
    /// An older generation that has the records. It is not pruned until the loss is accepted.
    pub generation: Option<u32>,
    /// Whether the records are corrupt or missing inside the log, so that a repair can return them.
    pub(super) is_hole: bool,
    /// Whether other records may have taken the offsets, so that deleting those explains nothing.
    is_reused: bool,
    /// The records, if tombstones that no backup has seen may explain them. Never stored.
    pub(super) unproven: BTreeSet<Offset>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        write!(f, "the source has lost offsets {start}..{end}: {}", self.reason)?;
        self.generation.map_or(Ok(()), |it| write!(f, "; generation {it} has them"))
    }
}

impl Loss {
    pub(super) fn hole(offsets: Range<Offset>, reason: String) -> Self {
        Self {
            offsets,
            reason,
            generation: None,
            is_hole: true,
            is_reused: false,
            unproven: BTreeSet::new(),
        }
    }

    pub(super) fn is_within(&self, offsets: &Range<Offset>) -> bool {
        offsets.start <= self.offsets.start && self.offsets.end <= offsets.end
    }
}

/// A [`Loss`] in the header of a generation.
#[derive(Serialize, Deserialize)]
pub(super) struct LossJson {
    begin: i64,
    end: i64,
    generation: Option<u32>,
    #[serde(default)]
    hole: bool,
    reason: String,
    /// Format 3 lacks this member.
    reused: Option<bool>,
}

impl From<&Loss> for LossJson {
    fn from(loss: &Loss) -> Self {
        Self {
            begin: loss.offsets.start.get(),
            end: loss.offsets.end.get(),
            generation: loss.generation,
            hole: loss.is_hole,
            reason: loss.reason.clone(),
            reused: Some(loss.is_reused),
        }
    }
}

impl From<LossJson> for Loss {
    fn from(json: LossJson) -> Self {
        Self {
            offsets: Offset::new(json.begin)..Offset::new(json.end),
            generation: json.generation,
            is_hole: json.hole,
            is_reused: json.reused.unwrap_or(!json.hole && json.reason != LOST_START),
            reason: json.reason,
            unproven: BTreeSet::new(),
        }
    }
}

/// A new generation, and what is known about its source.
pub(super) struct Change<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) id: &'a PartitionId,
    pub(super) dir: &'a Path,
    pub(super) config: Option<&'a TopicConfig>,
    /// The partition's leader epoch in the metadata log.
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) new: &'a Generation,
    /// The parts whose bytes the source has.
    pub(super) confirmed: &'a BTreeSet<SegmentKey>,
    /// Whether the bucket has [unproven](super::unproven) files that are not accepted.
    pub(super) has_unproven: bool,
}

/// The source's files, read after the copy, so that they explain all that it lacks.
struct Facts {
    partition: Partition,
    end: Offset,
    epochs: Vec<EpochEntry>,
    evidence: Evidence,
    /// The config without any guess that would delete records.
    rules: Option<LogConfig>,
}

impl Change<'_> {
    /// Judges the open losses of generation `number` again, and adds the new ones.
    pub(super) fn losses(&self, number: u32, old: &Generation) -> Result<Vec<Loss>> {
        if old.losses.is_empty() && old.parts.iter().all(|it| self.has(it)) {
            return Ok(self.new.losses.clone());
        }
        let facts = self.facts()?;
        let mut losses = Vec::new();
        for (loss, held) in old.losses.iter().filter_map(|it| Some((it, it.generation?))) {
            let next = old.parts.iter().find(|it| it.segment.next_offset() > loss.offsets.end);
            let survivor = next.map_or(old.offsets.end, |it| it.segment.key.start_offset);
            let earlier = Some((loss, survivor.max(loss.offsets.end)));
            losses.extend(match Generation::read(self.bucket, self.id, held) {
                Err(error) if error.damaged().is_some() => Some(loss.clone()),
                read => self.judge(&facts, (held, &read?), earlier)?,
            });
        }
        losses.extend(self.judge(&facts, (number, old), None)?);
        if !losses.is_empty() && list(self.dir)?.logs().count() < facts.partition.logs().count() {
            return Err(ArchiveError::Changed(self.dir.into()));
        }
        for hole in &self.new.losses {
            match losses.iter_mut().find(|it| it.offsets == hole.offsets && it.unproven.is_empty())
            {
                Some(loss) => (loss.reason, loss.is_hole) = (hole.reason.clone(), true),
                None => losses.push(hole.clone()),
            }
        }
        Ok(losses)
    }

    /// Returns the last record of each key that has vanished since a generation, or `None` if the
    /// source lacks other records of it too.
    pub(super) fn vanished_keys(&self, number: u32) -> Result<Option<BTreeSet<Offset>>> {
        let old = match Generation::read(self.bucket, self.id, number) {
            Err(error) if error.damaged().is_some() => return Ok(None),
            read => read?,
        };
        let facts = self.facts()?;
        let (_, expected) = self.expected(&facts, &old, old.offsets.clone());
        let found = self.compare(&facts, &old, expected)?;
        Ok((found.lost.is_none() || !found.keys.is_empty()).then_some(found.keys))
    }

    fn facts(&self) -> Result<Facts> {
        let partition = list(self.dir)?;
        Ok(Facts {
            // A marker after the cut can explain a removal, even if the broker has stopped since.
            end: partition.end_offset()?.max(self.new.offsets.end),
            partition,
            epochs: read_valid_epochs(self.dir)?,
            evidence: Evidence::read(&Io::new(), self.dir)?,
            rules: self.config.map(TopicConfig::deletion_config),
        })
    }

    fn start(&self, facts: &Facts) -> Offset {
        let first = facts.partition.logs().next().map(|it| it.0.base).unwrap_or_default();
        first.max(self.new.offsets.start)
    }

    /// Returns the first of `offsets` that has not expired, and those that the source should have.
    fn expected(
        &self,
        facts: &Facts,
        old: &Generation,
        offsets: Range<Offset>,
    ) -> (Offset, Range<Offset>) {
        let expired = expired_below(facts, old).min(self.start(facts)).max(offsets.start);
        let deleted = self.deleted_below(facts).min(self.start(facts)).max(expired);
        (expired, deleted..offsets.end.min(self.uncommitted_from(facts, old)))
    }

    fn has(&self, part: &Part) -> bool {
        self.confirmed.contains(&part.segment.key)
    }

    /// Returns what the source lacks of a generation, or of an `earlier` loss in it. That comes
    /// with the first offset that has survived it.
    fn judge(
        &self,
        facts: &Facts,
        (number, old): (u32, &Generation),
        earlier: Option<(&Loss, Offset)>,
    ) -> Result<Option<Loss>> {
        let (earlier, survivor) = earlier.unzip();
        let offsets = earlier.map_or(old.offsets.clone(), |it| it.offsets.clone());
        let (expired, mut expected) = self.expected(facts, old, offsets);
        // A salvage or a restart raises the start to the first surviving record, and deletes none.
        if survivor >= Some(self.deleted_below(facts)) {
            expected.start = expired;
        }
        let mut found = self.compare(facts, old, expected.clone())?;
        let was_reused = earlier.is_some_and(|it| it.is_reused) && !found.has_match;
        if was_reused {
            found.add(expired..expected.start.min(expected.end));
        }
        let Some(lost) = found.lost else { return Ok(None) };
        let is_shorter = facts.end < lost.end;
        let reason = match earlier {
            Some(earlier) => &earlier.reason,
            None if found.is_rewritten => "the log now has other records at these offsets",
            None if is_shorter => "the log ends earlier than before",
            None if lost.start < self.start(facts) => LOST_START,
            None => "some of these records are gone, and compaction does not select them",
        };
        // A follower that is catching up gets the same records again.
        let has_diverged = old.committed.is_none() || diverges_at(facts, old) < lost.end;
        let is_unproven = earlier.is_none()
            && found.fits_tombstones
            && self.may_miss_tombstones(facts, number, old)?;
        Ok(Some(Loss {
            offsets: lost,
            reason: reason.to_owned(),
            generation: Some(number),
            is_hole: false,
            unproven: if is_unproven { found.keys } else { BTreeSet::new() },
            is_reused: was_reused || found.is_rewritten || (is_shorter && has_diverged),
        }))
    }

    fn compare(
        &self,
        facts: &Facts,
        old: &Generation,
        offsets: Range<Offset>,
    ) -> Result<Difference> {
        let compacted_below = self.compacted_below(facts, old)?;
        let mut comparison = Comparison::new(&facts.partition, facts.end, compacted_below);
        let shared = |it: &Part| {
            offsets.start.max(it.segment.key.start_offset)
                ..offsets.end.min(it.segment.next_offset())
        };
        // A part outside the source's range needs no download, unless compaction may explain it.
        let is_outside = |it: &Part| {
            let Range { start, end } = shared(it);
            start >= facts.end || (end <= self.new.offsets.start && start >= compacted_below)
        };
        let is_read = |it: &Part| !(self.has(it) || shared(it).is_empty() || is_outside(it));
        let discarded = self.uncommitted_from(facts, old);
        for parts in old.parts.split(|it| !is_read(it)) {
            comparison.compare(self.bucket, parts, &offsets, discarded)?;
        }
        let mut found = comparison.finish(old.offsets.end.min(discarded))?;
        for part in old.parts.iter().filter(|it| !shared(it).is_empty()) {
            found.has_match |= self.has(part);
            if !self.has(part) && is_outside(part) {
                found.add(shared(part));
            }
        }
        Ok(found)
    }

    /// Returns whether the cleaner could have removed tombstones that followed a generation.
    fn may_miss_tombstones(&self, facts: &Facts, number: u32, old: &Generation) -> Result<bool> {
        // An unchanged partition keeps its generation, so the last run may have seen it much later.
        let last = BackupRun::newest(self.bucket, |_| true).ok().flatten();
        let seen = last
            .filter(|it| it.generation(self.id) == Some(number))
            .map_or(old.created, |it| it.started);
        let age_ms = SystemClock.now().get().abs_diff(seen.get());
        let known = self.config.filter(|it| it.unknown().is_none());
        // A follower can copy a log that its leader has compacted.
        let was_cleaned = old.committed.is_some() || cleaned_below(facts)? > old.offsets.end;
        Ok(was_cleaned
            && diverges_at(facts, old) >= old.committed.unwrap_or(old.offsets.end)
            && known.is_none_or(|it| age_ms >= it.config().delete_retention_ms()))
    }

    /// Returns the offset from which a later leader has discarded records above the high watermark.
    fn uncommitted_from(&self, facts: &Facts, old: &Generation) -> Offset {
        let last = |epochs: &[EpochEntry]| epochs.last().map(|it| it.epoch);
        let has_new_leader = self.leader_epoch.max(last(&facts.epochs)) > last(&old.epochs);
        let at = diverges_at(facts, old).min(facts.end);
        if has_new_leader && old.committed.is_some_and(|it| it <= at) { at } else { Offset::MAX }
    }

    /// Returns the offset below which the source states a deletion, or its size limit selects all.
    fn deleted_below(&self, facts: &Facts) -> Offset {
        let limit =
            facts.rules.as_ref().filter(|it| it.cleanup_policy().deletes()).and_then(|it| {
                if it.remote_storage() { it.local_retention_bytes() } else { it.retention_bytes() }
            });
        // Retention by size stops before the log would fall below the limit.
        if limit.is_some_and(|it| facts.partition.logs().map(|it| it.1.bytes).sum::<u64>() >= it) {
            return Offset::MAX;
        }
        // Kafka trims the leader epochs whenever it raises the log start offset.
        // A file that was lost instead begins with the next election, after an older epoch's
        // records.
        let is_trimmed = |first: &&EpochEntry| {
            let mut written = self.new.parts.iter().flat_map(|it| &it.segment.epochs);
            written
                .rfind(|it| it.start_offset < first.start_offset)
                .is_none_or(|it| it.epoch >= first.epoch)
        };
        let trimmed = facts.epochs.first().filter(is_trimmed).map(|it| it.start_offset);
        let (checkpoint, evidence) = (self.new.checkpoint, &facts.evidence);
        let stated = evidence.expected_start(checkpoint, trimmed).unwrap_or(checkpoint);
        let holes = self.new.losses.iter().map(|it| it.offsets.start);
        holes.fold(stated, Ord::min)
    }

    fn compacted_below(&self, facts: &Facts, old: &Generation) -> Result<Offset> {
        let compacts =
            |it: &TopicConfig| it.config().cleanup_policy().compacts() || it.looks_compacted();
        let has_policy = self.config.is_some_and(compacts)
            || old.config.get("cleanup.policy").is_some_and(|it| it.contains("compact"));
        Ok(if has_policy { facts.end } else { cleaned_below(facts)?.min(facts.end) })
    }
}

/// Returns the flushed records that a stopped broker's partition lacks after the `copied` ones.
pub(super) fn lost_tail(dir: &Path, copied: Offset) -> Result<Option<Loss>> {
    let partition = list(dir)?;
    if partition.is_live {
        return Ok(None);
    }
    let Some(flushed) = hint(&partition, CheckpointKind::RecoveryPoint)? else { return Ok(None) };
    let evidence = Evidence::read(&Io::new(), dir).unwrap_or_default();
    if evidence.lost_tail(copied, flushed).is_none() {
        return Ok(None);
    }
    // The log may have grown since the cut.
    let lost = evidence.lost_tail(list(dir)?.end_offset()?.max(copied), flushed);
    let reason = "they were flushed, but are missing at the end of the log";
    Ok(lost.map(|offsets| Loss::hole(offsets, reason.to_owned())))
}

fn cleaned_below(facts: &Facts) -> Result<Offset> {
    let cleaned = hint(&facts.partition, CheckpointKind::Cleaner)?.unwrap_or_default();
    Ok(cleaned.max(facts.evidence.ledger.compacted_below))
}

/// Returns the first offset at which the source has a later leader epoch than the generation.
fn diverges_at(facts: &Facts, old: &Generation) -> Offset {
    let Some(first) = old.epochs.first() else { return Offset::MAX };
    let is_later = |it: &&EpochEntry| {
        epoch_at(&old.epochs, it.start_offset.max(first.start_offset)) < it.epoch
    };
    facts.epochs.iter().find(is_later).map_or(Offset::MAX, |it| it.start_offset)
}

/// Returns the offset below which retention by time selects a generation's records.
fn expired_below(facts: &Facts, old: &Generation) -> Offset {
    let limit = facts.rules.as_ref().filter(|it| it.cleanup_policy().deletes()).and_then(|it| {
        if it.remote_storage() { it.local_retention_ms() } else { it.retention_ms() }
    });
    let Some(limit) = limit else { return Offset::default() };
    let now = SystemClock.now().get();
    // Kafka dates a segment without timestamps by its last write, which preceded the upload.
    let time = |it: &Part| {
        Some(it.segment.max_timestamp)
            .filter(|it| it.get() >= 0)
            .unwrap_or(it.segment.event_timestamp)
    };
    let live = old.parts.iter().filter(|it| it.segment.end_offset >= old.offsets.start);
    let expired = live.take_while(|it| time(it).get().saturating_add_unsigned(limit) <= now);
    expired.last().map(|it| it.segment.next_offset()).unwrap_or_default()
}
