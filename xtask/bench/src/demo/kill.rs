//! The child writer process that the demo kills.

use std::env;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use alluvium_log_manager::{Durability, LeaderRequest, Log};
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset};
use anyhow::{Context, Result, bail};
use xtask_rig::process::Process;

use super::config;
use super::records::{CODECS, build};
use super::table::Table;

/// How long the process may append.
const LIFETIME: Duration = Duration::from_millis(1_500);

/// Starts a process that appends, kills it with SIGKILL, and returns the last offset that it had
/// reported as appended.
pub(super) fn while_it_appends(partition: &Path, table: &mut Table) -> Result<i64> {
    let mut command = Command::new(env::current_exe()?);
    let (mut child, stdout) = Process::piped(command.args(["demo", "--append-to"]).arg(partition))?;
    let mut lines = stdout.lines();
    let Some(first) = lines.next() else { bail!("the process appends nothing") };
    let (mut first, start): (i64, _) = (number(first)?, Instant::now());
    first -= 1;
    let mut last = first;
    for line in &mut lines {
        last = number(line)?;
        if start.elapsed() >= LIFETIME {
            child.kill().context("cannot kill the writer")?;
            break;
        }
    }
    // Drain the remaining acknowledgements. The last line may be incomplete.
    while let Some(Ok(offset)) = lines.next().map(number) {
        last = last.max(offset);
    }
    let count = (last - first).unsigned_abs();
    table.timed("a second process appends, until SIGKILL", "records", count, start.elapsed());
    Ok(last)
}

fn number(line: io::Result<String>) -> Result<i64> {
    line.context("cannot read from the process")?.parse().context("not an offset")
}

/// Appends batches forever and prints each one's last offset after the append returns.
pub(super) fn append_until_killed(partition: &Path) -> Result<()> {
    let log = Log::options().durability(Durability::PageCache).config(config()?).open(partition)?;
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    let mut stdout = io::stdout().lock();
    for codec in CODECS.into_iter().cycle() {
        let mut batch = build(&mut builder, log.log_end_offset().get(), codec)?;
        let request = LeaderRequest::new(LeaderEpoch::new(0));
        let appended = log.append_as_leader(&mut batch, request)?;
        let last = appended.last_offset.context("the append returned no offset")?;
        writeln!(stdout, "{last}").context("cannot write to the parent process")?;
        stdout.flush().context("cannot write to the parent process")?;
    }
    Ok(())
}
