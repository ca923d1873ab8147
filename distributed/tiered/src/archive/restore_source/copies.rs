//! Chooses the current one among the replicas of a partition in several backups.

use std::ops::Range;

use alluvium_log_manager::read::BatchMeta;
use alluvium_record_format::{LeaderEpoch, Offset};

use super::RestoreSource;
use crate::PartitionId;
use crate::archive::FindingKind::{OtherCopy, ShorterCopy, SourceLoss};
use crate::archive::{ArchivedLog, BackupRun, Findings, Result};

/// A replica, with its run unless it has left its node.
pub(super) type SavedReplica<'a> = (ArchivedLog, Option<&'a BackupRun>);

/// Orders restorable copies as a leader election would: by epoch, then by length.
fn rank((log, run): &SavedReplica<'_>, has_runs: bool) -> impl Ord + use<> {
    // A replica that has left its node may end in records that were never committed.
    let end =
        log.high_watermark().filter(|_| has_runs && run.is_none()).unwrap_or(log.offsets().end);
    let is_whole = log.losses().next().is_none();
    (!log.has_problems(), last_epoch(log), end, is_whole, run.map(|it| it.started))
}

/// Returns the leader epoch of the last record. `DeleteRecords` removes the epoch entries before
/// the records, so that can take a download.
fn last_epoch(log: &ArchivedLog) -> Option<LeaderEpoch> {
    let end = Some(log.offsets()).filter(|it| !it.is_empty())?.end;
    log.epochs().last().map(|it| it.epoch).or_else(|| {
        let is_last = |it: &BatchMeta| it.last_offset.checked_add(1) >= Some(end);
        // A copy whose last object is unreadable ranks last.
        log.find_batch(log.extents().last()?, is_last).ok()??.leader_epoch
    })
}

/// Returns whether an intact replica has records that are missing before the end of `log`.
fn has_avoidable_hole(log: &ArchivedLog, copies: &[SavedReplica<'_>]) -> bool {
    let intact = copies.iter().filter(|(other, run)| {
        run.is_some() && !other.has_problems() && other.losses().next().is_none()
    });
    let Range { start, end } = log.offsets();
    let mut holes =
        log.losses().filter(|it| it.offsets.end <= if it.is_hole { end } else { start });
    holes.any(|hole| intact.clone().any(|it| covers(&it.0, &hole.offsets)))
        || intact.into_iter().any(|it| has_lost_start(log, &it.0) && it.0.offsets().end >= start)
}

fn covers(log: &ArchivedLog, offsets: &Range<Offset>) -> bool {
    let Range { start, end } = log.offsets();
    let overlaps = |it: &Range<Offset>| it.start < offsets.end && offsets.start < it.end;
    start <= offsets.start
        && offsets.end <= end
        && log.extents().iter().any(|it| overlaps(&it.offsets))
}

/// Returns the index of the current copy.
pub(super) fn current(copies: &[SavedReplica<'_>]) -> Option<usize> {
    let eligible = copies.iter().enumerate().filter(|it| !has_avoidable_hole(&it.1.0, copies));
    // Retention can leave a log without records or epochs. It still supersedes all before its
    // start.
    let start = eligible.clone().map(|it| it.1.0.offsets().start).max()?;
    let has_runs = copies.iter().any(|it| it.1.is_some());
    let key = |it: &SavedReplica<'_>| {
        (it.0.offsets().end > start, it.0.offsets() == (start..start), rank(it, has_runs))
    };
    eligible.max_by_key(|it| key(it.1)).map(|it| it.0)
}

impl RestoreSource {
    /// Returns the index of the location with the current copy of a saved partition.
    pub(super) fn choose_copy(&self, id: &PartitionId, findings: &mut Findings) -> Result<usize> {
        let holders: Vec<_> = self.locations.iter().enumerate().filter(|it| it.1.has(id)).collect();
        let (mut indexes, mut copies) = (Vec::new(), Vec::new());
        for (index, location) in holders.iter().filter(|_| holders.len() > 1) {
            let log = location.log(id, &mut Findings::default());
            let run = location.run_of(id).map(|it| it.0);
            // A killed run can leave parts without a generation.
            if run.is_none() && log.as_ref().is_err_and(|it| it.damaged().is_some()) {
                continue;
            }
            if let Some(log) = findings.tolerate(log)? {
                indexes.push(*index);
                copies.push((log, run));
            }
        }
        let Some(best) = current(&copies) else { return Ok(holders[0].0) };
        let (chosen, _) = copies.swap_remove(best);
        for (other, _) in &copies {
            compare(&chosen, other, findings);
        }
        Ok(indexes[best])
    }
}

/// Reports what another backup has, or once had, that the `chosen` copy lacks.
fn compare(chosen: &ArchivedLog, other: &ArchivedLog, findings: &mut Findings) {
    let (name, url, own) = (chosen.name(), other.url(), chosen.offsets());
    let committed = other.high_watermark().unwrap_or(other.offsets().end);
    let divergence = |newer: &ArchivedLog, older: &ArchivedLog| {
        let last = older.epochs().last()?.epoch;
        Some(newer.epochs().iter().find(|it| it.epoch > last)?.start_offset)
    };
    let shared = divergence(chosen, other).or_else(|| divergence(other, chosen));
    let shared = shared.map_or(own.end, |it| it.min(own.end));
    if shared < committed {
        let text =
            format!("the chosen copy lacks the committed offsets {shared}..{committed} of {url}");
        findings.add(ShorterCopy, &name, text);
    }
    for loss in other.losses() {
        let kind = if covers(chosen, &loss.offsets) { OtherCopy } else { SourceLoss };
        findings.add(kind, &name, format!("in {url}, {loss}"));
    }
    let has_more = has_earlier_records(other, chosen) || chosen.losses().next().is_some();
    if has_more && other.losses().next().is_none() {
        let Range { start, end } = other.offsets();
        let text =
            format!("{url} has offsets {start}..{end}, some of which the chosen copy may lack");
        findings.add(
            if has_lost_start(chosen, other) { ShorterCopy } else { OtherCopy },
            name,
            text,
        );
    }
}

/// Returns whether `log` lacks the first records of `other` for no known reason.
fn has_lost_start(log: &ArchivedLog, other: &ArchivedLog) -> bool {
    !log.states_start() && has_earlier_records(other, log)
}

/// Returns whether `log` has records before `later` that retention is not known to select.
fn has_earlier_records(log: &ArchivedLog, later: &ArchivedLog) -> bool {
    let (start, bytes) = (later.offsets().start, later.size_bytes());
    let is_selected = later.retention().is_some_and(|it| log.may_start_at(start, bytes, &it));
    log.offsets().start < start && !(log.offsets().is_empty() || later.was_tiered() || is_selected)
}
