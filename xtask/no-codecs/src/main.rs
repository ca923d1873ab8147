//! Checks that a build without codecs neither calls a compressed batch corrupt nor truncates it.


use alluvium_segment::record_format::{BatchBuilder, BatchMut, BatchSettings, SimpleRecord};
use alluvium_segment::{DirLock, FilePool, PartitionDir, Segment, SegmentConfig, SegmentError};

/// The position of the byte with the codec id.
const CODEC: usize = 22;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let mut builder = BatchBuilder::new(BatchSettings::new(0.into()));
    builder.append(&SimpleRecord::new().timestamp(1.into()))?;
    builder.append(&SimpleRecord::new().timestamp(2.into()))?;
    let bytes = builder.finish_mut()?;
    for codec in 1..=4 {
        // The payload does not matter, because this build cannot examine it.
        bytes[CODEC] = codec;
        BatchMut::parse(bytes, 0.into())?.rewrite_crc();
        let path = disk.path().join(format!("t-{codec}"));
        std::fs::create_dir(&path)?;
        std::fs::write(path.join("00000000000000000000.log"), &bytes)?;
        let dir = PartitionDir::open(&path, &DirLock::acquire(disk.path())?, &FilePool::new(8))?;
        let segment = Segment::open(&dir, 0.into(), SegmentConfig::new())?;
        assert_eq!(segment.recover()?, 0);
        let error = segment.find_by_timestamp(2.into(), 0.into(), 1024).err().ok_or("decoded")?;
        assert!(matches!(error, SegmentError::Unsupported { .. }) && !error.is_corruption());
    }
    Ok(())
}
