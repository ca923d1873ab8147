use alluvium_key_index::IndexedSegment;
use alluvium_key_index::record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord};

let dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
std::fs::create_dir(&dir)?;
let base = Offset::new(0);
let mut batch = BatchBuilder::new(BatchSettings::new(base));
for key in [b"ada", b"bob", b"ada"] {
    batch.append(&SimpleRecord::new().key(key).value(b"hello"))?;
}
std::fs::write(dir.join("00000000000000000000.log"), batch.finish()?)?;

let (mut segment, mut offsets) = (IndexedSegment::open(&dir, base)?, Vec::new());
segment.find(b"ada", |record, _| offsets.push(record.offset().get()))?;
assert_eq!(offsets, [0, 2]);
std::fs::remove_dir_all(dir)?;
# Ok::<(), Box<dyn std::error::Error>>(())
