//! Criterion benchmarks for decoding and building records. `cargo xtask bench` compares iteration
//! and the batch walk with their baselines.

use std::hint::black_box;

use alluvium_record_format::{
    Batch, BatchBuilder, BatchSettings, Header, Offset, Position, SimpleRecord, Timestamp,
};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use integer_encoding::VarInt;

/// Batches read per round, about 1 MiB in total.
const BATCHES: usize = 64;
/// Records in a batch of about 16 KiB.
const RECORDS: usize = 150;

criterion_group!(benches, records);
criterion_main!(benches);

fn records(criterion: &mut Criterion) {
    for (name, is_full) in [("100-byte value", false), ("key, value, 2 headers", true)] {
        let batches = Batches::build(is_full);
        let views = batches.views();
        let payloads: Vec<_> = views.iter().map(Batch::payload).collect();
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        criterion
            .benchmark_group(name)
            .throughput(Throughput::Elements((BATCHES * RECORDS) as u64))
            .bench_function("iterate", |it| it.iter(|| iterate(&views)))
            .bench_function("keys", |it| it.iter(|| keys(&views)))
            .bench_function("check", |it| it.iter(|| check(&views)))
            .bench_function("integer-encoding", |it| it.iter(|| with_integer_encoding(&payloads)))
            .bench_function("build", |it| it.iter(|| build(&mut builder, &views)));
    }
}

/// Batches in one buffer.
struct Batches {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Batches {
    fn build(full: bool) -> Self {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        let value = [b'v'; 100];
        let headers = [Header::new(b"trace", Some(b"0123456789abcdef")), Header::new(b"n", None)];
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        for batch in 0..BATCHES {
            let first = i64::try_from(batch * RECORDS).unwrap();
            builder.reset(BatchSettings::new(Offset::new(first)));
            for index in 0..RECORDS {
                let time = 1_750_000_000_000 + first + i64::try_from(index * 7 % 40).unwrap();
                let key = format!("key-{:06}", index * 31);
                let mut record = SimpleRecord::new().timestamp(Timestamp::new(time));
                if full {
                    record = record.key(key.as_bytes()).value(&value[..60]).headers(&headers);
                } else {
                    record = record.value(&value);
                }
                builder.append(&record).unwrap();
            }
            bytes.extend_from_slice(builder.finish().unwrap());
            ends.push(bytes.len());
        }
        Self { bytes, ends }
    }

    fn views(&self) -> Vec<Batch<'_>> {
        let mut start = 0;
        let view = |end: &usize| {
            let batch = Batch::parse(&self.bytes[start..*end], Position::new(0)).unwrap();
            start = *end;
            batch.skipping_crc()
        };
        self.ends.iter().map(view).collect()
    }
}

fn iterate(batches: &[Batch<'_>]) -> u64 {
    let mut sum = 0_u64;
    for batch in batches {
        for record in batch.records().unwrap() {
            let record = record.unwrap();
            let bytes = record.value().map_or(0, <[u8]>::len);
            sum = sum.wrapping_add(record.offset().get().unsigned_abs() + bytes as u64);
        }
    }
    sum
}

fn keys(batches: &[Batch<'_>]) -> u64 {
    let mut sum = 0_u64;
    for batch in batches {
        for key in batch.records().unwrap().keys() {
            let key = key.unwrap();
            let bytes = key.key().map_or(0, <[u8]>::len);
            sum = sum.wrapping_add(key.offset().get().unsigned_abs() + bytes as u64);
        }
    }
    sum
}

fn check(batches: &[Batch<'_>]) -> u64 {
    batches
        .iter()
        .map(|batch| u64::from(batch.records().unwrap().check().unwrap().record_count))
        .sum()
}

fn build(builder: &mut BatchBuilder, batches: &[Batch<'_>]) -> u64 {
    let mut sum = 0;
    for batch in batches {
        builder.reset(BatchSettings::of(batch.header()));
        for record in batch.records().unwrap() {
            builder.append_record(&record.unwrap()).unwrap();
        }
        sum += builder.finish().unwrap().len() as u64;
    }
    sum
}

/// Decodes every field with the `integer-encoding` crate, whose varint rules differ from Kafka's.
fn with_integer_encoding(payloads: &[&[u8]]) -> u64 {
    fn varint(bytes: &mut &[u8]) -> i64 {
        let (value, len) = i64::decode_var(bytes).unwrap();
        *bytes = &bytes[len..];
        value
    }
    fn field<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
        let len = usize::try_from(varint(bytes)).unwrap_or(0);
        let (field, rest) = bytes.split_at(len);
        *bytes = rest;
        field
    }
    let mut sum = 0;
    for mut payload in payloads.iter().copied() {
        while !payload.is_empty() {
            let mut record = &field(&mut payload)[1..];
            let (_timestamp, offset) = (varint(&mut record), varint(&mut record));
            let (_key, value) = (field(&mut record), field(&mut record));
            for _ in 0..varint(&mut record) {
                black_box((field(&mut record), field(&mut record)));
            }
            assert!(record.is_empty());
            sum += offset.unsigned_abs() + value.len() as u64;
        }
    }
    sum
}
