//! Startup after a crash, and what its resume points cost the appends.
//!
//! Each measurement is a new process: `xtask/peers/restart/main.rs`, `Restart.java` or a broker.

mod appends;
mod broker;
mod loads;
mod program;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;
use xtask::workspace;
use xtask_rig::kafka::Kafka;

use super::batches::BATCH_BYTES;
use super::broker::client::current_batches;
use super::log_dir::LogDir;
use super::pair::Bench;
use super::results::{Results, RunWith};

/// In this order, each `load` row extends the logs of the previous one.
const BENCHES: &[(&str, RunWith<Harness>)] = &[
    ("restart-load-40MiB", loads::after_pause::<40>),
    ("restart-load-200MiB", loads::after_pause::<200>),
    ("restart-load-400MiB", loads::after_pause::<PARTITION_MIB>),
    ("restart-load-tenfold", loads::tenfold),
    ("restart-load-writing", loads::while_writing),
    ("restart-scan-cached", loads::full_scan::<true>),
    ("restart-scan-cold", loads::full_scan::<false>),
    ("restart-append-12-unpaced", appends::unpaced::<12>),
    ("restart-append-12-half", appends::half_speed::<12>),
    ("restart-append-3000-unpaced", appends::unpaced::<3_000>),
    ("restart-append-3000-half", appends::half_speed::<3_000>),
    ("restart-broker", broker::run),
];

const PARTITIONS: u32 = 12;
const PARTITION_MIB: u32 = 400;
/// The seconds between the bulk of the appends and the crash.
const PAUSE_S: u32 = 10;

/// Runs the selected comparisons.
pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    let start = || {
        let dir = LogDir::new("restart")?;
        fs::write(dir.path().join("input"), current_batches(256, BATCH_BYTES)?.bytes)?;
        Ok(Harness {
            bench: bench.clone(),
            ours: program::build()?,
            kafka: Kafka::ready()?,
            dir,
            crashed: None,
            loads: BTreeMap::new(),
            kafka_rates: BTreeMap::new(),
        })
    };
    results.measure_with(start, BENCHES)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Ours,
    Kafka,
}

/// The programs, and the data and figures that rows share.
struct Harness {
    bench: Bench,
    ours: PathBuf,
    kafka: Kafka,
    dir: LogDir,
    /// The writer of the data directory, its MiB per partition, and its last output.
    crashed: Option<(Side, u32, Figures)>,
    /// Our cold loads, by MiB per partition.
    loads: BTreeMap<u32, Figures>,
    /// Kafka's unpaced MiB/s, by partition count.
    kafka_rates: BTreeMap<u32, f64>,
}

/// The appends that precede a crash.
#[derive(Clone, Copy)]
struct Workload {
    partitions: u32,
    mib: u32,
    mib_per_s: Option<f64>,
    pause_s: u32,
}

/// The output of one process.
#[derive(Clone)]
struct Figures(Value);

impl Figures {
    fn of(command: &mut Command) -> Result<Self> {
        Ok(Self(serde_json::from_slice(&workspace::output(command)?)?))
    }

    fn get(&self, key: &str) -> f64 {
        self.0[key].as_f64().unwrap_or(f64::NAN)
    }
}

impl Harness {
    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn command(&self, side: Side, step: &str, dir: &Path) -> Command {
        let mut command = match side {
            Side::Ours => workspace::command(&self.ours),
            Side::Kafka => self.kafka.measured_java("harness.Restart"),
        };
        command.arg(step).arg(dir);
        command
    }

    /// Deletes the logs, so that no turn pays for the writes of the previous one.
    fn clear(&mut self) -> Result<()> {
        self.crashed = None;
        workspace::empty_dir(&self.data())?;
        self.bench.settle();
        Ok(())
    }

    fn append(&self, side: Side, work: Workload) -> Result<Figures> {
        let [mib, pause_s] = [work.mib, work.pause_s].map(|it| self.bench.size(it).to_string());
        let rate = work.mib_per_s.map_or_else(|| "Infinity".into(), |it| it.to_string());
        let args = [work.partitions.to_string(), mib, rate, pause_s];
        Figures::of(self.command(side, "append", &self.data()).args(args))
    }

    /// Lets `side` grow each partition to `mib` and crash. Returns the writer's output.
    fn crash_at(&mut self, side: Side, mib: u32) -> Result<Figures> {
        let reusable = self.crashed.as_ref().filter(|it| it.0 == side && it.1 <= mib);
        let present = reusable.map_or(0, |it| it.1);
        if present == 0 {
            self.clear()?;
        }
        if present < mib {
            let work = Workload {
                partitions: PARTITIONS,
                mib: PARTITIONS * (mib - present),
                mib_per_s: None,
                pause_s: if side == Side::Ours { PAUSE_S } else { 0 },
            };
            self.crashed = Some((side, mib, self.append(side, work)?));
        }
        Ok(self.crashed.clone().context("no logs were written")?.2)
    }
}
