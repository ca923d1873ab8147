//! An application that writes, reopens and reads a log using only the packaged crates.

use std::error::Error;
use std::path::{Path, PathBuf};

use alluvium_log_manager::record_format::{BatchBuilder, BatchSettings, LeaderEpoch};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{Isolation, LeaderRequest, Log, LogConfig, Offset, SimpleRecord};
use alluvium_store::{Record, Store};

fn main() -> Result<(), Box<dyn Error>> {
    let data = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: outside DIR")?);
    use_log(&data.join("orders-0"))?;
    use_store(&data.join("store"))
}

fn use_store(dir: &Path) -> Result<(), Box<dyn Error>> {
    let offset = Store::open(dir)?.log("orders")?.append([Record::new("order-1", "placed")])?;
    let orders = Store::open(dir)?.log("orders")?;
    assert_eq!(orders.records(offset..).collect::<Result<Vec<_>, _>>()?.len(), 1);
    Ok(())
}

fn use_log(dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    batch.append(&SimpleRecord::new().value(b"sand").timestamp(SystemClock.now()))?;
    let mut bytes = batch.finish()?.to_vec();
    let config = LogConfig::builder().build()?;
    let log = Log::open(dir, config.clone())?;
    log.append_as_leader(&mut bytes, LeaderRequest::new(LeaderEpoch::new(0)))?;
    log.advance_high_watermark()?;
    log.close()?;
    drop(log);

    let log = Log::open(dir, config)?;
    let fetched = log.read(Offset::new(0), 1 << 20, Isolation::HighWatermark, true)?;
    assert_eq!(usize::try_from(fetched.len())?, bytes.len());
    log.close()?;
    Ok(())
}
