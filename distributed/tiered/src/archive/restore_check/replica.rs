//! Compares the records of one replica with its backup.

use std::ops::Range;

use alluvium_log_manager::node::TopicConfig;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{LogConfig, Offset};
use alluvium_recovery::CheckpointKind;

use crate::archive::FindingKind::{NotOnNode, Retention, Unchecked, UnprovenDeletion};
use crate::archive::compare::Comparison;
use crate::archive::source::{hint, read_valid_epochs};
use crate::archive::{ArchivedLog, Findings, Result};

pub(super) struct Replica<'a> {
    pub(super) log: &'a ArchivedLog,
    pub(super) partition: Partition,
    pub(super) config: TopicConfig,
    pub(super) end: Offset,
    /// Whether it has the backup's topic ID.
    pub(super) is_same: bool,
    /// Whether that topic has other replicas, which may have kept running.
    pub(super) has_peers: bool,
}

impl Replica<'_> {
    pub(super) fn compare(&self, findings: &mut Findings) -> Result<()> {
        let (log, saved, start) = (self.log, self.log.offsets(), self.check_start(findings)?);
        let compacts = self.allows(|it| it.cleanup_policy().compacts());
        let compacted_below = if compacts { self.end } else { Offset::default() };
        let mut found = Comparison::new(&self.partition, self.end, compacted_below)
            .compare_restored(log, &(start..saved.end))?;
        found.add(self.end.max(start)..saved.end);
        let Some(Range { start, end }) = found.lost else { return Ok(()) };
        let age_ms = log.generation().map(|it| SystemClock.now().get().abs_diff(it.1.get()));
        let may_be_deleted = found.fits_tombstones
            && !found.keys.is_empty()
            && age_ms >= Some(self.config.config().delete_retention_ms());
        // A high watermark at the start is one that was never checkpointed.
        let is_uncommitted = log.high_watermark().is_some_and(|it| saved.start < it && it <= start);
        let (kind, advice) = match self.has_peers {
            _ if may_be_deleted => (UnprovenDeletion, "later tombstones can explain that"),
            true if is_uncommitted => (Unchecked, "the backup did not know them to be committed"),
            true => (NotOnNode, "repeat the check once the replica is in sync"),
            false => (NotOnNode, "see `restore --replace`"),
        };
        let text = format!("records in offsets {start}..{end} are missing or differ; {advice}");
        findings.add(kind, log.name(), text);
        Ok(())
    }

    /// Reports the records below the replica's start, and returns the first offset to compare.
    fn check_start(&self, findings: &mut Findings) -> Result<Offset> {
        let (partition, saved) = (&self.partition, self.log.offsets());
        let listed = hint(partition, CheckpointKind::LogStart)?.unwrap_or_default();
        let local = partition.logs().next().map_or(listed, |it| it.0.base.max(listed));
        let start = if self.config.is_tiered() { listed } else { local }.min(saved.end);
        if saved.start < start {
            let bytes = partition.logs().map(|it| it.1.bytes).sum();
            let is_selected = self.allows(|it| self.log.may_start_at(start, bytes, it));
            let first_epoch = read_valid_epochs(&partition.path)?.first().map(|it| it.start_offset);
            let is_stated = first_epoch.max(Some(listed)) >= Some(start);
            let is_deleted = self.is_same && (is_selected || is_stated);
            let is_expected = if start < saved.end {
                is_selected || (is_deleted && (self.has_peers || self.end > saved.end))
            } else {
                // An only copy must not have been emptied by a shorter retention.
                let is_usual = self.has_peers || !is_selected || self.has_provably_expired();
                is_deleted && self.end >= saved.end && is_usual
            };
            let cause = if is_selected { " by retention" } else { "" };
            let text = format!("offsets {}..{start} have been deleted{cause}", saved.start);
            findings.add(if is_expected { Retention } else { NotOnNode }, self.log.name(), text);
        }
        Ok(local.max(saved.start))
    }

    /// Returns whether every saved record has exceeded the `retention.ms` of the backup's time.
    fn has_provably_expired(&self) -> bool {
        let saved = self.log.retention();
        let is_limit_known = saved.is_some() && self.log.knows_config("retention.ms");
        let config = saved.unwrap_or_else(|| self.config.config().clone());
        let times = || self.log.extents().iter().map(|it| it.segment.max_timestamp.get());
        // Kafka dates a segment without timestamps by its last write.
        let is_dated = times().all(|it| it >= 0);
        // An assumed limit that the backed-up records had already exceeded is probably too short.
        let expiry = times().max().zip(config.retention_ms());
        let expiry = expiry.map(|(newest, limit)| newest.saturating_add_unsigned(limit));
        let was_kept = expiry >= self.log.generation().map(|it| it.1.get());
        self.log.expired_below(&config) >= self.log.offsets().end
            && (was_kept || (is_limit_known && is_dated))
    }

    /// Returns whether the topic's config allows a deletion. A new topic needs the backup's too.
    fn allows(&self, is_allowed: impl Fn(&LogConfig) -> bool) -> bool {
        let saved = self.log.retention().filter(|_| !self.is_same);
        is_allowed(self.config.config()) && saved.as_ref().is_none_or(is_allowed)
    }
}
