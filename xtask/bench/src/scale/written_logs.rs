//! The life of 100,000 written logs in one manager, under 1,024 descriptors. Baseline: 2,000 logs.
//!
//! Each run is a child process, which has its own limits and peak memory, and can crash.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, process, thread};

use alluvium_cleaner::LogCleaner;
use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_log_manager::{Copies, Durability, Isolation, LeaderRequest, Log, LogManager, NewLog};
use alluvium_record_format::{LeaderEpoch, Offset};
use anyhow::{Context, Result, bail, ensure};
use rustix::time::{ClockId, clock_gettime};
use xtask::workspace;
use xtask_rig::procfs;

use crate::batches::{Batches, ONE_RECORD};
use crate::many_partitions::config;
use crate::many_partitions::process::Process;
use crate::pair::{Bench, Outcome};
use crate::units::{float, seconds};

/// Makes this program a child. Its lines are the stage, the number of logs and the log directory.
const CHILD: &str = "ALLUVIUM_BENCH_WRITTEN_LOGS";

const DESCRIPTORS: u64 = 1024;
const PARTITIONS_PER_TOPIC: usize = 25;

/// These appends to each log create its leader epoch checkpoint and its indexes.
const FIRST_ROUNDS: usize = 2;
/// Single-record appends to each log. They span an index interval.
const SMALL_ROUNDS: usize = 24;
/// Appends to each log that are so large that each gets an index entry. With the one of the small
/// appends, they span a group of postponed entries.
const LARGE_ROUNDS: usize = 17;
/// The logs that get those appends, to spare the disk. Their indexes still outnumber the pool.
const LARGE_LOGS: usize = 12_000;
const LARGE_BYTES: usize = 5 << 10;

/// The idle time on the manager's clock, in which every periodic task runs.
const IDLE_SECONDS: u32 = 600;
/// Kafka's default `log.cleaner.backoff.ms`.
const CLEANER_SECONDS: u32 = 15;

type Figures = BTreeMap<String, f64>;

pub(super) fn run(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let dir = workspace::scratch().join("bench").join(name);
    workspace::empty_dir(&dir)?;
    let few = run_stages(&dir.join("few"), bench.size(2_000))?;
    let many = run_stages(&dir.join("many"), bench.size(100_000))?;
    std::fs::remove_dir_all(&dir)?;
    Ok(Outcome::costs(name, "us", many["append_us"], few["append_us"])
        .target(0.5)
        .at_most(("peak_mib", "MiB of peak memory"), many["peak_mib"], 1024.0)
        .at_most(("idle_percent", "% of a core when idle"), many["idle_percent"], 1.0)
        .count(("large_us", "us per append with an index entry"), many["large_us"])
        .count(("twin_large_us", "us per such append, baseline"), few["large_us"])
        .count(("read_us", "us per read"), many["read_us"])
        .count(("twin_read_us", "us per read, baseline"), few["read_us"])
        .count(("mappings", "mappings"), many["mappings"])
        .count(("create_s", "s to create"), many["create_s"])
        .count(("restart_s", "s to restart after a crash"), many["restart_s"])
        .count(("stop_s", "s to stop"), many["stop_s"]))
}

/// Runs both stages, and returns the highest value of each figure.
fn run_stages(dir: &Path, logs: usize) -> Result<Figures> {
    let mut figures = Figures::new();
    for stage in ["write", "restart"] {
        let mut child = workspace::command(env::current_exe()?);
        child.arg("bench").env(CHILD, format!("{stage}\n{logs}\n{}", dir.display()));
        for line in String::from_utf8(workspace::output(&mut child)?)?.lines() {
            let (name, value) = line.split_once(' ').context("a line without a figure")?;
            let highest = figures.entry(name.to_owned()).or_default();
            *highest = highest.max(value.parse()?);
        }
    }
    Ok(figures)
}

/// Runs one stage, if this process is a child.
pub(crate) fn run_as_child() -> Option<Result<()>> {
    env::var(CHILD).ok().map(|text| {
        let [stage, logs, dir] = text.lines().collect::<Vec<_>>()[..] else { bail!("{text}") };
        Process::with_descriptors(DESCRIPTORS)?;
        let stage = if stage == "write" { write_and_crash } else { restart_and_stop };
        stage(Path::new(dir), logs.parse::<usize>()?.div_ceil(PARTITIONS_PER_TOPIC))
    })
}

fn write_and_crash(dir: &Path, topics: usize) -> Result<()> {
    let clock = Arc::new(ManualClock::new(SystemClock.now()));
    let (manager, _) = LogManager::options(config(dir)?)
        .copies(Copies::Replicated)
        .durability(Durability::PageCache)
        .clock(Arc::clone(&clock) as _)
        .start()?;
    let mut logs = Vec::new();
    let create_s = seconds(|| {
        for name in (0..topics).map(|it| format!("events-{it}")) {
            let partitions = PARTITIONS_PER_TOPIC.try_into()?;
            logs.extend(manager.create_topic(&name, partitions, [], &NewLog::new())?);
        }
        Ok(())
    })?;
    println!("create_s {create_s}");
    append(&logs, FIRST_ROUNDS, ONE_RECORD)?;
    wait_for_background()?;
    println!("append_us {}", append(&logs, SMALL_ROUNDS, ONE_RECORD)?);
    println!(
        "large_us {}",
        append(&logs[..logs.len().min(LARGE_LOGS)], LARGE_ROUNDS, LARGE_BYTES)?
    );
    println!("read_us {}", read(&logs)?);
    println!("mappings {}", procfs::read("self/maps")?.lines().count());
    println!("idle_percent {}", idle(&manager, &clock)?);
    println!("peak_mib {}", procfs::peak_kib("self")? / 1024);
    #[expect(clippy::exit, reason = "a crash runs no destructor")]
    process::exit(0)
}

fn restart_and_stop(dir: &Path, topics: usize) -> Result<()> {
    let mut started = None;
    let restart_s = seconds(|| {
        Ok(started.replace(
            LogManager::options(config(dir)?)
                .copies(Copies::Replicated)
                .durability(Durability::PageCache)
                .start()?
                .0,
        ))
    })?;
    println!("restart_s {restart_s}");
    let manager = started.context("no manager")?;
    let logs: Result<Vec<_>, _> = manager.partitions().iter().map(|it| manager.log(it)).collect();
    let logs = logs?;
    ensure!(logs.len() == topics * PARTITIONS_PER_TOPIC, "only {} logs are online", logs.len());
    let large = logs.len().min(LARGE_LOGS) * LARGE_ROUNDS * Batches::build(1, LARGE_BYTES)?.records;
    let records: i64 = logs.iter().map(|it| it.log_end_offset().get()).sum();
    let written = logs.len() * (FIRST_ROUNDS + SMALL_ROUNDS) + large;
    ensure!(usize::try_from(records) == Ok(written), "{records} of {written} records remain");
    append(&logs, 1, ONE_RECORD)?;
    read(&logs)?;
    let stop_s = seconds(|| {
        ensure!(manager.stop(None)?.dirs.iter().all(|it| it.is_clean), "unclean shutdown");
        Ok(())
    })?;
    println!("stop_s {stop_s}\npeak_mib {}", procfs::peak_kib("self")? / 1024);
    Ok(())
}

/// Appends to each log in turn, and returns the microseconds per append.
fn append(logs: &[Log], rounds: usize, batch_bytes: usize) -> Result<f64> {
    let original = Batches::build(1, batch_bytes)?.bytes;
    let mut batch = original.clone();
    let appends = rounds * logs.len();
    let elapsed = seconds(|| {
        for log in logs.iter().cycle().take(appends) {
            batch.copy_from_slice(&original);
            log.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
            log.advance_high_watermark()?;
        }
        Ok(())
    })?;
    Ok(elapsed * 1e6 / float(appends))
}

/// Reads the last batch of each log, and returns the microseconds per read.
fn read(logs: &[Log]) -> Result<f64> {
    let mut bytes = Vec::new();
    let elapsed = seconds(|| {
        for log in logs {
            let last = Offset::new(log.log_end_offset().get() - 1);
            let fetched = log.read(last, 1 << 20, Isolation::TxnCommitted, true)?;
            bytes.clear();
            fetched.slice.context("the read returned no batch")?.read_to(&mut bytes)?;
        }
        Ok(())
    })?;
    Ok(elapsed * 1e6 / float(logs.len()))
}

/// Returns the percentage of a core that the ticks, the cleaner and the other threads use.
fn idle(manager: &LogManager, clock: &ManualClock) -> Result<f64> {
    let cleaner = LogCleaner::for_manager(manager);
    let pass_time = |seconds| {
        for second in 0..seconds {
            clock.advance_ms(1000);
            manager.tick();
            ensure!(second % CLEANER_SECONDS != 0 || cleaner.tick().is_idle(), "a log was cleaned");
        }
        Ok(())
    };
    // The first checkpoints belong to the appends.
    pass_time(60)?;
    let threads = wait_for_background()?;
    let before = cpu_seconds();
    pass_time(IDLE_SECONDS)?;
    Ok((threads + (cpu_seconds() - before) / f64::from(IDLE_SECONDS)) * 100.0)
}

/// Waits until the other threads have no work left, and returns their share of a core then.
fn wait_for_background() -> Result<f64> {
    const STEP: Duration = Duration::from_millis(500);
    let share = |_| {
        let before = cpu_seconds();
        thread::sleep(STEP);
        (cpu_seconds() - before) / STEP.as_secs_f64()
    };
    (0..1200).map(share).find(|it| *it < 0.01).context("the background work does not end")
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    float(time.tv_sec) + float(time.tv_nsec) / 1e9
}
