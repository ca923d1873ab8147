//! Compacts an open log to the latest value of each key.

use alluvium_cleaner::clean_log;
use alluvium_log_manager::{Log, LogConfig, ReadOptions, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let config = LogConfig::from_properties([("cleanup.policy", "compact")])?;
    let log = Log::open(disk.path().join("stock-0"), config)?;
    for (key, value) in [("apples", "3"), ("pears", "5"), ("apples", "2")] {
        log.append_records(&[SimpleRecord::new().key(key.as_bytes()).value(value.as_bytes())])?;
    }
    log.roll()?;

    clean_log(&log)?;
    let offsets = log.reader(ReadOptions::new()).into_iter().map(|it| it.map(|it| it.offset.get()));
    assert_eq!(offsets.collect::<Result<Vec<_>, _>>()?, [1, 2]);
    log.close()?;
    Ok(())
}
