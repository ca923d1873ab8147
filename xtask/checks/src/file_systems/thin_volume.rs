//! Fails syncs by exhausting a thin volume, and reopens without a remount.
//!
//! Whatever the reopened log has acknowledged or flushed must be there after the next mount. The
//! reopen may fail only if the file system also fails other programs, and a remount must cure it.
//! If no page was evicted, it must succeed.

use std::path::Path;

use alluvium_log_manager::{BrokerConfig, LeaderRequest, Log, LogManager, NewLog, TopicPartition};
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};
use alluvium_segment::FilePool;
use alluvium_store::{Durability, Record, Store, read_partition};
use anyhow::{Context, Result, bail, ensure};

use super::mount::Mount;
use super::value;

#[derive(Clone, Copy, Debug)]
enum Writer {
    Store(Durability),
    Log,
    /// As the broker uses it.
    Manager,
}

/// Each way to append, and the size of its values.
const CASES: [(Writer, usize); 5] = [
    (Writer::Store(Durability::Synced), 1000),
    // Too large for the journal.
    (Writer::Store(Durability::Synced), 300_000),
    (Writer::Store(Durability::Buffered), 20_000),
    (Writer::Log, 20_000),
    (Writer::Manager, 20_000),
];

/// What memory pressure has evicted since the failed sync, and the matching operands of `dd`.
const EVICTIONS: [(&str, &str); 2] = [
    ("a page near the end", "iflag=nocache count=1 skip=$(($(stat -c %s $file) / 4096 - 1))"),
    ("every page", "iflag=nocache count=0"),
];

/// The most runs of a case that evicts nothing. Real memory pressure can evict a page in any run.
const ATTEMPTS: usize = 5;

pub(super) fn run(name: &str) -> Result<()> {
    for (writer, bytes) in CASES {
        check_without_eviction(name, writer, bytes)
            .with_context(|| format!("{writer:?}, values of {bytes} bytes, nothing evicted"))?;
        for (evicted, operands) in EVICTIONS {
            check(name, writer, bytes, operands).with_context(|| {
                format!("{writer:?}, values of {bytes} bytes, {evicted} evicted")
            })?;
        }
    }
    println!("{name}: a store, a log and a manager keep their records after a failed sync");
    check_closed_file(name).context("a file that the pool has closed")?;
    println!("{name}: a flush notices a writeback that failed while its file was closed");
    Ok(())
}

/// Fails the writeback of a segment that has no descriptor, and gives the space back before the
/// flush. The flush must fail, or else the records must be there after the next mount.
fn check_closed_file(name: &str) -> Result<()> {
    const RECORDS: u64 = 400;
    const BYTES: usize = 20_000;
    let mount = Mount::create(name, |_| Ok(()))?;
    let dir = mount.root().join("data");
    let config = BrokerConfig::builder().log_dirs(vec![dir.clone()]).recovery_budget_bytes(None);
    let (manager, _) = LogManager::options(config.build()?)
        .durability(alluvium_log_manager::Durability::PageCache)
        .pool(FilePool::new(1))
        .start()?;
    let logs = manager.create_topic("events", 2, [], &NewLog::new())?;
    logs.iter().try_for_each(|log| append(log, BYTES).map(drop))?;
    mount.exhaust_pool()?;
    let written = (1..RECORDS).try_for_each(|_| write(&logs[0], BYTES));
    // This closes the first log's file. Where that needs a sync, the failure shows earlier.
    drop(write(&logs[1], BYTES));
    // `syncfs` takes no error from a file.
    mount.shell("sync -f base || true")?;
    mount.extend_pool()?;
    let flushed = written.and_then(|()| Ok(logs[0].flush(false)?));
    drop((logs, manager));
    mount.remount()?;
    let valid = read_partition(dir.join("events-0"), ..)?.map_while(Result::ok).count() as u64;
    ensure!(valid < RECORDS, "no writeback has failed");
    ensure!(flushed.is_err(), "the flush succeeded, but only {valid} records remain");
    mount.destroy()
}

/// Requires one run without a remount, so that recovery cannot itself lose a cached page.
fn check_without_eviction(name: &str, writer: Writer, bytes: usize) -> Result<()> {
    for _ in 0..ATTEMPTS {
        if !check(name, writer, bytes, "count=0")? {
            return Ok(());
        }
    }
    bail!("all {ATTEMPTS} runs needed a remount; recovery may evict a page without rewriting it")
}

/// Runs one case, and returns whether the reopen needed a remount.
fn check(name: &str, writer: Writer, bytes: usize, eviction: &str) -> Result<bool> {
    let mount = Mount::create(name, |_| Ok(()))?;
    let (dir, mut acknowledged) = (mount.root().join("data"), 0);
    let failed = writer.session(&dir, bytes, |append| {
        (0..5).try_for_each(|_| append().map(drop))?;
        mount.exhaust_pool()?;
        (0..5000).try_for_each(|_| append().map(|end| acknowledged = end))
    });
    let failure = format!("{:#}", failed.err().context("no sync has failed")?);
    ensure!(failure.contains("offline"), "expected a failed sync: {failure}");
    mount.shell(&format!(
        "for file in root/data/events-0/*.log; do dd if=$file of=/dev/null bs=4096 {eviction}; done"
    ))?;
    // A supervisor restarts the program before space is added.
    drop(writer.session(&dir, bytes, |_| Ok(())));
    mount.extend_pool()?;
    let mut end = 0;
    let mut reopen = || writer.session(&dir, bytes, |append| append().map(|it| end = it));
    let refusal = reopen().err();
    if let Some(error) = &refusal {
        ensure!(!mount.is_usable(), "the file system works, but the reopen fails: {error:#}");
        let error = format!("{error:#}");
        // `ManagerError::AllOffline` has no source. The manager logs each directory's cause.
        let causes =
            ["mount it again", "cannot read", "Read-only", "every log directory is offline"];
        ensure!(causes.iter().any(|it| error.contains(it)), "the cause is not named: {error}");
        println!("{name}: {writer:?} needs a remount");
        mount.remount()?;
        reopen()?;
    }
    ensure!(end > acknowledged.max(5), "the log ends at {end}, below {acknowledged}");
    mount.remount()?;
    let mut records = read_partition(dir.join("events-0"), ..)?;
    for offset in 0..end {
        let record =
            records.next().with_context(|| format!("{offset} of {end} records remain"))??;
        ensure!(record.value.as_deref() == Some(&value(offset, bytes)), "offset {offset} differs");
    }
    drop(records);
    mount.destroy().map(|()| refusal.is_some())
}

/// Durably appends one record, and returns the end offset.
type Append<'a> = &'a dyn Fn() -> Result<u64>;

impl Writer {
    /// Opens the log, runs `work` and closes it.
    fn session(
        self,
        dir: &Path,
        bytes: usize,
        work: impl FnOnce(Append<'_>) -> Result<()>,
    ) -> Result<()> {
        match self {
            Self::Store(durability) => {
                let store = Store::options().durability(durability).open(dir)?;
                let log = store.log("events")?;
                work(&|| {
                    log.append([Record::unkeyed(value(log.end_offset(), bytes))])?;
                    Ok(log.sync().map(|()| log.end_offset())?)
                })?;
                Ok(store.close()?)
            }
            Self::Log => {
                let log = Log::options()
                    .durability(alluvium_log_manager::Durability::PageCache)
                    .open(dir.join("events-0"))?;
                work(&|| append(&log, bytes))?;
                Ok(log.close().map(drop)?)
            }
            Self::Manager => {
                let manager = LogManager::options(
                    BrokerConfig::builder().log_dirs(vec![dir.into()]).build()?,
                )
                .durability(alluvium_log_manager::Durability::PageCache)
                .start()?
                .0;
                let log =
                    manager.get_or_create(&TopicPartition::new("events", 0), &NewLog::new())?;
                work(&|| append(&log, bytes))?;
                Ok(manager.stop(None).map(drop)?)
            }
        }
    }
}

fn append(log: &Log, bytes: usize) -> Result<u64> {
    write(log, bytes)?;
    log.flush(false)?;
    Ok(log.advance_high_watermark()?.get().try_into()?)
}

fn write(log: &Log, bytes: usize) -> Result<()> {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    batch.append(
        &SimpleRecord::new().value(&value(log.log_end_offset().get().try_into()?, bytes)),
    )?;
    log.append_as_leader(&mut batch.finish()?.to_vec(), LeaderRequest::new(LeaderEpoch::new(0)))?;
    Ok(())
}
