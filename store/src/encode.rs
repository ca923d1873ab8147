//! Encodes records as one batch, reusing per-thread buffers.

use std::cell::Cell;

use alluvium_log_manager::{Clock, CompressionType, LogConfig, SystemClock};
use alluvium_record_format::{BatchBuilder, BatchSettings, Header, SimpleRecord, Timestamp};

use crate::error::{Error, Result};
use crate::record::Record;
use crate::units::to_timestamp;

/// Buffers are released after a batch larger than this.
const MAX_CACHED_BYTES: usize = 2 << 20;

/// A builder, and the mutable copy of its output in which the log assigns offsets.
type Buffers = Box<(BatchBuilder, Vec<u8>)>;

thread_local! {
    static BUFFERS: Cell<Option<Buffers>> = const { Cell::new(None) };
}

/// Encodes `records` and passes the batch and its record count to `write`. The batch is empty if
/// there are no records.
pub(crate) fn encode<'a, T>(
    config: &LogConfig,
    mut settings: BatchSettings,
    records: impl IntoIterator<Item = Record<'a>>,
    write: impl FnOnce(&mut [u8], i32) -> Result<T>,
) -> Result<T> {
    if let CompressionType::Codec(codec) = config.compression_type() {
        settings = settings.codec(codec).level(config.compression_level(codec));
    }
    // Take the buffers instead of borrowing them: the caller's iterator may itself append.
    let cached = BUFFERS.try_with(Cell::take).ok().flatten();
    let mut buffers = cached.unwrap_or_else(|| Box::new((BatchBuilder::new(settings), Vec::new())));
    let (builder, batch) = &mut *buffers;
    builder.reset(settings);
    let (now, limit) = (SystemClock.now(), config.max_message_bytes() as usize);
    for record in records {
        push(builder, &record, now)?;
        if builder.size_bytes() > limit {
            return Err(Error::invalid(format!(
                "the append exceeds {limit} bytes; split it or raise `Config::max_batch_bytes`"
            )));
        }
    }
    batch.clear();
    batch.extend_from_slice(builder.finish()?);
    let written = write(batch, builder.record_count());
    if builder.size_bytes() <= MAX_CACHED_BYTES {
        // Fails only while the thread is exiting.
        let _ = BUFFERS.try_with(|cache| cache.set(Some(buffers)));
    }
    written
}

#[inline]
fn push(builder: &mut BatchBuilder, record: &Record<'_>, now: Timestamp) -> Result<()> {
    let timestamp = record.timestamp.map_or(Some(now), to_timestamp);
    let timestamp = timestamp.ok_or_else(|| Error::invalid("a record timestamp is before 1970"))?;
    let mut simple = SimpleRecord::new().timestamp(timestamp);
    if let Some(key) = &record.key {
        simple = simple.key(key);
    }
    if let Some(value) = &record.value {
        simple = simple.value(value);
    }
    let headers: Vec<_>;
    if !record.headers.is_empty() {
        let pairs = record.headers.iter();
        headers = pairs.map(|(name, value)| Header::new(name.as_bytes(), Some(value))).collect();
        simple = simple.headers(&headers);
    }
    builder.append(&simple)?;
    Ok(())
}
