//! One host's year: the daily routine. `incidents` disturbs it, and `invariants` checks it.

mod incidents;
mod invariants;

use std::path::Path;

use anyhow::Result;
use fastrand::Rng;

use self::incidents::Incidents;
use self::invariants::Consumer;
use crate::host::{Host, HostKind};
use crate::report::{Fault, Report};
use crate::topic::DAY_MS;
use crate::usage::Usage;
use crate::workload::Workload;

pub const DAYS: u16 = 365;
const STEPS_PER_DAY: i64 = 3;
const STEP_MS: i64 = DAY_MS / STEPS_PER_DAY;

struct Year<'a> {
    rng: Rng,
    host: Host,
    workloads: Vec<Workload>,
    incidents: Incidents,
    consumer: Option<Consumer>,
    report: &'a mut Report,
}

/// Simulates a year, and prints its violations and a summary.
pub fn run(kind: HostKind, seed: u64) -> Result<Report> {
    // A sync costs nothing in memory, and a year has tens of thousands.
    let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let mut report = Report::new(kind, seed);
    match simulate(kind, seed, &root.path().canonicalize()?, &mut report) {
        Ok(usage) => report.print_summary(&usage),
        Err(error) => report.violation(Fault::Error, None, format!("{error:#}")),
    }
    Ok(report)
}

/// Returns the figures of the resources in use.
fn simulate(kind: HostKind, seed: u64, root: &Path, report: &mut Report) -> Result<String> {
    let mut usage = Usage::new(root)?;
    let mut rng = Rng::with_seed(seed);
    let workloads = kind.topics().iter().map(|topic| Workload::new(topic, rng.fork())).collect();
    let host = Host::new(kind, root, seed)?;
    let incidents = Incidents::new(&mut rng);
    let mut year = Year { rng, host, workloads, incidents, consumer: None, report };
    for day in 0..DAYS {
        year.report.day = day.into();
        year.run_day()?;
        usage.sample(day, root)?;
    }
    year.check_year();
    Ok(usage.check(report))
}

impl Year<'_> {
    fn run_day(&mut self) -> Result<()> {
        let compaction_step = self.rng.i64(0..STEPS_PER_DAY);
        for step in 0..STEPS_PER_DAY {
            self.host.clock.advance_ms(STEP_MS);
            for workload in &mut self.workloads {
                workload.step(&self.host, self.report)?;
            }
            self.commit()?;
            if step == compaction_step {
                self.maintain()?;
                self.check_limits()?;
                self.fill_disk()?;
            }
            self.advance_consumer()?;
        }
        self.disturb()?;
        self.check_day()
    }

    fn commit(&mut self) -> Result<()> {
        self.workloads.iter_mut().for_each(Workload::stabilize);
        self.host.commit(self.report)
    }

    /// Runs each node's timers and its cleaner.
    fn maintain(&mut self) -> Result<()> {
        for node in &self.host.nodes {
            node.tick()?;
            node.compact(self.report)?;
        }
        Ok(())
    }
}
