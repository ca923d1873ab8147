//! The broker compared with a Kafka broker on a simulated hard disk, with its seeks and flushes.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use xtask_rig::device::{Device, Work};

use super::client::Client;
use super::workload::{MIB, Server, TWELVE, Topic, WIDE, Workload};
use crate::clients::{Harness, Running, Side};
use crate::pair::{Bench, Outcome};
use crate::results::Results;
use crate::units::{float, seconds};

/// Half of the disk's speed.
const WRITE_BYTES_PER_SECOND: f64 = 50e6;

/// Returns the seconds of one broker, which has a new disk, and what that disk did.
type Row = fn(&Bench, &Device, Running) -> Result<(f64, Work)>;

/// Each row with its target speed.
const ROWS: [(&str, f64, Row); 5] = [
    ("slow-disk-cold-12", 1.4, |bench, disk, it| read(bench, disk, &it, 1)),
    ("slow-disk-cold-consumers", 2.5, |bench, disk, it| read(bench, disk, &it, 12)),
    ("slow-disk-write-12", 0.87, |bench, disk, it| write(bench, disk, &it)),
    ("slow-disk-create-200", 3.0, |_, disk, it| disk.slowly(|| seconds(|| create(&it, &WIDE)))),
    ("slow-disk-stop-200", 3.0, stop),
];

/// Runs the selected comparisons, once each.
pub(crate) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    for (name, target, row) in ROWS {
        results.measure(name, || Ok(compare(bench, name, row)?.target(target)))?;
    }
    Ok(())
}

fn compare(bench: &Bench, name: &'static str, row: Row) -> Result<Outcome> {
    let harness = Harness::ready(bench.profile())?;
    let measure = |side| {
        let disk = Device::mount()?;
        let running = harness.start_in(&disk.root(), side)?.0;
        create(&running, &Topic { name: "warm", ..TWELVE })?;
        disk.sync()?;
        row(bench, &disk, running)
    };
    let (ours, kafka) = (measure(Side::Ours)?, measure(Side::Kafka)?);
    Ok(Outcome::costs(name, "s", ours.0, kafka.0)
        .count(("seeks", "seeks"), ours.1.seeks.into())
        .count(("kafka_seeks", "for Kafka"), kafka.1.seeks.into())
        .count(("flushes", "flushes"), ours.1.flushes.into())
        .count(("kafka_flushes", "for Kafka"), kafka.1.flushes.into()))
}

/// Creates a topic, and waits until each partition has a leader.
fn create(running: &Running, topic: &Topic) -> Result<Client> {
    Client::create(&running.broker.bootstrap(), topic.name, topic.partitions, &[])
}

fn fill(bench: &Bench, running: &Running, topic: &Topic) -> Result<()> {
    let mut client = create(running, topic)?;
    topic.fill(bench, |batch| client.produce(topic.partitions, batch).map(drop))
}

fn read(bench: &Bench, disk: &Device, running: &Running, consumers: usize) -> Result<(f64, Work)> {
    let workload = Workload::cold(Topic { batches: 2_500, ..TWELVE }, consumers, MIB);
    fill(bench, running, &workload.topic)?;
    // The last resume points follow a burst by five seconds.
    thread::sleep(Duration::from_millis(bench.size(7_000)));
    let mut server = Server::new(running.broker.bootstrap(), &running.log_dir(), None);
    disk.sync().and_then(|()| workload.prepare(&server))?;
    disk.slowly(|| seconds(|| workload.run(&mut server)))
}

/// Returns the time for which the disk is busy, including a final sync.
fn write(bench: &Bench, disk: &Device, running: &Running) -> Result<(f64, Work)> {
    let mut client = create(running, &TWELVE)?;
    let ((), work) = disk.slowly(|| {
        let mut due = Instant::now();
        TWELVE.fill(bench, |batch| {
            let bytes = float(batch.len() * TWELVE.partitions);
            due += Duration::from_secs_f64(bytes / WRITE_BYTES_PER_SECOND);
            thread::sleep(due - Instant::now());
            client.produce(TWELVE.partitions, batch).map(drop)
        })?;
        disk.sync()
    })?;
    Ok((work.busy.as_secs_f64(), work))
}

/// Shuts down after 100 MB of appends.
fn stop(bench: &Bench, disk: &Device, running: Running) -> Result<(f64, Work)> {
    fill(bench, &running, &Topic { batches: 32, ..WIDE })?;
    let log_dir = running.log_dir();
    disk.slowly(|| seconds(|| running.broker.stop_cleanly(&log_dir)))
}
