//! `Log::last(10)` on a log with one record per batch. Prints the seconds per call.

use std::hint::black_box;
use std::path::Path;

use alluvium_store::{Durability, Record, Store};
use anyhow::{Result, bail, ensure};

use crate::queue::{JOB_BYTES, pool};

pub(crate) fn run(side: &str, dir: &Path) -> Result<()> {
    let count = match side {
        "small" => 50_000,
        "large" => 500_000,
        _ => bail!("unknown side {side}"),
    };
    let (pool, store) = (pool(), Store::options().durability(Durability::Buffered).open(dir)?);
    let (log, jobs) = (store.log("jobs")?, pool.chunks_exact(JOB_BYTES).cycle());
    for job in jobs.clone().take(count) {
        log.append([Record::unkeyed(job)])?;
    }
    log.sync()?;
    let last = log.last(10)?;
    let expected = jobs.skip(count - 10).take(10).map(Some);
    ensure!(last.iter().map(|it| it.value.as_deref()).eq(expected), "wrong records: {last:?}");
    let call = || {
        black_box(log.last(10)?);
        Ok(())
    };
    let mut samples = (0..9).map(|_| crate::mean_seconds(call)).collect::<Result<Vec<_>>>()?;
    samples.sort_by(f64::total_cmp);
    println!("{}", samples[samples.len() / 2]);
    Ok(())
}
