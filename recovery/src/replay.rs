//! Rebuilds producer state from a snapshot and the batches after it.

use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{FileKind, Segment};

use crate::scan::{LogFile, Part, SkippingWalk, Step, Walk, lost_markers};
use crate::{
    AppendOrigin, AppendRequest, CompletedTxn, FileError, FoundBatch, Prepared, ProducerBatch,
    ProducerError, ProducerState, SnapshotStore, Warning,
};

/// The parameters of a producer state rebuild.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Replay {
    /// The first visible offset.
    pub log_start_offset: Offset,
    /// The offset at which the replay ends (exclusive).
    pub end_offset: Offset,
    /// Whether to assume, without reading it, that a log with no snapshot has no producers. Kafka
    /// does so after a clean shutdown.
    pub is_clean: bool,
    /// The current time, used to expire producers.
    pub now: Timestamp,
}

impl Replay {
    /// Creates a replay up to `end_offset`, for use after a truncation or an unclean shutdown.
    #[must_use]
    pub const fn new(log_start_offset: Offset, end_offset: Offset, now: Timestamp) -> Self {
        Self { log_start_offset, end_offset, is_clean: false, now }
    }
}

/// Rebuilds producer state, typically after a truncation.
///
/// Loads the newest usable snapshot, replays the batch headers and transaction markers after it,
/// and writes a snapshot at the end. `segments` must be the whole log in offset order.
///
/// An invalid batch is skipped, and corrupt framing ends the replay of its segment. Both are
/// logged.
///
/// Source: `UnifiedLog.rebuildProducerState` in Kafka.
///
/// # Errors
///
/// Returns [`FileError`] if a snapshot or log file cannot be read or written.
#[doc(alias = "rebuildProducerState")]
pub fn rebuild_producer_state(
    state: &mut ProducerState,
    snapshots: &mut impl SnapshotStore,
    segments: &[Arc<Segment>],
    replay: &Replay,
) -> Result<(), FileError> {
    let bases: Vec<_> = segments.iter().map(|segment| segment.base_offset()).collect();
    let mut open = |_: &mut _, base: Offset| {
        let found = segments.binary_search_by_key(&base, |segment| segment.base_offset());
        let Some(segment) = found.ok().and_then(|at| segments.get(at)) else { return Ok(None) };
        let path = segment.path(FileKind::Log);
        LogFile::open(segment.dir().io(), &path, 0, segment.size_bytes()).map(Some)
    };
    let skips_corruption = segments.iter().any(|segment| segment.skips_corruption());
    rebuild(state, snapshots, &bases, (replay, skips_corruption), &mut open, &mut drop)
}

/// Opens a segment's log file, or returns `None` if there is no such segment.
pub(crate) type OpenLog<'a, S> =
    dyn FnMut(&mut S, Offset) -> Result<Option<LogFile>, FileError> + 'a;

/// Like [`rebuild_producer_state`], for unopened segments. Passes corruption to `warn`.
pub(crate) fn rebuild<S: SnapshotStore>(
    state: &mut ProducerState,
    snapshots: &mut S,
    bases: &[Offset],
    (replay, skips_corruption): (&Replay, bool),
    open: &mut OpenLog<'_, S>,
    warn: &mut dyn FnMut(Warning),
) -> Result<(), FileError> {
    let Replay { log_start_offset, end_offset, is_clean, now } = *replay;
    tracing::info!(end_offset = end_offset.get(), "Loading producer state till offset");
    // The last two bases are where a truncation will most likely look for a snapshot.
    let last_two = bases.get(bases.len().saturating_sub(2)..).unwrap_or_default();
    remove_snapshots_below(snapshots, bases.first().copied().unwrap_or_default())?;
    if is_clean && snapshots.newest().is_none() {
        for offset in last_two.iter().copied().chain([end_offset]) {
            state.set_map_end_offset(offset);
            state.take_snapshot(snapshots, true)?;
        }
        return Ok(());
    }
    let was_empty = state.is_empty() && state.map_end_offset() >= end_offset;
    let markers_end = state.markers_end;
    state.truncate_and_reload(snapshots, log_start_offset, end_offset, now)?;
    tracing::info!(
        from = state.map_end_offset().get(),
        end_offset = end_offset.get(),
        "Reloading from producer snapshot and rebuilding producer state"
    );
    // Kafka skips the replay if the state was empty. But its producers may only have expired: the
    // snapshot can precede a transaction's marker, and the truncation can have removed one.
    if was_empty && state.is_empty() && markers_end <= end_offset {
        state.markers_end = markers_end;
    } else if state.map_end_offset() < end_offset {
        for base in bases_between(bases, state.map_end_offset(), end_offset) {
            let start = state.map_end_offset().max(*base).max(log_start_offset);
            state.set_map_end_offset(start);
            if last_two.contains(base) && !was_empty {
                state.take_snapshot(snapshots, true)?;
            }
            let Some(file) = open(snapshots, *base)? else { continue };
            if skips_corruption {
                let next = bases.get(bases.partition_point(|other| other <= base)).copied();
                replay_valid(state, (*base, &file, next), (start, end_offset), warn)?;
            } else {
                replay_file(state, (*base, &file), (start, end_offset), warn)?;
            }
        }
    }
    if was_empty {
        state.remove_expired(now);
    }
    state.set_map_end_offset(end_offset);
    state.take_snapshot(snapshots, true).map(drop)
}

/// Deletes the snapshots below the first segment, which the log start offset may not have reached.
///
/// The batches that follow them are deleted. A transaction that ended there would stay open.
fn remove_snapshots_below(
    snapshots: &mut impl SnapshotStore,
    first: Offset,
) -> Result<(), FileError> {
    while let Some(&offset) = snapshots.offsets().first().filter(|offset| **offset < first) {
        snapshots.remove(offset, "the snapshot is below the first segment")?;
    }
    Ok(())
}

/// Returns the base offsets of the segments that overlap `from..to`.
pub(crate) fn bases_between(bases: &[Offset], from: Offset, to: Offset) -> &[Offset] {
    let first = bases.partition_point(|base| *base <= from).saturating_sub(1);
    let end = bases.partition_point(|base| *base < to);
    bases.get(first..end).unwrap_or_default()
}

/// Replays the batches whose last offset is in `start..end`. Reports the first skipped batch and
/// any corruption that ends the replay.
fn replay_file(
    state: &mut ProducerState,
    (base_offset, file): (Offset, &LogFile),
    (start, end): (Offset, Offset),
    warn: &mut dyn FnMut(Warning),
) -> Result<(), FileError> {
    let mut has_warned = false;
    let mut walk = Walk::headers(file, 0);
    loop {
        let (batch, damage) = match walk.step()? {
            Step::Batch(batch) => (batch, None),
            Step::Bad(batch, damage) => (batch, Some(damage)),
            Step::Damage(damage) => {
                tracing::warn!(%base_offset, %damage, "producer replay stopped at corruption");
                warn(Warning::DamageKept { base_offset, damage });
                break;
            }
            Step::End => break,
        };
        if batch.last_offset() >= end {
            break;
        }
        if batch.last_offset() < start {
            continue;
        }
        let taken = replay_batch(state, &batch, &mut |_, _| {});
        let warning = match (damage, taken) {
            (Some(damage), _) => Warning::DamageKept { base_offset, damage },
            (None, Err(error)) => Warning::ProducerBatch { offset: batch.base_offset(), error },
            (None, Ok(())) => continue,
        };
        tracing::warn!(?warning, "producer replay skipped a batch");
        if !has_warned {
            has_warned = true;
            warn(warning);
        }
    }
    Ok(())
}

/// Like [`replay_file`], but verifies CRCs and continues after corruption. `next` is the base
/// offset of the next segment.
fn replay_valid(
    state: &mut ProducerState,
    (base_offset, file, next): (Offset, &LogFile, Option<Offset>),
    (start, end): (Offset, Offset),
    warn: &mut dyn FnMut(Warning),
) -> Result<(), FileError> {
    let (mut walk, mut indexed) = (SkippingWalk::new(file, base_offset, next, None), None);
    while let Some(part) = walk.next_part()? {
        let batches = match part {
            Part::Batch(batch) if batch.last_offset() >= end => break,
            Part::Batch(batch) => batch.producer().ok().flatten().into_iter().collect(),
            Part::Corrupt(range) => {
                if indexed.is_none() {
                    warn(Warning::DamageKept { base_offset, damage: range.corruption });
                    indexed = Some(file.indexed_aborts(base_offset)?);
                }
                let range = (&range, range.next_offset.or(next).unwrap_or(end));
                lost_markers(file, range, indexed.as_deref().unwrap_or_default(), state)?
            }
        };
        for batch in batches.into_iter().filter(|it| (start..end).contains(&it.last_offset)) {
            if let Err(error) = state.replay(batch, &mut |_, _| {}) {
                let offset = batch.base_offset;
                tracing::warn!(%offset, %error, "producer replay skipped a batch");
            }
        }
    }
    Ok(())
}

/// Applies one batch. Calls `ended` just before completing each transaction that the batch ends.
fn replay_batch(
    state: &mut ProducerState,
    batch: &FoundBatch,
    ended: &mut dyn FnMut(&ProducerState, &CompletedTxn),
) -> Result<(), ProducerError> {
    let Ok(Some(batch)) = batch.producer() else { return Ok(()) };
    state.replay(batch, ended)
}

impl ProducerState {
    /// Applies a batch that is already in the log. Calls `ended` before completing a transaction.
    ///
    /// # Errors
    ///
    /// Returns [`ProducerError`], leaving the state unchanged, if a follower would reject it.
    #[inline]
    pub fn replay(
        &mut self,
        batch: ProducerBatch,
        ended: &mut dyn FnMut(&Self, &CompletedTxn),
    ) -> Result<(), ProducerError> {
        const REPLICATION: AppendRequest = AppendRequest::new(AppendOrigin::Replication);
        if self.apply_plain(&batch) {
            return Ok(());
        }
        if let Prepared::Append(prepared) = self.prepare(&REPLICATION, [batch])? {
            for completed in self.apply(prepared) {
                ended(self, &completed);
                self.complete(&completed);
            }
        }
        Ok(())
    }
}
