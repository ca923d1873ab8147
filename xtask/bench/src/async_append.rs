//! 64 tokio tasks that call `append_records_async` under group commit. Baseline: 64 threads that
//! call `append_records`. The tasks must need no more syncs.

use std::sync::Arc;
use std::thread;

use alluvium_log_manager::{Copies, Durability, Log, SimpleRecord};
use anyhow::Result;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::Run;
use super::io_count::IoCount;
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};
use super::units::float;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[("async-append-64-tasks", run)];

const WRITERS: usize = 64;

/// Appends per writer per slice.
const APPENDS: usize = 128;

const RECORD: SimpleRecord<'_> = SimpleRecord::new().value(&[0; 100]);

fn run(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let (ours, baseline) = (Side::new("async-append")?, Side::new("async-append-baseline")?);
    let runtime = Builder::new_multi_thread().worker_threads(2).build()?;
    let appends = bench.size(APPENDS);
    let outcome = bench.fewer(24).pair(
        name,
        (float(WRITERS * appends), "/s"),
        Target(0.9),
        || ours.append_from_tasks(&runtime, appends),
        || baseline.append_from_threads(appends),
    )?;
    let most = baseline.syncs_per_1000();
    Ok(outcome
        .at_most(("syncs per 1000", "syncs per 1,000 appends"), ours.syncs_per_1000(), most)
        .count(("baseline syncs per 1000", "baseline syncs per 1,000 appends"), most))
}

struct Side {
    log: Log,
    count: Arc<IoCount>,
    _dir: LogDir,
}

impl Side {
    fn new(name: &str) -> Result<Self> {
        let (count, io) = IoCount::watched();
        let dir = LogDir::with_io(name, io)?;
        let options = dir.options().copies(Copies::Sole).durability(Durability::GroupCommit);
        Ok(Self { log: dir.log("records-0", options)?, count, _dir: dir })
    }

    fn append_from_tasks(&self, runtime: &Runtime, appends: usize) -> Result<u64> {
        let task = |log: Log| async move {
            for _ in 0..appends {
                log.append_records_async(&[RECORD]).await?;
            }
            anyhow::Ok(())
        };
        let tasks = (0..WRITERS).map(|_| task(self.log.clone()));
        let results = runtime.block_on(async { tasks.collect::<JoinSet<_>>().join_all().await });
        results.into_iter().collect::<Result<()>>()?;
        Ok(self.log.high_watermark().get().unsigned_abs())
    }

    fn append_from_threads(&self, appends: usize) -> Result<u64> {
        let writer = || (0..appends).try_for_each(|_| self.log.append_records(&[RECORD]).map(drop));
        thread::scope(|scope| {
            let writers = [(); WRITERS].map(|()| scope.spawn(writer));
            writers.into_iter().try_for_each(|it| it.join().expect("a writer does not panic"))
        })?;
        Ok(self.log.high_watermark().get().unsigned_abs())
    }

    fn syncs_per_1000(&self) -> f64 {
        1000.0 * float(self.count.syncs()) / float(self.log.high_watermark().get().unsigned_abs())
    }
}
