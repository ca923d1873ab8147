//! Compacts an open log to the latest value of each key.

use alluvium_cleaner::clean_log;
use alluvium_log_manager::{Copies, LeaderRequest, Log, LogConfig, ReadOptions};
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let config = LogConfig::from_properties([("cleanup.policy", "compact")])?;
    let log = Log::options().config(config).copies(Copies::Sole).open(disk.path().join("stock"))?;
    for (key, value) in [("apples", "3"), ("pears", "5"), ("apples", "2")] {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        batch.append(&SimpleRecord::new().key(key.as_bytes()).value(value.as_bytes()))?;
        log.append_as_leader(batch.finish_mut()?, LeaderRequest::new(LeaderEpoch::new(0)))?;
    }
    log.advance_high_watermark()?;
    log.roll()?;

    clean_log(&log)?;
    let offsets = log.reader(ReadOptions::new()).into_iter().map(|it| it.map(|it| it.offset.get()));
    assert_eq!(offsets.collect::<Result<Vec<_>, _>>()?, [1, 2]);
    log.close()?;
    Ok(())
}
