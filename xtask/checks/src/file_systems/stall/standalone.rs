//! Freezes one disk of a standalone broker, under more producers than its request memory holds.

use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use alluvium_log_manager::Log;
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::broker::Broker;

use super::REQUEST_MEMORY;
use super::client::{Acks, Client, Place, batch};
use crate::file_systems::mount::Mount;
use crate::test_data::read_all;

const PRODUCERS: u64 = 200;
const PARTITIONS: i32 = 24;
/// One request of each producer is three times the request memory.
const PADDING: usize = 64 << 10;
/// Longer than the interval of the high watermark checkpoint.
const STALL: Duration = Duration::from_secs(7);

const TOPIC: &str = "t";

/// The partition, offset and stamp of an acknowledged record.
type Ack = (i32, i64, u64);

pub(super) fn run(name: &str, broker: &Path) -> Result<()> {
    let (mount, work) = (Mount::create(name, |_| Ok(()))?, workspace::scratch().join("stall"));
    workspace::empty_dir(&work)?;
    let dirs = [work.canonicalize()?.join("data"), mount.root().join("data")];
    let data = format!("{},{}", dirs[0].display(), dirs[1].display());
    let broker = Broker::start(broker, data.as_ref(), &work.join("broker.log"), &REQUEST_MEMORY)?;
    let address = &broker.bootstrap();
    Client::new(address)?.create_topic(TOPIC, PARTITIONS)?;
    let [good, bad] = dirs.each_ref().map(|it| partitions_in(it));
    ensure!(!good.is_empty() && !bad.is_empty(), "the topic is not on both disks");

    let (sender, acks) = channel();
    mount.shell("fsfreeze --freeze base")?;
    let longest = thread::scope(|scope| {
        let start = |(producer, &partition): (u64, _)| {
            let sender = &sender;
            scope.spawn(move || produce(address, partition, producer, sender))
        };
        let producers: Vec<_> = (0..PRODUCERS).zip(bad.iter().cycle()).map(start).collect();
        // The thaw follows the probes, so a probe that waits for the disk times out.
        let longest = probe(address, &good, &sender);
        let was_stalled = producers.iter().all(|it| !it.is_finished());
        mount.shell("fsfreeze --unfreeze base")?;
        producers
            .into_iter()
            .try_for_each(|it| it.join().ok().context("a producer panicked")?)?;
        ensure!(was_stalled, "a producer finished on the frozen disk");
        longest.context("a client of the healthy disk failed")
    })?;
    broker.stop_cleanly(&dirs[1])?;
    let acks: Vec<_> = acks.try_iter().collect();
    dirs.iter().try_for_each(|it| check_records(it, &acks))?;
    println!(
        "{name}: {} records are in order; the slowest round of probes took {longest:.0?}",
        acks.len()
    );
    mount.destroy()
}

fn partitions_in(dir: &Path) -> Vec<i32> {
    (0..PARTITIONS).filter(|it| dir.join(format!("{TOPIC}-{it}")).exists()).collect()
}

/// Sends two records. Repeats one that the broker refuses, as a client does.
fn produce(address: &str, partition: i32, producer: u64, acks: &Sender<Ack>) -> Result<()> {
    let (mut client, began, mut last) = (Client::new(address)?, Instant::now(), -1);
    for stamp in [2 * producer, 2 * producer + 1] {
        let offset = loop {
            match client.produce(
                &Place::new(TOPIC, partition),
                Acks::All,
                &batch(stamp, PADDING)?,
            )? {
                Ok(offset) => break offset,
                Err(_) => thread::sleep(Duration::from_millis(100)),
            }
            ensure!(began.elapsed() < 20 * STALL, "the broker keeps refusing record {stamp}");
        };
        ensure!(std::mem::replace(&mut last, offset) < offset, "record {stamp} is out of order");
        acks.send((partition, offset, stamp))?;
    }
    Ok(())
}

/// Connects, produces, looks up a time, fetches and asks for metadata. Returns the slowest round.
fn probe(address: &str, partitions: &[i32], acks: &Sender<Ack>) -> Result<Duration> {
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    let rounds = (2 * PRODUCERS..).zip(partitions.iter().cycle());
    for (stamp, &partition) in rounds.take_while(|_| began.elapsed() < STALL) {
        let (start, mut client) = (Instant::now(), Client::new(address)?);
        let place = Place::new(TOPIC, partition);
        let offset = client.produce(&place, Acks::All, &batch(stamp, PADDING)?)??;
        acks.send((partition, offset, stamp))?;
        ensure!(client.list_offset(&place, 1)?? == 0, "a time lookup did not find offset 0");
        ensure!(!client.fetch(&place, offset, 1 << 20)??.is_empty(), "a fetch returned no record");
        client.metadata(TOPIC)?;
        longest = longest.max(start.elapsed());
        thread::sleep(Duration::from_millis(20));
    }
    Ok(longest)
}

/// Checks that each log has exactly the acknowledged records, at their offsets.
fn check_records(dir: &Path, acks: &[Ack]) -> Result<()> {
    for partition in partitions_in(dir) {
        let log = Log::options().open(dir.join(format!("{TOPIC}-{partition}")))?;
        let found: Vec<_> =
            read_all(&log, true)?.iter().map(|it| (partition, it.offset, it.stamp)).collect();
        let mut expected: Vec<_> = acks.iter().copied().filter(|it| it.0 == partition).collect();
        expected.sort_unstable();
        ensure!(found == expected, "the log has {found:?}, but {expected:?} were acknowledged");
    }
    Ok(())
}
