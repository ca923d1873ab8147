//! The process that loses power: it recovers the store, reads it, and writes until it is killed.
//!
//! It must be a separate process, because XFS raises SIGBUS for a mapped index after a shutdown.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{panic, thread};

use alluvium_store::{Durability, ErrorKind, Log, Store};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::disk::Probe;
use super::event::{Event, Recovered, deleted_end};
use super::records::{LogKind, RETENTION_BYTES, Stamp};
use super::writer::Writer;
use crate::crash::resumed::has_resumed;

/// The store's directory on the disk.
pub(super) const STORE: &str = "store";

const WRITERS_PER_LOG: usize = 3;

/// Runs the workload on the file system at `mount_point`, and prints its events.
pub(super) fn run(
    mount_point: &Path,
    durability: Durability,
    create: bool,
    seed: u64,
) -> Result<()> {
    panic::set_hook(Box::new(|panic| Event::Failed(panic.to_string()).print()));
    let (probe, mut rng) = (Probe::open(mount_point)?, Rng::with_seed(seed));
    let report = |result: Result<()>| {
        if let Err(error) = result
            && probe.has_power()
        {
            Event::Failed(format!("{error:#}")).print();
        }
    };
    Event::Opening.print();
    let (_store, logs, recovered) = match recover(mount_point, durability, create) {
        Ok(opened) if probe.has_power() => opened,
        result => {
            report(result.map(drop));
            return Ok(());
        }
    };
    Event::Recovered(recovered).print();
    thread::scope(|scope| {
        for (log, kind) in logs.iter().zip(LogKind::ALL) {
            for _ in 0..WRITERS_PER_LOG {
                let writer = Writer::new(&probe, log, kind, durability, rng.u64(..));
                scope.spawn(|| report(writer.run()));
            }
        }
    });
    Ok(())
}

/// Opens the store and reads every log. Without `create`, the logs use their stored configs.
pub(super) fn recover(
    mount_point: &Path,
    durability: Durability,
    create: bool,
) -> Result<(Store, Vec<Log>, Vec<Recovered>)> {
    let options = Store::options().maintenance_interval(Duration::from_millis(20));
    let store = options.durability(durability).open(mount_point.join(STORE));
    let store = store.context("cannot open the store")?;
    let report = store.recovery_report();
    let is_whole =
        report.quarantined().next().is_none() && report.dirs[0].journal.corrupt_files.is_empty();
    ensure!(is_whole || durability != Durability::Synced, "recovery set data aside: {report:?}");
    let (mut logs, mut starts) = (Vec::new(), Vec::new());
    for kind in LogKind::ALL {
        let name = kind.name();
        let log = if create { store.log_with(name, kind.config()) } else { store.log(name) };
        let log = log.with_context(|| format!("cannot open log {name}"))?;
        // Retention would soon delete any records that returned.
        starts.push(log.start_offset());
        logs.push(log);
    }
    let mut recovered = Vec::new();
    for ((log, kind), start) in logs.iter().zip(LogKind::ALL).zip(starts) {
        let found = read(log, kind, start, durability);
        recovered.push(found.with_context(|| format!("log {}", log.name()))?);
    }
    Ok((store, logs, recovered))
}

/// Reads a whole recovered log, and checks the properties that need no model.
fn read(log: &Log, kind: LogKind, start_at_open: u64, durability: Durability) -> Result<Recovered> {
    let (mut records, read_start) = (BTreeMap::new(), log.start_offset());
    for record in log.records(..) {
        let is_out_of_range = record.as_ref().is_err_and(|it| it.kind() == ErrorKind::OutOfRange);
        if is_out_of_range && log.start_offset() > read_start {
            // Retention overtook the reader.
            return read(log, kind, start_at_open, durability);
        }
        let record = record.context("a read failed")?;
        let is_ordered = records.last_key_value().is_none_or(|(last, _)| *last < record.offset);
        ensure!(is_ordered, "offset {} is out of order", record.offset);
        records.insert(record.offset, Stamp::of(&record, kind)?);
    }
    let (deleted_end, start, end) = (deleted_end(log), log.start_offset(), log.end_offset());
    let stable = log.raw().last_stable_offset().get().unsigned_abs();
    ensure!(stable == end, "readers stop at {stable}, but the log ends at {end}");
    // Retention also counts the unsynced tail, which is short in a synced store.
    let bytes = log.raw().size_bytes();
    let kept_enough =
        start == 0 || durability != Durability::Synced || bytes >= RETENTION_BYTES / 2;
    ensure!(kept_enough, "only {bytes} bytes remain with a retention of {RETENTION_BYTES}");
    let config = format!("{:?}", log.raw().config().to_properties());
    let has_resumed = has_resumed(log.raw());
    Ok(Recovered { config, has_resumed, start_at_open, start, deleted_end, end, records })
}
