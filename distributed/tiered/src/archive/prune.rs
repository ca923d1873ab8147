//! Deletes old runs and generations, and the objects that only they list.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use alluvium_log_manager::Timestamp;
use alluvium_log_manager::tasks::{Clock, SystemClock};

use super::generation::Generation;
use super::listing::Listing;
use super::part::Digest;
use super::{Backup, BackupRun, BackupSummary, Result, node_files, run};
use crate::{Bucket, PartitionId};

impl Backup {
    /// Applies [`keep`](Self::keep) to the partition of `summary`, and returns the deleted bytes.
    ///
    /// Spares the `pinned` generations, and those that have the records of a [`Loss`](super::Loss).
    pub(super) fn prune(
        &self,
        bucket: &Bucket,
        summary: &BackupSummary,
        pinned: &BTreeSet<(PartitionId, u32)>,
    ) -> Result<u64> {
        let Some(id) = summary.partition.as_ref().filter(|_| self.prunes()) else { return Ok(0) };
        let listing = Listing::read(bucket, id)?;
        if listing.generations.last() > Some(&summary.generation) {
            // Another writer has continued, and may be uploading more parts.
            return Ok(0);
        }
        let mut unused: BTreeSet<_> = listing.segments.keys().collect();
        for key in &summary.parts {
            unused.remove(key);
        }
        let (mut excess, mut is_recent) = (Vec::new(), self.keep_within.is_some());
        for (age, number) in (1..).zip(listing.generations.range(..summary.generation).rev()) {
            let is_held = summary.losses.iter().any(|it| it.generation == Some(*number))
                || summary.unproven.contains(number);
            let is_needed =
                age < self.count() || is_held || pinned.contains(&(id.clone(), *number));
            let read = (is_needed || is_recent)
                .then(|| Generation::read(bucket, id, *number))
                .transpose()?;
            is_recent = read.as_ref().is_some_and(|it| self.is_recent(it.created));
            if let Some(kept) = read.filter(|_| is_needed || is_recent) {
                for part in kept.parts {
                    unused.remove(&part.segment.key);
                }
            } else if !self.dry_run {
                excess.push(Generation::key(id, *number));
            }
        }
        excess.iter().try_for_each(|key| bucket.delete_leased(key))?;
        let mut bytes = 0;
        for ((_, key), size) in listing.unproven.iter().filter(|it| it.0.0 < summary.accepted_below)
        {
            if !self.dry_run {
                bucket.delete_leased(key)?;
            }
            bytes += size;
        }
        for (key, digest) in unused.into_iter().filter_map(|key| Some((key, Digest::of(key)?))) {
            if !self.dry_run {
                bucket.check_lease()?;
                bucket.delete(key)?;
            }
            bytes += u64::from(digest.size_bytes);
        }
        Ok(bytes)
    }

    /// Deletes the runs that `newest` repeats, except those that [`keep`](Self::keep) and
    /// [`keep_within`](Self::keep_within) spare, and the files that only they need. Returns the
    /// generations that the remaining runs need.
    ///
    /// No run is deleted while `newest` has a failure. The last run before a loss also stays.
    pub(super) fn prune_runs(
        &self,
        bucket: &Bucket,
        newest: &BackupRun,
        losses: &BTreeSet<(PartitionId, u32)>,
    ) -> Result<BTreeSet<(PartitionId, u32)>> {
        let (mut kept, mut left, mut losses) =
            (vec![newest.clone()], self.count() - 1, losses.clone());
        let mut excess = Vec::new();
        for id in BackupRun::ids(bucket)?.into_iter().rev().filter(|id| *id != newest.id) {
            let (run, mut is_held) = (BackupRun::read(bucket, id)?, false);
            // The generation before a loss is in no run if its own was killed.
            for it in &run.partitions {
                let later = (it.id.clone(), it.generation)..=(it.id.clone(), u32::MAX);
                for loss in losses.range(later).cloned().collect::<Vec<_>>() {
                    is_held = run.is_partial || losses.remove(&loss);
                }
            }
            let is_repeated = newest.failed.is_empty() && id < newest.id && newest.repeats(&run);
            if self.prunes() && is_repeated && left == 0 && !is_held && !self.is_recent(run.started)
            {
                excess.push(id);
            } else {
                let counts = run.failed.is_empty() && (newest.is_partial || !run.is_partial);
                left -= usize::from(is_repeated && left > 0 && counts);
                kept.push(run);
            }
        }
        if self.prunes() && !self.dry_run {
            excess.into_iter().try_for_each(|id| bucket.delete_leased(&run::key(id)))?;
            node_files::delete_unused(bucket, kept.iter().flat_map(|it| &it.files))?;
        }
        Ok(run::generations(&kept))
    }

    fn count(&self) -> usize {
        self.keep.map_or(1, NonZeroUsize::get)
    }

    fn is_recent(&self, time: Timestamp) -> bool {
        let age_ms =
            u128::try_from(SystemClock.now().get().saturating_sub(time.get())).unwrap_or(0);
        self.keep_within.is_some_and(|it| age_ms < it.as_millis())
    }
}
