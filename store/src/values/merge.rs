//! Merges queued appends to one log into one batch, which saves a write and a header for each.

use alluvium_log_manager::LogConfig;
use alluvium_record_format::{Batch, BatchBuilder, BatchSettings, Codec, Offset, Position};

use super::error::Result;

/// The size of a merged batch: the default `batch.size` of Kafka's producer.
const MAX_MERGED_BYTES: usize = 16 << 10;

/// Merges the leading batches that fit, and returns the number of records in each of them.
///
/// Returns `None` unless at least two fit. Compressed batches are not merged.
pub(crate) fn merge<'a>(
    config: &LogConfig,
    batches: impl Iterator<Item = &'a [u8]>,
    merged: &mut BatchBuilder,
) -> Option<Vec<u64>> {
    let limit = MAX_MERGED_BYTES.min(config.max_message_bytes().min(config.roll_bytes()) as usize);
    let (mut sources, mut total) = (Vec::new(), 0);
    for bytes in batches {
        total += bytes.len();
        match Batch::parse(bytes, Position::new(0)) {
            Ok(batch)
                if total <= limit && batch.header().attributes().codec() == Some(Codec::None) =>
            {
                sources.push(batch);
            }
            _ => break,
        }
    }
    if sources.len() < 2 {
        return None;
    }
    merged.reset(BatchSettings::new(Offset::new(0)));
    let copy = |batch: &Batch<'_>| {
        let copy = |count, record: Result<_, _>| {
            merged.append_renumbered(&record.ok()?).ok().map(|_| count + 1)
        };
        batch.records().ok()?.try_fold(0, copy)
    };
    sources.iter().map(copy).collect()
}
