use alluvium_store::{Config, Record, Result, Store, WhenFull};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = Config::queue().max_bytes(256 << 20, WhenFull::Wait); // or `Fail`, `DropOldest`
    let jobs = Store::open(&dir)?.log_with("jobs", config)?;
    let worker = jobs.consumer("worker")?;
    jobs.append([Record::unkeyed("resize")])?;

    for job in worker.records() { // or `tail` or `stream`, to wait for more
        worker.ack(job?.offset)?;
    }
    assert_eq!(worker.lag(), 0);
    Ok(())
}
