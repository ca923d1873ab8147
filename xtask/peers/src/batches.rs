//! Building and decoding record batches, compared with `kafka-protocol`.

use std::hint::black_box;

use alluvium_record_format::{
    Batch, BatchBuilder, BatchHeader, BatchSettings, Codec, Compressor, Decompressor, Header,
    Offset, Position, SimpleRecord, Timestamp, crc32c,
};
use anyhow::{Context, Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};

use crate::corpus::{Corpus, Event};
use crate::{BATCH_BYTES, mean_seconds};

/// Returns the seconds and the uncompressed bytes of one pass over 1 MiB of batches.
pub(crate) fn run(work: &str, side: &str, codec: &str) -> Result<(f64, usize)> {
    let (codec, compression) = match codec {
        "none" => (Codec::None, Compression::None),
        "gzip" => (Codec::Gzip, Compression::Gzip),
        "snappy" => (Codec::Snappy, Compression::Snappy),
        "lz4" => (Codec::Lz4, Compression::Lz4),
        "zstd" => (Codec::Zstd, Compression::Zstd),
        _ => bail!("unknown codec {codec}"),
    };
    let mut corpus = Corpus::default();
    let events: Vec<_> = (0..64).map(|_| corpus.batch(BATCH_BYTES)).collect();
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let mut build_all = |codec| -> Result<Vec<Bytes>> {
        events.iter().map(|it| Ok(build(&mut builder, codec, it)?.to_vec().into())).collect()
    };
    let (plain, encoded) = (build_all(Codec::None)?, build_all(codec)?);
    let records: Vec<_> = encoded.iter().map(peer_decode).collect::<Result<_>>()?;
    let (options, mut out) = (RecordEncodeOptions { version: 2, compression }, BytesMut::new());
    let (mut decompressor, mut buffer) = (Decompressor::new(), Vec::new());
    let mut compressor = Compressor::new(codec, None)?;
    // Each crate reads the other's output.
    for (records, plain) in records.iter().zip(&plain).step_by(8) {
        out.clear();
        buffer.clear();
        RecordBatchEncoder::encode(&mut out, records, &options)?;
        decompressor.decompress(codec, &out[BatchHeader::LEN..], BATCH_BYTES, &mut buffer)?;
        ensure!(buffer == plain[BatchHeader::LEN..], "the round trip changed the records");
    }
    let mut step = |at: usize| {
        black_box(match (work, side) {
            ("build", "alluvium") => black_box(build(&mut builder, codec, &events[at])?).len(),
            ("build", "limit") => {
                buffer.clear();
                compressor.write(&plain[at][BatchHeader::LEN..], &mut buffer)?;
                compressor.finish(&mut buffer)?;
                crc32c(&buffer) as usize
            }
            ("build", _) => {
                out.clear();
                RecordBatchEncoder::encode(&mut out, &records[at], &options)?;
                black_box(&out).len()
            }
            (_, "alluvium") => decode(&mut decompressor, &mut buffer, &encoded[at])?,
            _ => black_box(peer_decode(&encoded[at])?).len(),
        });
        Ok(())
    };
    let seconds = mean_seconds(|| (0..events.len()).try_for_each(&mut step))?;
    Ok((seconds, plain.iter().map(Bytes::len).sum()))
}

fn build<'a>(builder: &'a mut BatchBuilder, codec: Codec, events: &[Event]) -> Result<&'a [u8]> {
    builder.reset(BatchSettings::new(Offset::new(0)).codec(codec));
    for event in events {
        let headers =
            event.headers.each_ref().map(|it| Header::new(it.0.as_bytes(), Some(it.1.as_bytes())));
        let record = SimpleRecord::new().key(event.key.as_bytes()).value(event.value.as_bytes());
        builder.append(&record.timestamp(Timestamp::new(event.timestamp)).headers(&headers))?;
    }
    Ok(builder.finish()?)
}

fn decode(decompressor: &mut Decompressor, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<usize> {
    let batch = Batch::parse(bytes, Position::new(0))?;
    let records = decompressor.inflate(&batch, BATCH_BYTES, buffer)?;
    records.map(|record| Ok(black_box(record?).headers().map(black_box).count())).sum()
}

fn peer_decode(batch: &Bytes) -> Result<Vec<Record>> {
    Ok(RecordBatchDecoder::decode(&mut batch.clone()).context("kafka-protocol")?.records)
}
