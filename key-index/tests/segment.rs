//! The contract of `docs/format/key-index.md`, for one segment.

use std::fs::{self, File};
use std::path::Path;

use alluvium_key_index::record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    SimpleRecord, TxnOutcome,
};
use alluvium_key_index::{
    IndexedSegment, KeyHash, KeyIndex, KeyIndexBuilder, SegmentStamp, file_name,
};

const BASE: Offset = Offset::new(0);
const LOG: &str = "00000000000000000000.log";

fn batch(settings: BatchSettings, key: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(settings);
    builder.append(&SimpleRecord::new().key(key).value(b"value")).unwrap();
    builder.finish().unwrap().to_vec()
}

/// Returns one batch for each byte of `keys`.
fn segment(keys: &[u8]) -> Vec<u8> {
    (0..)
        .zip(keys)
        .flat_map(|(offset, key)| batch(BatchSettings::new(Offset::new(offset)), &[*key]))
        .collect()
}

fn find(dir: &Path, key: u8) -> std::io::Result<Vec<(i64, bool)>> {
    let mut found = Vec::new();
    IndexedSegment::open(dir, BASE)?
        .find(&[key], |it, hit| found.push((it.offset().get(), hit.is_committed)))?;
    Ok(found)
}

#[test]
fn any_changed_byte_or_length_fails_a_lookup_or_leaves_it_right() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(LOG), segment(&b"aaabac".repeat(35))).unwrap();
    assert_eq!(b"abcd".map(|it| find(dir.path(), it).unwrap().len()), [140, 35, 35, 0]);
    let intact = fs::read(dir.path().join(file_name(BASE))).unwrap();
    let stamp = SegmentStamp::of(&File::open(dir.path().join(LOG)).unwrap(), BASE).unwrap();
    let lookup = |file: &Vec<u8>, key: u8| {
        let (index, hash) = (KeyIndex::open(file, stamp).ok()?, KeyHash::of(&[key]));
        Some((
            index.filter(file).ok()?.may_contain(hash),
            index.hits(file, hash).collect::<Result<Vec<_>, _>>().ok()?,
        ))
    };
    let right = b"abcd".map(|key| (key, lookup(&intact, key).unwrap()));
    for at in 0..intact.len() {
        let mut file = intact.clone();
        file[at] ^= 1 << (at % 8);
        let answered = right.iter().filter_map(|(key, right)| Some((lookup(&file, *key)?, right)));
        assert!(
            answered.inspect(|it| assert_eq!(it.0, *it.1)).count() < 4,
            "byte {at} is unchecked"
        );
        assert_eq!(lookup(&intact[..at].to_vec(), b'd'), None);
    }
}

#[test]
fn a_changed_segment_is_indexed_again_and_a_corrupt_one_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    for (keys, offset) in [(&b"ax"[..], 0), (b"xa", 1), (b"xxa", 2)] {
        fs::write(dir.path().join(LOG), segment(keys)).unwrap();
        assert_eq!(find(dir.path(), b'a').unwrap(), [(offset, true)]);
    }
    // The base offset, the length and a record.
    for at in [7, 9, 70] {
        let mut bytes = segment(b"abc");
        bytes[at] ^= 4;
        fs::write(dir.path().join(LOG), bytes).unwrap();
        assert_eq!(find(dir.path(), b'z').unwrap_err().kind(), std::io::ErrorKind::InvalidData);
    }
}

#[test]
fn markers_decide_the_batches_of_their_producer() {
    let (dir, epoch, mut bytes) =
        (tempfile::tempdir().unwrap(), ProducerEpoch::default(), Vec::new());
    for id in 0..3 {
        let settings = BatchSettings::new(Offset::new(id)).producer(
            ProducerId::new(id),
            epoch,
            Some(Sequence::new(0)),
        );
        bytes.extend(batch(settings.transactional(true), b"a"));
    }
    for (id, outcome) in [(0, TxnOutcome::Commit), (1, TxnOutcome::Abort)] {
        let mut marker = BatchBuilder::new(BatchSettings::end_txn(
            Offset::new(3 + id),
            ProducerId::new(id),
            epoch,
        ));
        marker.append_control(None, &EndTxnMarker::new(outcome, 0).into()).unwrap();
        bytes.extend(marker.finish().unwrap());
    }
    fs::write(dir.path().join(LOG), bytes).unwrap();
    assert_eq!(find(dir.path(), b'a').unwrap(), [(0, true), (2, false)]);
}

#[test]
fn a_builder_follows_a_segment_that_grows_by_single_bytes() {
    let (bytes, mut builder) = (segment(b"aaaa"), KeyIndexBuilder::new(BASE));
    for size in 0..=bytes.len() {
        builder.extend(&bytes, size.try_into().unwrap(), Offset::new(3)).unwrap();
        assert_eq!(builder.hits(KeyHash::of(b"a")).count(), (size * 4 / bytes.len()).min(3));
    }
}

#[test]
fn a_builder_refuses_a_segment_that_was_truncated() {
    for refilled in [&b"a"[..], b"axy", b"axyz"] {
        let mut builder = KeyIndexBuilder::new(BASE);
        let mut extend =
            |it: Vec<u8>| builder.extend(&it, it.len().try_into().unwrap(), Offset::MAX);
        extend(segment(b"abc")).unwrap();
        assert_eq!(extend(segment(refilled)).unwrap_err().kind(), std::io::ErrorKind::InvalidData);
    }
}

#[test]
fn a_failed_search_keeps_its_errno() {
    let error = find(tempfile::tempdir().unwrap().path(), 0).unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().downcast_ref::<std::io::Error>();
    assert_eq!(cause.unwrap().raw_os_error(), Some(2));
}
