//! A whole broker's startup after a crash, until every partition has acknowledged a record.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use alluvium_segment::files::RECOVERY_POINTS;
use anyhow::{Result, ensure};
use serde_json::json;
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::procfs;
use xtask_rig::wait::{TIMEOUT, poll};
use xtask_rig::wire::{connect, read_frame, request};

use super::{Figures, Harness, PARTITION_MIB, PARTITIONS, Side, loads};
use crate::batches::ONE_RECORD;
use crate::broker::client::current_batches;
use crate::cluster::producer::Producer;
use crate::log_dir::disk;
use crate::outcome::Outcome;
use crate::units::mib;

const TOPIC: &str = "events";

pub(super) fn run(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let profile = if harness.bench.is_smoke() { "dev" } else { "bench" };
    let binary = workspace::build_with(profile, "alluvium-broker")?;
    harness.crash_at(Side::Ours, PARTITION_MIB)?;
    // The brokers append to the shared log files.
    harness.crashed = None;
    let ours = restart(harness, |data, log| {
        let start = Instant::now();
        Ok((Broker::spawn(&binary, data, log, &[])?, start))
    })?;
    let kafka = restart(harness, |data, log| harness.kafka.spawn_as_shipped(data, log, &[]))?;
    Ok(loads::outcome(name, "ms", &ours, &kafka).target(20.0))
}

/// Kills a broker that has the topic, gives it the crashed logs, and times its cold startup.
fn restart(
    harness: &Harness,
    spawn: impl Fn(&Path, &Path) -> Result<(Broker, Instant)>,
) -> Result<Figures> {
    let dir = tempfile::tempdir_in(harness.dir.path())?;
    let (data, log) = (dir.path().join("data"), dir.path().join("log"));
    let broker = spawn(&data, &log)?.0.ready()?;
    create_topic(&broker)?;
    produce(&broker)?;
    broker.kill()?;
    for partition in (0..PARTITIONS).map(|index| format!("{TOPIC}-{index}")) {
        let files = workspace::entries(&data.join(&partition))?;
        let mut replaced = files.iter().filter(|it| !it.ends_with("partition.metadata"));
        replaced.try_for_each(fs::remove_file)?;
        disk::copy(&harness.data().join(&partition), &data.join(&partition))?;
    }
    // A log without a recovery point is scanned whole, as if an operator had asked for that.
    fs::copy(harness.data().join(RECOVERY_POINTS), data.join(RECOVERY_POINTS))?;
    let before = disk::unpadded_bytes(&harness.data())?;
    disk::evict(&data)?;
    let (broker, start) = spawn(&data, &log)?;
    produce(&broker)?;
    let ms = start.elapsed().as_secs_f64() * 1e3;
    let read = procfs::number(format!("{}/io", broker.pid()), "read_bytes")?;
    let after = disk::unpadded_bytes(&harness.data())?;
    ensure!(after > before, "the broker did not extend the logs: {before} bytes became {after}");
    Ok(Figures(json!({ "ms": ms, "read_mib": mib(read) })))
}

/// Sends `CreateTopics` v2 with one replica, and no assignments or configs.
fn create_topic(broker: &Broker) -> Result<()> {
    let name = [&u16::try_from(TOPIC.len())?.to_be_bytes(), TOPIC.as_bytes()].concat();
    let (partitions, timeout) = (PARTITIONS.to_be_bytes(), 30_000_i32.to_be_bytes());
    let fields: &[&[u8]] = &[&[0, 0, 0, 1], &name, &partitions, &[0, 1], &[0; 8], &timeout, &[0]];
    let mut socket = connect(&broker.bootstrap())?;
    socket.get_mut().write_all(&request(19, 2, fields)?)?;
    read_frame(&mut socket, &mut Vec::new())
}

/// Waits until every partition has acknowledged a record, with a resolution of 1%.
fn produce(broker: &Broker) -> Result<()> {
    let record = current_batches(1, ONE_RECORD)?;
    let partitions: Vec<_> = (0..i32::try_from(PARTITIONS)?).collect();
    let attempt = || {
        let socket = Box::new(connect(&broker.bootstrap())?.into_inner());
        Producer::new(socket, TOPIC, &partitions, &record)?.produce(1)
    };
    poll(TIMEOUT, |elapsed| elapsed / 100, "a write", attempt)
}
