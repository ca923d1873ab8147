//! Appends to a segment, and finds a record by its timestamp.

use alluvium_segment::record_format::{BatchBuilder, BatchSettings, SimpleRecord};
use alluvium_segment::{
    ActiveSegment, Birth, DirLock, FilePool, Offset, PartitionDir, SegmentConfig, Timestamp,
};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let path = disk.path().join("orders-0");
    std::fs::create_dir(&path)?;
    let dir = PartitionDir::open(&path, &DirLock::acquire(disk.path())?, &FilePool::new(16))?;

    let base = Offset::new(0);
    let mut active = ActiveSegment::create(&dir, base, SegmentConfig::new(), Birth::default())?;
    for second in 0..100 {
        let mut batch = BatchBuilder::new(BatchSettings::new(active.next_offset()));
        batch.append(&SimpleRecord::new().timestamp(Timestamp::new(second * 1000)).value(b"v"))?;
        active.append(batch.finish()?)?;
    }
    active.flush()?;

    let found = active.segment().find_by_timestamp(Timestamp::new(41_500), base, 1 << 20)?;
    assert_eq!(found.map(|record| record.offset.get()), Some(42));
    Ok(())
}
