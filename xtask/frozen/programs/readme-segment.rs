use alluvium_segment::record_format::{Batch, BatchBuilder, BatchSettings, SimpleRecord};
use alluvium_segment::{ActiveSegment, Birth, DirLock, FilePool, PartitionDir};
use alluvium_segment::{Offset, Position, Segment, SegmentConfig, Timestamp};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Take the same lock as a Kafka broker, then open a partition.
    let log_dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&log_dir)?;
    let lock = DirLock::acquire(&log_dir)?;
    let path = log_dir.join("orders-0");
    alluvium_segment::ownership::create_dir(&path)?;
    let dir = PartitionDir::open(&path, &lock, &FilePool::for_this_process())?;

    // A segment has one writer.
    let (base, now) = (Offset::new(0), Timestamp::new(1_700_000_000_000));
    let mut active = ActiveSegment::create(&dir, base, SegmentConfig::new(), Birth::at(now))?;
    let mut batch = BatchBuilder::new(BatchSettings::new(base));
    batch.append(&SimpleRecord::new().timestamp(now).key(b"k").value(b"v"))?;
    active.append(batch.finish()?)?;

    // Seal the segment, then sync its files and their directory.
    active.seal()?.flush()?;
    dir.sync_names()?;

    // Reopen it. Any number of threads can read. A read returns a file range and copies no data.
    let segment = Segment::open(&dir, base, SegmentConfig::new())?;
    let end = Some(Position::new(segment.size_bytes()));
    let slice = segment.read(base, 1024, end, true)?.expect("offset 0 exists");

    // Copy the range into memory, and decode its record.
    let (mut bytes, mut buffer) = (Vec::new(), Vec::new());
    slice.read_to(&mut bytes)?;
    let batch = Batch::parse(&bytes, slice.position())?;
    batch.verify_crc()?;
    let record = batch.inflate(1024, &mut buffer)?.next().expect("one record")?;
    assert_eq!((record.offset(), record.value()), (base, Some(&b"v"[..])));
    Ok(std::fs::remove_dir_all(log_dir)?)
}
