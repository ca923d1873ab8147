//! Freezes one of a broker's two disks under 200 producers. Clients of the other must be served.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use alluvium_log_manager::{Clock, Log, SystemClock};
use alluvium_record_format::Codec;
use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::wire::{connect, read_frame, request};

use super::mount::Mount;
use crate::test_data::{read_all, stamped_batch};

const PRODUCERS: u64 = 200;
const PARTITIONS: i32 = 24;
/// One request of each producer is three times the request memory.
const PADDING: usize = 64 << 10;
const SETTINGS: [&str; 2] =
    ["queued.max.request.bytes=4194304", "socket.request.max.bytes=1048576"];
/// Longer than the interval of the high watermark checkpoint.
const STALL: Duration = Duration::from_secs(7);

/// A list with the topic `t`, and the length of a list with one partition.
const TOPIC: &[u8] = &[0, 0, 0, 1, 0, 1, b't'];
const ONE: &[u8] = &[0, 0, 0, 1];
const TIMEOUT: &[u8] = &60_000_i32.to_be_bytes();

/// The partition, offset and stamp of an acknowledged record.
type Ack = (i32, i64, u64);

pub(super) fn run(name: &str) -> Result<()> {
    let (mount, work) = (Mount::create(name, |_| Ok(()))?, workspace::scratch().join("stall"));
    workspace::empty_dir(&work)?;
    let dirs = [work.canonicalize()?.join("data"), mount.root().join("data")];
    let data = format!("{},{}", dirs[0].display(), dirs[1].display());
    let broker =
        Broker::start(&Broker::build()?, data.as_ref(), &work.join("broker.log"), &SETTINGS)?;
    let address = &broker.bootstrap();
    Client::new(address)?.create_topic()?;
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
    (0..PARTITIONS).filter(|it| dir.join(format!("t-{it}")).exists()).collect()
}

/// Sends two records. Repeats one that the broker refuses, as a client does.
fn produce(address: &str, partition: i32, producer: u64, acks: &Sender<Ack>) -> Result<()> {
    let (mut client, began, mut last) = (Client::new(address)?, Instant::now(), -1);
    for stamp in [2 * producer, 2 * producer + 1] {
        let offset = loop {
            match client.produce(partition, stamp)? {
                Some(offset) => break offset,
                None => thread::sleep(Duration::from_millis(100)),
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
        let offset = client.produce(partition, stamp)?.context("a produce was refused")?;
        acks.send((partition, offset, stamp))?;
        let place = &[TOPIC, ONE, &partition.to_be_bytes()].concat();
        let found = client.call(2, 1, &[&[0xff; 4], place, &1_i64.to_be_bytes()])?;
        ensure!(found.ends_with(&[0; 8]), "a time lookup did not find offset 0");
        let (limit, offset) = (&(1_i32 << 20).to_be_bytes(), &offset.to_be_bytes());
        let fetched =
            client.call(1, 4, &[&[0xff; 4], &[0; 8], limit, &[0], place, offset, limit])?;
        ensure!(fetched.len() > PADDING, "a fetch returned no record");
        client.call(3, 1, &[TOPIC])?;
        longest = longest.max(start.elapsed());
        thread::sleep(Duration::from_millis(20));
    }
    Ok(longest)
}

/// Checks that each log has exactly the acknowledged records, at their offsets.
fn check_records(dir: &Path, acks: &[Ack]) -> Result<()> {
    for partition in partitions_in(dir) {
        let log = Log::options().open(dir.join(format!("t-{partition}")))?;
        let found: Vec<_> =
            read_all(&log, true)?.iter().map(|it| (partition, it.offset, it.stamp)).collect();
        let mut expected: Vec<_> = acks.iter().copied().filter(|it| it.0 == partition).collect();
        expected.sort_unstable();
        ensure!(found == expected, "the log has {found:?}, but {expected:?} were acknowledged");
    }
    Ok(())
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn new(address: &str) -> Result<Self> {
        connect(address).map(Self)
    }

    fn create_topic(&mut self) -> Result<()> {
        self.call(19, 2, &[TOPIC, &PARTITIONS.to_be_bytes(), &[0, 1], &[0; 8], TIMEOUT, &[0]])
            .map(drop)
    }

    /// Returns the record's offset, or `None` for an error code.
    fn produce(&mut self, partition: i32, stamp: u64) -> Result<Option<i64>> {
        let batch = stamped_batch(stamp, 1, PADDING, Codec::None, SystemClock.now().get())?;
        let (index, size) = (partition.to_be_bytes(), u32::try_from(batch.len())?.to_be_bytes());
        let response =
            self.call(0, 3, &[&[0xff; 4], TIMEOUT, TOPIC, ONE, &index, &size, &batch])?;
        // The correlation ID and the partition precede the error code.
        let result = response.get(12 + TOPIC.len()..).and_then(<[u8]>::first_chunk::<10>);
        let [high, low, offset @ ..] = *result.context("the response is too short")?;
        Ok(([high, low] == [0, 0]).then_some(i64::from_be_bytes(offset)))
    }

    fn call(&mut self, key: u16, version: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
        self.0.get_mut().write_all(&request(key, version, fields)?)?;
        let mut frame = Vec::new();
        read_frame(&mut self.0, &mut frame).map(|()| frame)
    }
}
