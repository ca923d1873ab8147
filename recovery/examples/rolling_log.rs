//! Rolls segments by size, and recovers them after each of three torn writes.

use std::fs::{self, File};
use std::io::Write;
use std::ops::ControlFlow;

use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord, Timestamp};
use alluvium_recovery::{LoadConfig, load};
use alluvium_segment::{ActiveSegment, Birth, DirLock, FileKind, FilePool, PartitionDir};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let path = disk.path().join("orders-0");
    fs::create_dir(&path)?;
    let now = Timestamp::new(1_700_000_000_000);
    let config = LoadConfig::new(now);

    for run in 0..4 {
        let dir = PartitionDir::open(&path, &DirLock::acquire(disk.path())?, &FilePool::new(16))?;
        let mut log = load(&dir, &config, &mut |_| ControlFlow::Continue(()))?;
        assert_eq!(log.log_end_offset.get(), run * 100);
        let last = log.segments.pop().ok_or("no segment")?;
        let mut active = ActiveSegment::reopen(last, config.segment, Birth::at(now))?;

        for _ in 0..100 {
            let offset = active.next_offset();
            if active.segment().size_bytes() > 4096 {
                active.seal()?.flush()?;
                active = ActiveSegment::create(&dir, offset, config.segment, Birth::at(now))?;
            }
            let mut batch = BatchBuilder::new(BatchSettings::new(offset));
            batch.append(&SimpleRecord::new().timestamp(now).key(b"order-1").value(b"placed"))?;
            active.append(batch.finish()?)?;
        }
        active.flush()?;

        // A crash leaves the start of another batch.
        let mut file = File::options().append(true).open(active.segment().path(FileKind::Log))?;
        file.write_all(b"torn")?;
    }
    Ok(())
}
