//! Decides the round that a crash interrupted.

use alluvium_log_manager::{Isolation, Log as RawLog, ManagerError};
use alluvium_recovery::TopicPartition;

use crate::disk::Disk;
use crate::disk::entries::{Change, key, set};
use crate::disk::partition::sync;
use crate::values::error::{Error, Result};
use crate::values::units::{committed, from_offset, to_offset};

/// What one log has of the round. The highest value among the logs decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    AllBatches,
    TooFewBatches,
    /// A commit marker, which follows the sync of all logs.
    Committed,
    /// An earlier release has opened the store since the crash.
    Aborted,
}

/// Confirms the tentative entries if all their batches exist, and otherwise removes them durably.
/// Call this before any append, which could reuse the offsets of a lost batch.
pub(crate) fn recover(disk: &Disk) -> Result<()> {
    let prefix = key::tentative("");
    let own = |(key, offset): (&String, u64)| (key[prefix.len()..].to_owned(), offset);
    let tentative: Vec<_> = disk.state.entries().offsets(prefix.clone()).map(own).collect();
    let mut found = Found::AllBatches;
    for (key, last) in &tentative {
        let Some((name, producer)) = key::parse_decision(key) else { continue };
        match disk.manager.log(&TopicPartition::new(name, 0)) {
            // A log is deleted only between rounds.
            Err(ManagerError::Unknown { .. }) => {}
            log => found = found.max(inspect(&log?, producer, *last)?),
        }
    }
    if matches!(found, Found::TooFewBatches | Found::Aborted) {
        return disk.commit_state(|entries| Ok(entries.removal(prefix.clone())));
    }
    if !tentative.is_empty() {
        confirm(disk, tentative.into_iter().map(|(key, offset)| set(key, offset)).collect());
    }
    Ok(())
}

fn inspect(log: &RawLog, producer: i64, last: u64) -> Result<Found> {
    // After a process crash, the batches may be only in the page cache.
    sync(log, log.log_end_offset())?;
    if from_offset(log.log_end_offset()) <= last {
        return Ok(Found::TooFewBatches);
    }
    let entry = log.active_producers()?.into_iter().find(|it| it.producer_id.get() == producer);
    if entry.and_then(|it| it.current_txn_first_offset).is_some_and(|it| from_offset(it) <= last) {
        return Ok(Found::AllBatches);
    }
    let shows_record = |isolation| match log
        .reader(committed(&(last..=last)).isolation(isolation))
        .into_iter()
        .next()
    {
        Some(Err(error)) => {
            Some(Error::from(error)).filter(|it| it.shortage().is_some()).map_or(Ok(false), Err)
        }
        record => Ok(record.is_some()),
    };
    let is_aborted = to_offset(last) < log.last_stable_offset()
        && shows_record(Isolation::LogEnd)?
        && !shows_record(Isolation::TxnCommitted)?;
    Ok(if is_aborted { Found::Aborted } else { Found::Committed })
}

/// Replaces the tentative entries by the real ones, once the round is durable.
pub(super) fn confirm(disk: &Disk, mut changes: Vec<Change>) {
    let removals: Vec<_> = changes.iter().map(|(key, _)| (key::tentative(key), None)).collect();
    changes.extend(removals);
    disk.state.apply_unwritten(changes);
    // After a failure, the next write of the state log or recovery repeats this.
    drop(disk.write_state(|_| Ok(Vec::new())));
}
