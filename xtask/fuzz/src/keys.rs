//! The key index.

use std::sync::LazyLock;

use alluvium_key_index::{BatchReader, Hit, KeyHash, KeyIndex, KeyIndexBuilder, SegmentStamp};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Offset, SimpleRecord, crc32c, crc32c_append,
};

const BASE: Offset = Offset::new(0);
const HEADER_BYTES: usize = 68;
/// The position of the header fields that follow the stamp.
const COUNTS_AT: usize = 48;

static STAMP: LazyLock<SegmentStamp> =
    LazyLock::new(|| SegmentStamp::of(&tempfile::tempfile().unwrap(), BASE).unwrap());

/// Uses the input as a segment, as a list of keys, as a change to their index, and as a header.
pub fn key_index(data: &[u8]) {
    drop(index(&data.to_vec()));
    let (keys, mut segment) = (&data[..data.len().min(200)], Vec::new());
    for (offset, key) in (0..).zip(keys.chunks(1)) {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(offset)));
        batch.append(&SimpleRecord::new().key(key)).unwrap();
        segment.extend_from_slice(batch.finish().unwrap());
    }
    let Some((&[key, high, low], patch)) = data.split_first_chunk() else { return };
    let mut file = index(&segment);
    let (right, mut forged, mut count) = (lookup(&file, key).unwrap(), file.clone(), 0);
    for hit in &right {
        BatchReader::default().find(&segment, *hit, &[key], |_| count += 1).unwrap();
    }
    assert_eq!(count, keys.iter().filter(|it| **it == key).count());

    let at = usize::from(u16::from_be_bytes([high, low])) % file.len();
    file[at..].iter_mut().zip(patch).for_each(|(old, new)| *old = *new);
    assert!(lookup(&file, key).is_none_or(|it| it == right));

    forged[COUNTS_AT..HEADER_BYTES].iter_mut().zip(patch).for_each(|(old, new)| *old = *new);
    let (header, rest) = forged.split_at_mut(HEADER_BYTES);
    rest[..4].copy_from_slice(
        &crc32c_append(crc32c_append(crc32c(header), &[0; 8]), header).to_be_bytes(),
    );
    drop(lookup(&forged, key));
}

fn index(segment: &Vec<u8>) -> Vec<u8> {
    let mut builder = KeyIndexBuilder::new(BASE);
    builder.extend(segment, segment.len().try_into().unwrap(), Offset::MAX).unwrap();
    let file = builder.encode(*STAMP);
    assert_eq!(KeyIndex::open(&file, *STAMP).unwrap().end_offset(), builder.end_offset());
    file
}

fn lookup(file: &Vec<u8>, key: u8) -> Option<Vec<Hit>> {
    let (index, hash) = (KeyIndex::open(file, *STAMP).ok()?, KeyHash::of(&[key]));
    let may_contain = index.filter(file).ok()?.may_contain(hash);
    index.hits(file, hash).filter(|_| may_contain).collect::<Result<_, _>>().ok()
}
