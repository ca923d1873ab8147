//! Recognizes retries that the producer state no longer covers after a restart.
//!
//! A producer snapshot stores only the last batch. Pipelining leaves up to five batches appended
//! but unacknowledged. If a retry were rejected, the producer would resend it in a new epoch.

use alluvium_log_manager::{Isolation, Log};
use alluvium_record_format::{BatchHeader, Offset, Position, Timestamp};

/// Batches that an idempotent producer can have in flight to one partition.
const MAX_IN_FLIGHT: usize = 5;
/// Batch headers to read, including those of other producers.
const MAX_SCANNED: usize = 10_000;

/// The batch that a retry repeats.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Original {
    pub(crate) base_offset: Offset,
    pub(super) end_offset: Offset,
    pub(crate) timestamp: Option<Timestamp>,
}

/// Searches backwards from the producer's last batch for the original of `retry`. Reads the disk.
pub(super) fn find_original(log: &Log, retry: &BatchHeader) -> Option<Original> {
    let producer = |batch: &BatchHeader| (batch.producer_id(), batch.producer_epoch());
    let sequences = |batch: &BatchHeader| (batch.base_sequence(), batch.last_sequence());
    let entries = log.active_producers().ok()?;
    let entry =
        entries.iter().find(|it| (Some(it.producer_id), it.producer_epoch) == producer(retry))?;
    let last = entry.last_batch()?;
    // Sequences wrap at 31 bits. One that is ahead of the last is a gap, not a retry.
    let behind = last.last_sequence.get().wrapping_sub(retry.base_sequence()?.get()) & i32::MAX;
    if behind > i32::MAX / 2 {
        return None;
    }
    let (mut offset, mut seen, mut bytes) = (last.last_offset, 0, Vec::new());
    let header_len = u32::try_from(BatchHeader::LEN).ok()?;
    for _ in 0..MAX_SCANNED {
        bytes.clear();
        log.read(offset, header_len, Isolation::LogEnd, false)
            .ok()?
            .slice?
            .read_to(&mut bytes)
            .ok()?;
        let batch = BatchHeader::parse(&bytes, Position::new(0)).ok()?;
        let base_offset = batch.base_offset();
        // In a gap left by compaction, the read returns the following batch again.
        if base_offset <= offset && producer(batch) == producer(retry) {
            if sequences(batch) == sequences(retry) {
                return Some(Original {
                    base_offset,
                    end_offset: batch.next_offset(),
                    timestamp: batch.max_timestamp(),
                });
            }
            seen += 1;
        }
        if seen == MAX_IN_FLIGHT {
            break;
        }
        offset = Offset::new(base_offset.min(offset).get() - 1);
    }
    None
}
