//! Reads and lookups across both tiers.

use std::sync::Arc;

use alluvium_log_manager::{
    Isolation, Offset, OffsetQuery, OwnedRecord, ReadError, ReadOptions, RecordReader, Timestamp,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord, TxnOutcome};
use alluvium_tiered::{Bucket, Catalog, ObjectKind, SegmentKey, SegmentState};

use crate::fixture::Fixture;

#[test]
fn every_offset_and_timestamp_is_found() {
    let it = Fixture::remote(3);
    let find = |query| it.tiered.offset_for(query).unwrap().map(|found| found.offset.get());
    assert_eq!(find(OffsetQuery::MaxTimestamp), Some(29));
    it.seal(1);
    it.log.delete_records(Some(Offset::new(3))).unwrap();
    for offset in 3..40 {
        let rest = (offset..40).collect::<Vec<_>>();
        assert_eq!(
            it.read(ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(offset)..))
                .unwrap(),
            rest
        );
        for time in [offset * 10 - 9, offset * 10].map(Timestamp::new) {
            assert_eq!(
                it.read(ReadOptions::new().isolation(Isolation::LogEnd).since(time)).unwrap(),
                rest
            );
            assert_eq!(find(OffsetQuery::AtOrAfter(time)), Some(offset));
        }
    }
    let found = [0, 391, -2, -3, -4].map(|time| find(OffsetQuery::from_kafka(time).unwrap()));
    assert_eq!(found, [Some(3), None, Some(3), Some(39), Some(30)]);
    assert_eq!(it.tiered.last_tiered().unwrap().unwrap().offset.get(), 29);
    assert_eq!(it.tiered.earliest_pending_upload().unwrap().unwrap().offset.get(), 30);
    let deleted = it
        .read(ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(2)..))
        .unwrap_err();
    assert_eq!(deleted.to_string(), "offset 2 is below the log start offset 3");
}

fn count(records: impl Iterator<Item = Result<OwnedRecord, ReadError>>) -> Result<usize, String> {
    records.map(|it| it.map(|_| 1).map_err(|error| error.to_string())).sum()
}

#[test]
fn a_local_reader_does_not_pass_the_local_records_off_as_the_whole_log() {
    let it = Fixture::remote(3);
    it.seal(2);
    let readers: [&dyn Fn(ReadOptions) -> RecordReader; 2] =
        [&|options| it.log.reader(options), &|options| {
            RecordReader::open(it.log.dir().path(), options).unwrap()
        }];
    let refusal = "offsets 0..30 are only in tiered storage; read them through a `TieredLog` or a \
                   store, or start at offset 30";
    let all = ReadOptions::new;
    for (options, expected) in [
        (all(), None),
        (all().since(Timestamp::new(290)), None),
        (all().last(21), None),
        (all().offsets(Offset::new(30)..), Some(20)),
        (all().since(Timestamp::new(450)), Some(5)),
        (all().last(20), Some(20)),
    ] {
        let expected = expected.ok_or_else(|| refusal.to_owned());
        for reader in readers {
            assert_eq!(count(reader(options.clone()).into_iter()), expected, "{options:?}");
            assert_eq!(count(reader(options.clone()).rev()), expected, "{options:?}");
        }
    }
    assert!(matches!(it.log.tail_from_start().next(), Some(Err(ReadError::Remote { .. }))));
    it.log.delete_records(Some(Offset::new(30))).unwrap();
    assert_eq!(count(it.log.reader(all()).into_iter()), Ok(20));
}

#[test]
fn without_local_records_a_local_reader_cannot_start_at_a_time() {
    let it = Fixture::remote(3);
    // Only the bucket knows whether a remote record is that new.
    let mut since = it.log.reader(ReadOptions::new().since(Timestamp::new(1000)));
    assert!(matches!(since.next_batch(), Err(ReadError::Remote { .. })));
    let from_now = it.log.reader(ReadOptions::new().last(0));
    it.seal(1);
    assert_eq!(count(from_now.into_iter()), Ok(10));
}

#[test]
fn the_largest_timestamp_is_that_of_a_remaining_record() {
    let it = Fixture::new();
    for times in [[90, 20, 70], [10, 50, 30]] {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        for time in times {
            batch.append(&SimpleRecord::new().timestamp(Timestamp::new(time))).unwrap();
        }
        it.commit(batch.finish().unwrap(), |request| request);
        it.log.roll().unwrap();
    }
    it.run();
    assert_eq!(it.log.size_bytes(), 0);
    for (start, newest) in [(0, Some(0)), (1, Some(2)), (3, Some(4)), (5, Some(5)), (6, None)] {
        it.log.delete_records(Some(Offset::new(start))).unwrap();
        let found = it.tiered.offset_for(OffsetQuery::MaxTimestamp).unwrap();
        assert_eq!(found.map(|it| it.offset.get()), newest);
    }
}

#[test]
fn a_time_lookup_does_not_read_a_run_of_old_timestamps() {
    let (it, value) = (Fixture::new(), vec![7; 100_000]);
    for time in [&[100][..], &[5; 200], &[200]].concat() {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        batch.append(&SimpleRecord::new().timestamp(time.into()).value(&value)).unwrap();
        it.commit(batch.finish().unwrap(), |request| request);
    }
    it.log.roll().unwrap();
    it.run();
    let path = it.path(0, ObjectKind::Log);
    let mut object = std::fs::read(&path).unwrap();
    object[1_000_000..2_000_000].fill(0);
    std::fs::write(path, object).unwrap();
    let found = it.tiered.offset_for(OffsetQuery::AtOrAfter(150.into())).unwrap();
    assert_eq!((it.log.size_bytes(), found.unwrap().offset.get()), (0, 201));
}

#[test]
fn a_random_read_with_cached_indexes_costs_one_request() {
    let it = Fixture::new();
    for value_bytes in [10, 300_000, 700, 50_000, 10] {
        it.append(5, value_bytes);
    }
    it.run();
    it.bucket.indexes(&it.segment(0)).unwrap();
    for offset in (0..50).rev() {
        it.store.reset();
        let options = ReadOptions::new()
            .isolation(Isolation::LogEnd)
            .offsets(Offset::new(offset)..=Offset::new(offset));
        assert_eq!(it.read(options.isolation(Isolation::TxnCommitted)).unwrap(), [offset]);
        assert_eq!(it.store.requests(), 1, "offset {offset}");
    }
}

#[test]
fn a_sequential_read_fetches_each_block_once_and_works_with_any_cache_size() {
    let it = Fixture::new();
    it.append(70, 50_000);
    it.run();
    let (segment, object) = (it.segment(0), std::fs::read(it.path(0, ObjectKind::Log)).unwrap());
    for (cache_bytes, max_requests) in [(32 << 20, 7), (8 << 20, 7), (3 << 20, 72), (0, 72)] {
        let options = Bucket::options().cache_bytes(cache_bytes);
        let bucket = options.with_store("test", Arc::new(it.store.clone())).unwrap();
        it.store.reset();
        let (mut offset, mut bytes) = (Offset::new(0), Vec::new());
        while offset <= segment.end_offset {
            let batches = bucket.read(&segment, offset, 150_000).unwrap();
            bytes.extend_from_slice(&batches.bytes);
            offset = batches.next_offset;
        }
        assert!(bytes == object && it.store.requests() <= max_requests, "{cache_bytes}");
    }
}

#[test]
fn an_abort_in_a_later_segment_of_either_tier_hides_its_records() {
    let it = Fixture::new();
    it.begin(1);
    it.begin(2);
    it.seal(2);
    it.run();
    assert_eq!(it.object_count(), 0, "the transactions are open");
    it.end(1, TxnOutcome::Abort);
    it.end(2, TxnOutcome::Commit);
    for local_start in [24, 26] {
        it.run();
        assert_eq!(it.log.local_log_start_offset().get(), local_start);
        it.assert_committed(2..24);
        assert_eq!(
            it.read(ReadOptions::new().isolation(Isolation::LogEnd)).unwrap(),
            (0..24).collect::<Vec<_>>()
        );
    }
}

#[test]
fn a_segment_that_the_catalog_lacks_is_an_error() {
    let it = Fixture::remote(3);
    let mut lost = (*it.segment(1)).clone();
    lost.state = SegmentState::DeleteFinished;
    it.catalog.record(&lost).unwrap();
    assert!(it.read_error().starts_with("offset 10 of my-topic-0 is neither"));
    assert!(it.tiered.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(150))).is_err());
}

/// Kafka 1.1 indexes a batch's base offset, and the cleaner of Kafka 3.7 its last remaining record.
#[test]
fn a_segment_with_an_older_brokers_offset_index_is_read() {
    for indexed_delta in [0, 1] {
        let it = Fixture::new();
        for base in (0..15).step_by(3) {
            let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(base)));
            for _ in 0..2 {
                batch.append(&SimpleRecord::new().timestamp(5.into()).value(&[7; 3000])).unwrap();
            }
            batch.set_last_offset(Offset::new(base + 2)).unwrap();
            it.log.append_as_follower(batch.finish().unwrap(), 0.into()).unwrap();
        }
        it.log.update_high_watermark(it.log.log_end_offset()).unwrap();
        it.log.roll().unwrap();
        let path = it.local.path().join("my-topic-0/00000000000000000000.index");
        let mut index = std::fs::read(&path).unwrap();
        assert_eq!(index.len(), 4 * 8);
        index.chunks_mut(8).for_each(|entry| entry[3] -= 2 - indexed_delta);
        it.run();
        let mut segment = (*it.segment(0)).clone();
        let mut indexes = it.bucket.indexes(&segment).unwrap();
        let log = std::fs::File::open(it.path(0, ObjectKind::Log)).unwrap();
        segment.key = SegmentKey::random(segment.key.partition, Offset::new(0));
        (segment.indexes_crc, indexes.offset) = (None, index.into());
        it.bucket.upload(&segment, &log, &indexes, &mut drop).unwrap();
        for offset in 0..15 {
            let batches = it.bucket.read(&segment, Offset::new(offset), 1).unwrap();
            assert!(batches.next_offset.get() > offset);
            assert_eq!(batches.bytes[..8], (offset - offset % 3).to_be_bytes());
        }
    }
}
