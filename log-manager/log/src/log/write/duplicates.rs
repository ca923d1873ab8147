//! Recognizes the retries that the producer state no longer covers.
//!
//! A producer snapshot stores only the last batch, but five can be appended and unacknowledged. If
//! a retry were rejected, the producer would send it again in a new epoch.

use alluvium_record_format::{BatchHeader, Offset, Sequence, Timestamp};
use alluvium_recovery::{BatchMetadata, BatchWindow};

use super::append::offset_after;
use crate::log::{LogError, SegmentList, Shared};

/// The most batch headers that one search reads, including those of other producers.
const MAX_LOOKUPS: usize = 100_000;

impl Shared {
    /// Returns the batch that `retry` repeats, if it is among its producer's last five.
    pub(super) fn find_original(
        &self,
        retry: &BatchHeader,
    ) -> Result<Option<BatchMetadata>, LogError> {
        let writer = self.writer.lock();
        let entry = retry.producer_id().and_then(|it| writer.producers.producer(it));
        let entry = entry.filter(|it| it.producer_epoch == retry.producer_epoch());
        let known = entry.map(|it| it.batches.clone()).unwrap_or_default();
        drop(writer);
        let oldest = known.as_slice().first().filter(|it| precedes(retry, it.first_sequence()));
        let Some(oldest) = oldest else { return Ok(None) };
        let count = BatchWindow::CAPACITY - known.as_slice().len();
        self.with_segments(|segments| search(segments, retry, oldest.first_offset(), count))
    }
}

/// Compares `retry` with its producer's last `count` batches below `end`.
fn search(
    segments: &SegmentList,
    retry: &BatchHeader,
    mut end: Offset,
    mut count: usize,
) -> Result<Option<BatchMetadata>, LogError> {
    let producer = |it: &BatchHeader| (it.producer_id(), it.producer_epoch());
    let sequences = |it: &BatchHeader| it.base_sequence().zip(it.last_sequence());
    for _ in 0..MAX_LOOKUPS {
        let offset = offset_after(end, -1);
        let Some(segment) = segments.reaching(offset).next().filter(|_| count > 0) else { break };
        // In a gap, the lookup returns the following batch again.
        let batch = segment.batch_of(offset)?.filter(|it| it.base_offset <= offset);
        end = batch.as_ref().map_or(offset, |it| it.base_offset);
        let own = batch.and_then(|it| it.header).filter(|it| producer(it) == producer(retry));
        // A transaction marker has no sequence.
        let Some((header, range)) = own.and_then(|it| Some((it, sequences(&it)?))) else {
            continue;
        };
        if Some(range) == sequences(retry) {
            let mut original = BatchMetadata::default();
            (original.last_sequence, original.last_offset) = (range.1, header.last_offset());
            original.offset_delta = header.last_offset_delta();
            original.timestamp = header.max_timestamp().unwrap_or(Timestamp::new(-1));
            return Ok(Some(original));
        }
        count = if precedes(retry, range.0) { count - 1 } else { 0 };
    }
    Ok(None)
}

/// Returns whether a batch starts before `sequence`. Sequences wrap at 31 bits.
fn precedes(batch: &BatchHeader, sequence: Sequence) -> bool {
    let distance = |it: Sequence| sequence.get().wrapping_sub(it.get()) & i32::MAX;
    batch.base_sequence().is_some_and(|it| (1..=i32::MAX / 2).contains(&distance(it)))
}
