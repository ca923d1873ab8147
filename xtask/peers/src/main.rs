//! Runs one turn of a comparison with another crate, and prints the seconds per MiB.
//!
//! Every turn reads its output back and fails if it differs from the input.

mod aggregates;
mod atomic;
mod batches;
#[path = "../../bench/src/corpus.rs"]
mod corpus;
mod durable;
mod engines;
mod keys;
mod last;
mod limit;
mod logs;
mod queue;

use std::time::Instant;

use anyhow::{Result, bail};

/// The producer's default `batch.size`.
const BATCH_BYTES: usize = 16 << 10;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, work, side, codec, scratch] = &args[..] else {
        bail!("usage: alluvium-peers WORK SIDE CODEC SCRATCH_DIR");
    };
    if work == "keys" {
        return keys::serve(scratch.as_ref());
    }
    if work == "write-keys" {
        return keys::write(scratch.as_ref(), side, codec.parse()?);
    }
    let dir = tempfile::tempdir_in(scratch)?;
    if let Some(shape) = work.strip_prefix("durable-") {
        return durable::run(shape, side, dir.path());
    }
    if let Some(shape) = work.strip_prefix("queue-") {
        return queue::run(shape, side, dir.path());
    }
    if work == "last" {
        return last::run(side, dir.path());
    }
    let (seconds, bytes) = match (work.as_str(), side.as_str()) {
        ("build" | "decode", _) => batches::run(work, side, codec)?,
        (_, "alluvium") => logs::run::<engines::Alluvium>(work, dir.path())?,
        (_, "limit") => logs::run::<limit::Segment>(work, dir.path())?,
        (_, "commitlog") => logs::run::<engines::Commitlog>(work, dir.path())?,
        (_, "raft-engine") => logs::run::<engines::RaftEngine>(work, dir.path())?,
        _ => bail!("unknown side {side}"),
    };
    println!("{}", seconds * f64::from(1 << 20) / f64::from(u32::try_from(bytes)?));
    Ok(())
}

/// Runs `work` once as a warmup, then for at least 30 ms, and returns the mean seconds.
fn mean_seconds(mut work: impl FnMut() -> Result<()>) -> Result<f64> {
    work()?;
    let (start, mut passes) = (Instant::now(), 0);
    while passes == 0 || start.elapsed().as_millis() < 30 {
        work()?;
        passes += 1;
    }
    Ok(start.elapsed().as_secs_f64() / f64::from(passes))
}
