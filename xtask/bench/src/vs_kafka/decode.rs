//! Decoding batches in memory: the CRC, decompression, and every field and header of each record.

use std::hint::black_box;

use alluvium_record_format::{Batch, Codec, Decompressor, Position, Timestamp};
use anyhow::{Result, ensure};

use super::Harness;
use crate::batches::{BATCH_BYTES, Batches, codec_of};
use crate::contest::{Contest, Turn};
use crate::limit::BareCodec;
use crate::outcome::Outcome;
use crate::units::{float, seconds};

pub(super) fn run(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let codec = codec_of(name);
    let (passes, target) = match codec {
        Codec::None => (32, 2.5),
        Codec::Lz4 => (8, 1.8),
        Codec::Zstd => (4, 1.6),
        _ => (4, 0.0),
    };
    let batches = Batches::compressed(harness.bench.size(256), BATCH_BYTES, codec)?;
    harness.set_input(&batches.bytes)?;
    let (ours, kafka) = (float(decode(&batches, 1)?), harness.kafka("checksum", 1)?);
    ensure!((ours - kafka).abs() < 0.5, "the checksum is {ours}, but Kafka's is {kafka}");
    let mut bare = BareCodec::new(&batches, codec)?;
    let contest = Contest::rate(&harness.bench, name, batches.mib() * float(passes), "MiB/s");
    contest.target(target).rounds(15, 11).with_limit().run(|turn| match turn {
        Turn::Ours => seconds(|| decode(&batches, passes)),
        Turn::Baseline => harness.kafka("decode", passes),
        Turn::Limit => bare.seconds(passes, None),
    })
}

/// Returns the checksum that `Storage.java` also computes.
fn decode(batches: &Batches, passes: usize) -> Result<u64> {
    let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len) as u64;
    let (mut decompressor, mut buffer, mut sum) = (Decompressor::new(), Vec::new(), 0);
    for bytes in (0..passes).flat_map(|_| black_box(batches).iter()) {
        let batch = Batch::parse(bytes, Position::new(0))?;
        for record in decompressor.inflate(&batch, 1 << 20, &mut buffer)? {
            let record = record?;
            let time = record.timestamp().map_or(0, Timestamp::get) & 0xffff;
            sum += (record.offset().get() + time).unsigned_abs();
            sum += size(record.key())
                + size(record.value())
                + record.headers().map(black_box).count() as u64;
        }
    }
    Ok(sum)
}
