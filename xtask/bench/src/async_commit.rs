//! 1,000 tokio tasks that append to one log and await durability. Baseline: each task runs the
//! append and a blocking commit in `spawn_blocking`.

use alluvium_log_manager::{LeaderRequest, Log};
use alluvium_record_format::{LeaderEpoch, Offset};
use anyhow::{Context, Result, ensure};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinSet, spawn_blocking};
use xtask_rig::procfs;

use super::Run;
use super::batches::{Batches, ONE_RECORD};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};
use super::units::float;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[("async-commit-1000-tasks", run)];

const TASKS: usize = 1000;

/// Appends per task per slice.
const APPENDS: usize = 16;

fn run(bench: &Bench, name: &'static str) -> Result<Outcome> {
    // Counts this thread and all new ones, but none that an earlier benchmark has left.
    let others = thread_count().saturating_sub(1);
    let dir = LogDir::new("async-commit")?;
    let logs = [dir.log("ours-0", dir.options())?, dir.log("baseline-0", dir.options())?];
    let load = Load {
        runtime: Builder::new_multi_thread().worker_threads(2).build()?,
        batch: Batches::build(1, ONE_RECORD)?.bytes,
        tasks: bench.size(TASKS),
    };
    let (ours, baseline) = (|| load.run(&logs[0], awaiting), || load.run(&logs[1], blocking));
    // The baseline runs second, because tokio keeps its blocking threads for ten seconds.
    let [threads, baseline_threads] = [ours()?, baseline()?].map(|it| it.saturating_sub(others));
    let work = (float(load.tasks * APPENDS), "/s");
    let outcome = bench.fewer(72).pair(name, work, Target(3.0), ours, baseline)?;
    if threads == 0 {
        return Ok(outcome);
    }
    Ok(outcome
        .at_most(("threads", "threads"), float(threads), 8.0)
        .count(("baseline threads", "baseline threads"), float(baseline_threads)))
}

/// Returns the number of threads in the process, or 0 on a system without `/proc`.
fn thread_count() -> u64 {
    procfs::number("self/status", "Threads").unwrap_or(0)
}

struct Load {
    runtime: Runtime,
    batch: Vec<u8>,
    tasks: usize,
}

impl Load {
    /// Runs one slice. Returns the peak thread count, which one task samples after each append.
    fn run<F>(&self, log: &Log, produce: fn(Log, Vec<u8>) -> F) -> Result<u64>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let task = |is_sampler: bool, log: Log, batch: Vec<u8>| async move {
            let mut peak = 0;
            for _ in 0..APPENDS {
                produce(log.clone(), batch.clone()).await?;
                peak = if is_sampler { peak.max(thread_count()) } else { 0 };
            }
            anyhow::Ok(peak)
        };
        let tasks = (0..self.tasks).map(|it| task(it == 0, log.clone(), self.batch.clone()));
        let peaks = self.runtime.block_on(async { tasks.collect::<JoinSet<_>>().join_all().await });
        peaks.into_iter().try_fold(thread_count(), |peak, it| Ok(peak.max(it?)))
    }
}

async fn awaiting(log: Log, mut batch: Vec<u8>) -> Result<()> {
    let last = append(&log, &mut batch)?;
    publish(&log, last, log.commit_through_async(last).await?)
}

async fn blocking(log: Log, mut batch: Vec<u8>) -> Result<()> {
    let produce = move || {
        let last = append(&log, &mut batch)?;
        publish(&log, last, log.commit_through(last)?)
    };
    spawn_blocking(produce).await?
}

fn append(log: &Log, batch: &mut [u8]) -> Result<Offset> {
    let appended = log.append_as_leader(batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
    appended.last_offset.context("the append returned no offset")
}

fn publish(log: &Log, last: Offset, durable: Offset) -> Result<()> {
    ensure!(durable > last, "the commit returned before offset {last} was durable");
    Ok(log.increment_high_watermark(durable).map(drop)?)
}
