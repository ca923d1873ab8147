//! Operations on one partition, which the logs and the state log share.

use alluvium_log_manager::{Appended, LeaderRequest, Log as RawLog, LogError};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use crate::values::error::{Error, Result};
use crate::values::options::Durability;
use crate::values::units::{from_offset, to_offset};

/// Appends a batch. A failure that leaves its outcome unknown requires a reopen.
#[inline]
pub(crate) fn append_batch(
    log: &RawLog,
    batch: &mut [u8],
    request: LeaderRequest,
) -> Result<Appended> {
    let appended = log.append_as_leader(batch, request);
    appended.map_err(|error| Error::from(error).needing_reopen(log.hosting().needs_recovery()))
}

/// Returns the log start offset, or the start of the loss before it.
pub(crate) fn start_offset(log: &RawLog) -> u64 {
    let lost = log.hosting().missing_start().map(|missing| missing.offsets.start);
    from_offset(lost.unwrap_or_else(|| log.log_start_offset()))
}

/// Makes the records below `end` as durable as configured, and then visible to readers.
pub(crate) fn publish(log: &RawLog, durability: Durability, end: Offset) -> Result<()> {
    let visible = match durability {
        // The records are written, so a failure leaves their outcome unknown.
        Durability::Synced => commit_below(log, end).map_err(|it| it.needing_reopen(true))?,
        Durability::Buffered => log.log_end_offset(),
    };
    raise_high_watermark(log, visible)
}

pub(crate) fn raise_high_watermark(log: &RawLog, visible: Offset) -> Result<()> {
    // Another writer of the same commit has published them.
    if log.high_watermark() >= visible {
        return Ok(());
    }
    match log.hosting().raise_high_watermark(visible) {
        // The records were written before a concurrent close, so the append succeeded.
        // The same holds for a concurrent truncation.
        Ok(_) | Err(LogError::Closed { .. } | LogError::IllegalOffset { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Makes the records below `end` durable and visible, whatever the store's durability.
pub(crate) fn sync(log: &RawLog, end: Offset) -> Result<()> {
    raise_high_watermark(log, commit_below(log, end)?)
}

/// Makes the records below `end` durable, and returns the durable offset.
pub(crate) fn commit_below(log: &RawLog, end: Offset) -> Result<Offset> {
    match log.commit_through(Offset::new(end.get().saturating_sub(1))) {
        // A concurrent truncation has removed the records after their append succeeded.
        Err(LogError::OffsetOutOfRange { .. }) => Ok(log.durable_offset()),
        committed => Ok(committed?),
    }
}

/// Returns a client append request that continues the log's leader epoch.
pub(crate) fn request(log: &RawLog) -> LeaderRequest {
    LeaderRequest::new(log.latest_epoch().unwrap_or_default())
}

pub(crate) fn marker_batch_at(
    (offset, time): (Offset, Timestamp),
    id: ProducerId,
    epoch: ProducerEpoch,
    marker: EndTxnMarker,
) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::new(BatchSettings::end_txn(offset, id, epoch));
    builder.append_control(Some(time), &marker.into())?;
    Ok(builder.finish()?.to_vec())
}

/// Unlinks the log's deleted segments, unless its config asks for a delay.
pub(crate) fn free_space(log: &RawLog) -> Result<()> {
    if log.config().file_delete_delay_ms() == 0 {
        log.hosting().delete_pending_files()?;
    }
    Ok(())
}

/// Returns the offset after the first segment, unless that is the active one.
pub(crate) fn second_base(log: &RawLog) -> Option<u64> {
    log.segments().get(1).map(|(base, _)| from_offset(*base))
}

/// Deletes the segments that a crash left below the start offset. Recovery does not repair them.
pub(crate) fn finish_interrupted_trim(log: &RawLog) -> Result<()> {
    if log.hosting().has_segment_below_start() { delete_below_start(log) } else { Ok(()) }
}

pub(crate) fn delete_below_start(log: &RawLog) -> Result<()> {
    // A call that fails can still have deleted some segments.
    log.hosting().delete_segments_below_start().map_err(Error::from).and(free_space(log))
}

/// Makes `offset` a valid start offset, and returns it. Deletes no file.
pub(crate) fn prepare_start(log: &RawLog, offset: u64) -> Result<Offset> {
    let offset = to_offset(offset);
    // A power failure must not end the log before its start.
    sync(log, offset)?;
    if let Some(lost) = log.hosting().missing_start().filter(|it| it.offsets.start < offset) {
        log.accept_missing(lost.offsets.start..offset.min(lost.offsets.end))?;
    }
    Ok(offset)
}
