//! `demo`: writes a million records in every codec and reads them by offset and timestamp. Then
//! kills a writer mid-append, recovers the log and verifies every record.

mod kill;
mod read;
mod records;
mod table;
mod write;

use std::path::{Path, PathBuf};
use std::time::Instant;

use alluvium_log_manager::{Durability, Log, LogConfig};
use anyhow::{Context, Result, ensure};
use xtask::{flags, workspace};

use self::records::RECORDS;
use self::table::Table;

/// Number of crash and recovery cycles.
const KILLS: usize = 3;

/// Runs the demo or, with `--append-to`, its child writer process.
///
/// # Errors
///
/// Fails on an I/O error or a failed check.
pub(crate) fn run(flags: &flags::Demo) -> Result<()> {
    if let Some(dir) = &flags.append_to {
        return kill::append_until_killed(dir);
    }
    let start = Instant::now();
    let dir = workspace::scratch().join("demo");
    workspace::empty_dir(&dir)?;
    let partition = dir.join("demo-0");
    let mut table = Table::default();
    fill(&partition, &mut table)?;
    for _ in 0..KILLS {
        killed(&partition, &mut table)?;
    }
    println!("{}", table.text());
    println!("All checks passed in {:.1} s.\n", start.elapsed().as_secs_f64());
    println!("The log is in {}. Inspect it with", partition.display());
    let path = partition.display();
    for command in [format!("stat {path}"), format!("lookup {path} --offset {}", RECORDS / 2)] {
        println!("  cargo run --release -p alluvium -- {command}");
    }
    Ok(())
}

/// Writes the records, reopens the log and reads them back.
fn fill(partition: &Path, table: &mut Table) -> Result<()> {
    let log = Log::options().durability(Durability::PageCache).config(config()?).open(partition)?;
    write::all_codecs(&log, table)?;
    let segments = log.segments().len();
    ensure!(segments >= 3, "expected at least 3 segments, found {segments}");
    let closed = log.close()?;
    drop(log);
    let log = Log::options()
        .durability(Durability::PageCache)
        .config(config()?)
        .state(closed.into())
        .open(partition)?;
    ensure!(log.log_end_offset().get() == RECORDS, "the log ends at {}", log.log_end_offset());
    read::every_record(&log, "read every record and compare it", table)?;
    read::by_offset(&log, table)?;
    read::by_time(&log, table)?;
    log.close()?;
    Ok(())
}

/// Kills a child writer, then recovers and verifies the log.
fn killed(partition: &PathBuf, table: &mut Table) -> Result<()> {
    let acknowledged = kill::while_it_appends(partition, table)?;
    let start = Instant::now();
    let log = Log::options()
        .durability(Durability::PageCache)
        .config(config()?)
        .open(partition)
        .context("cannot open the log after the kill")?;
    table.timed("open the log: check all batches", "bytes", log.size_bytes(), start.elapsed());
    let end = log.log_end_offset().get();
    ensure!(end > acknowledged, "{acknowledged} was acknowledged, the log ends at {end}");
    read::every_record(&log, "read every record and compare it", table)?;
    log.close()?;
    Ok(())
}

/// Returns a config with small segments, so that the log rolls.
fn config() -> Result<LogConfig> {
    Ok(LogConfig::builder().segment_bytes(8 << 20).build()?)
}
