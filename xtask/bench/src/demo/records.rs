//! Demo records. Each is derived from its offset, so that it can be verified.

use std::io::Write;

use alluvium_log_manager::read::RecordRef;
use alluvium_record_format::{BatchBuilder, BatchSettings, Codec, Offset, SimpleRecord, Timestamp};
use anyhow::{Context, Result, ensure};

use crate::corpus::FIRST_TIMESTAMP;

/// Number of records that the demo writes.
pub(super) const RECORDS: i64 = 1_000_000;

/// Records in a batch.
pub(super) const PER_BATCH: i64 = 400;

/// The codecs, used round-robin.
pub(super) const CODECS: [Codec; 5] =
    [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// Writes the key and the value of the record at `offset` into the buffers.
fn content(offset: i64, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<()> {
    key.clear();
    value.clear();
    let noise = offset.wrapping_mul(0x9E37_79B9_7F4A_7C15_u64.cast_signed()).unsigned_abs();
    write!(key, "sensor-{:03}", noise % 500)?;
    let (level, flow) = (noise % 9_973, noise / 9_973 % 4_099);
    write!(value, "{{\"number\":{offset},\"river\":\"alluvial\",\"level_mm\":{level},")?;
    write!(value, "\"flow\":{flow},\"source\":\"gauge\",\"check\":\"{noise:016x}\"}}")?;
    Ok(())
}

/// Builds the batch for offset `base`. Its own offsets start at 0, since the log assigns them.
pub(super) fn build(builder: &mut BatchBuilder, base: i64, codec: Codec) -> Result<Vec<u8>> {
    builder.reset(BatchSettings::new(Offset::new(0)).codec(codec));
    let (mut key, mut value) = (Vec::new(), Vec::new());
    for offset in base..base + PER_BATCH {
        content(offset, &mut key, &mut value)?;
        let time = Timestamp::new(FIRST_TIMESTAMP + offset);
        let record = SimpleRecord::new().timestamp(time).key(&key).value(&value);
        builder.append(&record).context("cannot append to a batch")?;
    }
    Ok(builder.finish().context("cannot build a batch")?.to_vec())
}

/// Checks a record against its expected contents.
pub(super) fn check(record: &RecordRef<'_>, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<()> {
    let offset = record.offset.get();
    content(offset, key, value)?;
    ensure!(record.key == Some(key.as_slice()), "the key at offset {offset} is wrong");
    ensure!(record.value == Some(value.as_slice()), "the value at offset {offset} is wrong");
    let time = record.timestamp.map(Timestamp::get);
    ensure!(time == Some(FIRST_TIMESTAMP + offset), "the time at offset {offset} is wrong");
    Ok(())
}
