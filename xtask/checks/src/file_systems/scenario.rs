//! The store scenario that every file system must pass.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use alluvium_store::{Config, ErrorKind, Log, Record, Store, WhenFull};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::wait::within;

use super::mount::Mount;
use super::value;

/// Large enough for an index entry per batch.
const VALUE_BYTES: usize = 5000;
const CAP_BYTES: u64 = 8 << 20;
const KEYS: u64 = 7;
const UPDATES: u64 = 700;

pub(super) fn run(name: &str) -> Result<()> {
    let mount = Mount::create(name, |root| seed(&Store::open(root.join("store"))?))?;
    let (path, backup) = (mount.root().join("store"), mount.root().join("backup"));
    let store = Store::open(&path)?;
    caps(&store).context("caps")?;
    compaction(&store).context("compaction")?;
    for name in ["seeded", "new"] {
        deletion(&store, name).with_context(|| format!("deletion of `{name}`"))?;
    }
    store.backup(&backup).context("backup")?;
    let backed_up = store.log("events")?.end_offset();
    full_disk(&store, &mount).context("full disk")?;
    store.close()?;
    let acknowledged = kill(&path).context("kill")?;
    verify(&path, acknowledged).context("after the kill")?;
    mount.remount()?;
    verify(&path, acknowledged).context("after the next mount")?;
    verify(&backup, backed_up).context("the backup")?;
    mount.destroy()
}

fn seed(store: &Store) -> Result<()> {
    append(&store.log("events")?, 10)?;
    append(&store.log("seeded")?, 10)?;
    update(&store.log_with("table", Config::compacted().segment_bytes(1 << 20))?, 100)
}

fn append(log: &Log, count: u64) -> alluvium_store::Result<()> {
    let one = |_| log.append([Record::unkeyed(value(log.end_offset(), VALUE_BYTES))]).map(drop);
    (0..count).try_for_each(one)
}

fn update(table: &Log, end: u64) -> Result<()> {
    for offset in table.end_offset()..end {
        table.append([Record::new((offset % KEYS).to_string(), value(offset, VALUE_BYTES))])?;
    }
    Ok(())
}

fn caps(store: &Store) -> Result<()> {
    let ring = store.log_with("ring", Config::new().max_bytes(CAP_BYTES, WhenFull::DropOldest))?;
    append(&ring, 2000)?;
    let bytes = ring.raw().size_bytes();
    ensure!((CAP_BYTES / 4..=CAP_BYTES).contains(&bytes), "the ring has {bytes} bytes");
    let bounded = store.log_with("bounded", Config::new().max_bytes(CAP_BYTES, WhenFull::Fail))?;
    let refused = append(&bounded, 2000).err().context("the cap was ignored")?;
    ensure!(refused.kind() == ErrorKind::Full, "{refused}");
    bounded.trim(bounded.end_offset() - 10)?;
    Ok(append(&bounded, 100)?)
}

fn compaction(store: &Store) -> Result<()> {
    let table = store.log("table")?;
    update(&table, UPDATES)?;
    table.raw().roll()?;
    let mut reader = table.records(..);
    reader.next().transpose()?;
    store.run_maintenance()?;
    let count = offsets(&table)?.len() as u64;
    ensure!(count < UPDATES / 2, "{count} records remain");
    Ok(reader.try_for_each(|record| record.map(drop))?)
}

/// Deletes and recreates a log while a handle, a reader and an open segment exist.
fn deletion(store: &Store, name: &str) -> Result<()> {
    let old = store.log(name)?;
    append(&old, 20)?;
    let mut reader = old.records(..);
    reader.next().transpose()?;
    let segment = fs::File::open(old.raw().dir().path().join(format!("{:020}.log", 0)))?;
    store.delete_log(name)?;
    store.run_maintenance()?;
    ensure!(append(&old, 1).is_err_and(|it| it.kind() == ErrorKind::Closed), "the handle works");
    let new = store.log(name)?;
    append(&new, 3)?;
    drop((old, reader, segment));
    within(Duration::from_secs(20), "the removal of the files", || {
        store.run_maintenance()?;
        let entries = workspace::entries(store.path())?;
        ensure!(entries.iter().all(|it| !workspace::name(it).ends_with("-delete")), "{entries:?}");
        Ok(())
    })?;
    ensure!(offsets(&new)? == [0, 1, 2], "the new log has other records");
    Ok(())
}

/// Frees one block at a time, so that each write of an append takes the last one at some point.
fn full_disk(store: &Store, mount: &Mount) -> Result<()> {
    let events = store.log("events")?;
    append(&events, 10)?;
    mount.shell(
        "cd root; for n in $(seq 40); do head -c 4096 /dev/urandom > block$n; done; \
         for size in 1M 4k 4k; do sync -f ../base; dd if=/dev/zero bs=$size >> filler || true; done",
    )?;
    for block in 1..=40 {
        let error = append(&events, 5000).err().context("the disk is not full")?;
        ensure!(error.is_storage_full() && !error.must_reopen(), "{error:?}");
        mount.shell(&format!("rm root/block{block}; sync -f base"))?;
    }
    ensure!(offsets(&events)?.into_iter().eq(0..events.end_offset()), "records are missing");
    mount.shell("rm root/filler; sync -f base")?;
    Ok(append(&events, 10)?)
}

/// Kills a process that appends, and returns the end of the records that it has acknowledged.
fn kill(path: &Path) -> Result<u64> {
    let mut command = Command::new(std::env::current_exe()?);
    let mut child =
        command.args(["file-systems", "--append-to"]).arg(path).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let early = lines.nth(200);
    child.kill().and_then(|()| child.wait())?;
    Ok(lines.last().or(early).context("the child has failed")??.parse()?)
}

pub(super) fn append_until_killed(path: &Path) -> Result<()> {
    let events = Store::open(path)?.log("events")?;
    loop {
        append(&events, 1)?;
        println!("{}", events.end_offset());
    }
}

fn verify(path: &Path, events: u64) -> Result<()> {
    let store = Store::open(path)?;
    ensure!(store.log_names() == ["bounded", "events", "new", "ring", "seeded", "table"]);
    for name in store.log_names() {
        let log = store.log(&name)?;
        let (found, range) = (offsets(&log)?, log.start_offset()..log.end_offset());
        let is_expected = match &*name {
            "table" => (UPDATES - KEYS..UPDATES).all(|offset| found.contains(&offset)),
            _ if !found.iter().copied().eq(range.clone()) => false,
            "events" => range.start == 0 && range.end >= events,
            "ring" => range.end == 2000 && found.len() > 200,
            "bounded" => found.len() == 110,
            _ => range == (0..3),
        };
        ensure!(is_expected, "`{name}` has {} records in {range:?}", found.len());
    }
    ensure!(store.health().is_healthy(), "{}", store.health());
    Ok(store.close()?)
}

/// Returns the offsets of a log's records, and checks their values.
fn offsets(log: &Log) -> Result<Vec<u64>> {
    let mut offsets = Vec::new();
    for record in log.records(..) {
        let record = record?;
        ensure!(
            record.value.as_deref() == Some(&value(record.offset, VALUE_BYTES)),
            "offset {} differs",
            record.offset
        );
        offsets.push(record.offset);
    }
    Ok(offsets)
}
