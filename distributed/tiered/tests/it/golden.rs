//! Objects that Kafka wrote with Aiven's plugin.

use alluvium_record_format::Offset;
use alluvium_tiered::{Bucket, ObjectKind, SegmentKey};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/4.4.0/aiven");

#[test]
fn plain_and_compressed_segments_of_the_plugin_are_read() {
    let (bucket, mut keys) = (Bucket::open(DIR).unwrap(), Vec::new());
    let listed = bucket.list("", |key, _| {
        keys.extend(SegmentKey::parse(key).filter(|it| it.1 == ObjectKind::Manifest));
        Ok(())
    });
    listed.unwrap();
    assert_eq!(keys.len(), 2);
    for (key, _) in keys {
        let manifest = bucket.manifest(&key).unwrap();
        assert_eq!(manifest.is_compressed(), key.partition.topic == "compressed");
        let segment = manifest.segment.as_ref().unwrap();
        assert_eq!((key.start_offset.get(), segment.end_offset.get()), (20, 30));

        let batches = bucket.read(segment, Offset::new(20), 1 << 20).unwrap();
        assert_eq!(batches.next_offset.get(), 31);
        let text = String::from_utf8_lossy(&batches.bytes);
        assert!((20..30).all(|offset| text.contains(&format!("{offset:0100}"))));
        assert_eq!(bucket.read_range(&key, 499..1001).unwrap(), batches.bytes[499..1001]);

        // The first and last offset follow the entry's version and producer ID.
        let aborted = bucket.indexes(segment).unwrap().transaction.unwrap();
        assert_eq!(aborted[10..26], [10_i64, 30].map(i64::to_be_bytes).concat());
    }
}
