//! `many-partitions`: thousands of partitions and segments with a limit of 1,024 file descriptors.

mod baseline;
pub(crate) mod disk;
mod one_log;
pub(crate) mod process;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::{
    BrokerConfig, Copies, Durability, Isolation, LeaderRequest, LogConfig, LogManager,
    ManagerOptions,
};
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_segment::FilePool;
use anyhow::{Context, Result, ensure};
use xtask::{flags, workspace};
use xtask_rig::procfs;

use self::disk::{Layout, TOPIC};
use self::process::Process;
use crate::allocations;
use crate::io_count::IoCount;

/// The file descriptor limit.
const DESCRIPTORS: u64 = 1024;

/// Maximum ratio of a clean startup's duration to the baseline's.
const MAX_RATIO: f64 = 4.0;

/// Maximum memory per idle partition.
const MAX_BYTES: u64 = 8192;

/// Creates the log directories and runs all measurements.
///
/// # Errors
///
/// Fails if a target is missed, the descriptor limit is exceeded or an operation fails.
pub(crate) fn run(flags: &flags::ManyPartitions) -> Result<()> {
    let layout = Layout {
        partitions: flags.partitions.unwrap_or(10_000),
        segments: flags.segments.unwrap_or(3),
    };
    let process = Process::with_descriptors(DESCRIPTORS)?;
    println!(
        "open files allowed, from /proc/self/limits: {}",
        procfs::field("self/limits", "Max open files")?
    );
    let dir = workspace::scratch().join("many-partitions");
    workspace::empty_dir(&dir)?;
    // Use separate directories and delete them last: after 100,000 unlinks, ext4 takes milliseconds
    // to allocate an inode.
    let (wide, deep) = (dir.join("partitions"), dir.join("segments"));
    std::fs::create_dir(&wide)?;
    std::fs::create_dir(&deep)?;
    let missed = partitions(&wide, layout, &process).err();
    one_log::run(&deep, flags.one_log.unwrap_or(100_000), &process)?;
    let (took, ()) = timed(|| workspace::empty_dir(&dir))?;
    println!("remove everything: {} ms", took.as_millis());
    if let Some(missed) = missed {
        return Err(missed);
    }
    println!("peak open descriptors, from /proc/self/fd: {}", process.peak_descriptors());
    ensure!(process.peak_descriptors() <= DESCRIPTORS, "too many descriptors");
    Ok(())
}

fn partitions(dir: &Path, layout: Layout, process: &Process) -> Result<()> {
    let Layout { partitions, segments } = layout;
    let files = disk::make(dir, layout)?;
    println!("{partitions} partitions with {segments} segments, {files} files");
    let ratio = clean_opens(dir, layout, process)?;
    let bytes = idle_memory(dir, layout, process)?;
    unclean_open(dir, layout)?;
    ensure!(ratio <= MAX_RATIO, "a clean open takes {ratio:.2} x the baseline");
    ensure!(bytes <= MAX_BYTES, "an idle partition takes {bytes} bytes");
    Ok(())
}

/// Times three clean startups against the baseline and returns the median ratio.
fn clean_opens(dir: &Path, layout: Layout, process: &Process) -> Result<f64> {
    let mut ratios = Vec::new();
    for round in 1..=3 {
        let bare = baseline::measure(dir)?;
        let (took, (manager, report)) = timed(|| start(dir, FilePool::for_this_process()))?;
        check(&report, layout, true)?;
        process.sample();
        let ratio = took.as_secs_f64() / bare.as_secs_f64();
        println!(
            "clean open {round}: {} ms, baseline {} ms, ratio {ratio:.2}",
            took.as_millis(),
            bare.as_millis()
        );
        ratios.push(ratio);
        let (took, stopped) = timed(|| manager.stop(None).context("shutdown failed"))?;
        ensure!(stopped.dirs.iter().all(|dir| dir.is_clean), "unclean shutdown");
        println!("clean shutdown {round}: {} ms", took.as_millis());
    }
    ratios.sort_by(f64::total_cmp);
    Ok(ratios[1])
}

/// Measures idle memory and uses every partition, then drops the manager without a shutdown.
fn idle_memory(dir: &Path, layout: Layout, process: &Process) -> Result<u64> {
    let anonymous = || procfs::number("self/smaps_rollup", "Anonymous").map(|kib| kib * 1024);
    let before = (anonymous()?, allocations::live_bytes());
    let (manager, _) = start(dir, FilePool::for_this_process())?;
    let after = (anonymous()?, allocations::live_bytes());
    let each =
        |before: u64, after: u64| after.saturating_sub(before) / u64::from(layout.partitions);
    let (resident, heap) = (each(before.0, after.0), each(before.1, after.1));
    println!("an idle partition: {heap} bytes of heap, {resident} of anonymous memory");
    println!("maps, from /proc/self/maps: {}", procfs::read("self/maps")?.lines().count());
    let (took, ()) = timed(|| use_all(&manager, layout, process))?;
    println!("append to and read every partition: {} ms", took.as_millis());
    manager.tick();
    process.sample();
    Ok(resident.max(heap))
}

fn use_all(manager: &LogManager, layout: Layout, process: &Process) -> Result<()> {
    let epoch = LeaderEpoch::new(0);
    for number in 0..layout.partitions {
        let log = manager.log(&disk::partition(number))?;
        let mut batch = disk::batch(0);
        log.append_as_leader(&mut batch, LeaderRequest::new(epoch))?;
        let end = log.log_end_offset();
        ensure!(end == Offset::new(i64::from(layout.segments) + 1), "{TOPIC}-{number}: {end}");
        for offset in 0..end.get() {
            let fetched = log.read(Offset::new(offset), 1 << 16, Isolation::LogEnd, true)?;
            ensure!(!fetched.is_empty(), "{TOPIC}-{number} has nothing at {offset}");
        }
        if number % 64 == 0 {
            process.sample();
        }
    }
    Ok(())
}

/// Opens the disk as after a crash that left no checkpoint: every segment is recovered.
fn unclean_open(dir: &Path, layout: Layout) -> Result<()> {
    for name in ["recovery-point-offset-checkpoint", "log-start-offset-checkpoint"] {
        std::fs::remove_file(dir.join(name)).context(name)?;
    }
    let (count, io) = IoCount::watched();
    let pool = FilePool::with_io(FilePool::for_this_process().max_open_files(), io);
    let (took, (manager, report)) = timed(|| start(dir, pool))?;
    check(&report, layout, false)?;
    let loaded = report.dirs.iter().flat_map(|dir| &dir.loaded);
    let recovered: usize = loaded.map(|(_, report)| report.recovered.len()).sum();
    println!(
        "unclean open: {} ms, {recovered} segments recovered, {} fsyncs by the open itself",
        took.as_millis(),
        count.all_syncs()
    );
    ensure!(recovered == usize::try_from(layout.partitions * layout.segments)?, "too few");
    let (took, _) = timed(|| manager.stop(None).context("shutdown failed"))?;
    println!(
        "clean shutdown after recovery: {} ms, {} fsyncs",
        took.as_millis(),
        count.all_syncs()
    );
    Ok(())
}

fn start(dir: &Path, pool: Arc<FilePool>) -> Result<(LogManager, StartReport)> {
    let options: ManagerOptions = LogManager::options(config(dir)?)
        .copies(Copies::Replicated)
        .durability(Durability::PageCache)
        .pool(pool);
    options.start().context("startup failed")
}

/// Returns Kafka's default config without time-based retention.
pub(crate) fn config(dir: &Path) -> Result<BrokerConfig> {
    let defaults = LogConfig::builder().retention_ms(None).build()?;
    Ok(BrokerConfig::builder().log_dirs(vec![dir.to_path_buf()]).log_defaults(defaults).build()?)
}

fn check(report: &StartReport, layout: Layout, clean: bool) -> Result<()> {
    for dir in &report.dirs {
        ensure!(dir.failure.is_none(), "offline: {:?}", dir.failure);
        ensure!(dir.was_clean == clean, "clean: {}", dir.was_clean);
        ensure!(dir.loaded.len() == usize::try_from(layout.partitions)?, "{}", dir.loaded.len());
        ensure!(dir.foreign.is_empty(), "{:?}", dir.foreign);
    }
    Ok(())
}

fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(Duration, T)> {
    let start = Instant::now();
    let done = work()?;
    Ok((start.elapsed(), done))
}
