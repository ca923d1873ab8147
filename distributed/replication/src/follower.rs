//! Applying a leader's response to a follower's log.
//!
//! Source: `AbstractFetcherThread` and `ReplicaFetcherThread` in Kafka.

use alluvium_log_manager::Offset;
use alluvium_log_manager::record_format::{Entry, LeaderEpoch, Position};

use crate::error::{Result, code};
use crate::{EpochEnd, FetchOutcome, FetchPosition, FetchResponse, Storage};

pub(crate) fn position(log: &impl Storage, current_leader_epoch: LeaderEpoch) -> FetchPosition {
    FetchPosition {
        current_leader_epoch,
        fetch_offset: log.log_end_offset(),
        last_fetched_epoch: log.latest_epoch(),
        log_start_offset: log.log_start_offset(),
    }
}

/// Prepares a log to follow a new leader.
pub(crate) fn start(log: &impl Storage) -> Result<()> {
    // Without an epoch the leader cannot detect divergence, so only committed records may stay.
    if log.latest_epoch().is_none() && log.high_watermark() < log.log_end_offset() {
        log.truncate_to(log.high_watermark())?;
    }
    Ok(())
}

/// Applies the response to a fetch from the log's current position.
pub(crate) fn apply(
    log: &impl Storage,
    epoch: LeaderEpoch,
    response: FetchResponse<'_>,
) -> Result<FetchOutcome> {
    Ok(match response {
        FetchResponse::Records { batches, high_watermark, log_start_offset } => {
            append(log, batches, epoch)?;
            adopt_offsets(log, high_watermark, log_start_offset)?;
            FetchOutcome::Appended
        }
        FetchResponse::Diverging(leader) => truncate_diverged(log, leader)?,
        FetchResponse::Offsets { earliest, latest } => reset_into_range(log, earliest, latest)?,
        FetchResponse::Error(code::OFFSET_OUT_OF_RANGE) => FetchOutcome::OutOfRange,
        FetchResponse::Error(code::FENCED_LEADER_EPOCH) => FetchOutcome::Fenced,
        FetchResponse::Error(code::OFFSET_MOVED_TO_TIERED_STORAGE) => {
            FetchOutcome::MovedToTieredStorage
        }
        FetchResponse::Error(_) => FetchOutcome::Backoff,
    })
}

fn append(log: &impl Storage, batches: &[u8], epoch: LeaderEpoch) -> Result<()> {
    if batches.is_empty() {
        return Ok(());
    }
    // `DeleteRecords` can leave a leader's log start inside a batch. A follower that truncated to
    // that offset must move back to the base offset of the batch.
    let end = log.log_end_offset();
    if let Ok(first) = Entry::parse(batches, Position::new(0))
        && let Ok(base) = first.first_offset()
        && base < end
        && end <= first.last_offset()
        && !matches!(first, Entry::Batch(it) if it.header().leader_epoch() > Some(epoch))
        && first.verify_crc().is_ok()
    {
        if base <= log.log_start_offset() {
            log.truncate_fully_and_start_at(base)?;
        } else {
            log.truncate_to(base)?;
        }
    }
    log.append_as_follower(batches, epoch)
}

fn adopt_offsets(log: &impl Storage, high_watermark: Offset, log_start: Offset) -> Result<()> {
    let high_watermark = high_watermark.min(log.log_end_offset()).max(log.log_start_offset());
    if high_watermark != log.high_watermark() {
        log.set_high_watermark(high_watermark)?;
    }
    let log_start = log_start.min(high_watermark);
    if log_start > log.log_start_offset() {
        log.increment_log_start_offset(log_start)?;
    }
    Ok(())
}

fn truncate_diverged(log: &impl Storage, leader: EpochEnd) -> Result<FetchOutcome> {
    if leader.epoch.get() < 0 || leader.end_offset.get() < 0 {
        return Ok(FetchOutcome::Backoff);
    }
    let offset = match log.end_offset_for_epoch(leader.epoch) {
        Some((epoch, end)) if epoch == leader.epoch => end.min(leader.end_offset),
        // The follower never saw that epoch. The next fetch checks the one before it.
        Some((_, end)) => end,
        None => leader.end_offset,
    };
    truncate(log, offset.min(log.log_end_offset()))
}

fn reset_into_range(log: &impl Storage, earliest: Offset, latest: Offset) -> Result<FetchOutcome> {
    let end = log.log_end_offset();
    if (Offset::new(0)..end).contains(&latest) {
        truncate(log, latest)
    } else if earliest > end {
        log.truncate_fully_and_start_at(earliest)?;
        Ok(FetchOutcome::Truncated)
    } else {
        Ok(FetchOutcome::Backoff)
    }
}

fn truncate(log: &impl Storage, offset: Offset) -> Result<FetchOutcome> {
    let high_watermark = log.high_watermark();
    if offset < high_watermark {
        tracing::warn!(log = log.name(), %offset, %high_watermark, "truncating committed records");
    }
    log.truncate_to(offset)?;
    Ok(FetchOutcome::Truncated)
}
