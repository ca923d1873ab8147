use std::time::Duration;
use alluvium_store::{Config, Durability, Record, Result, Store};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::options().durability(Durability::Buffered).open(&dir)?;
    let config = Config::new().flush_interval(Duration::from_millis(100)); // default: one second
    let samples = store.log_with("samples", config)?;
    samples.append([Record::new("cpu", "0.93")])?;
    samples.sync()?; // Do not wait for the background flush.
    assert_eq!(samples.raw().durable_offset().get(), 1);
    store.close() // Reports a failed flush, which dropping cannot.
}
