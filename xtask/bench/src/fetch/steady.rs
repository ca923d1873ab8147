//! Produce latency at a fixed rate, while segments roll, retention deletes and consumers tail.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use alluvium_log_manager::tasks::{Clock, SystemClock};
use anyhow::{Context, Result};
use xtask_rig::volume::Volume;

use super::client::Client;
use super::protocol::batch_at;
use super::workload::{MIB, Server};
use crate::batches::BATCH_BYTES;
use crate::broker::client::current_batches;
use crate::clients::{Harness, Running, Side};
use crate::contest::Contest;
use crate::pair::{Bench, Outcome, Quartiles};
use crate::results::Results;
use crate::units::{float, mib, quantile_us};

const TOPIC: &str = "steady";
const PRODUCERS: usize = 4;
/// One turn. Its slowest 0.1% are more than ten requests.
const SPAN_MS: usize = 30_000;
/// Retention keeps up with the rolls, as it does at its defaults in a run of hours.
const SETTINGS: [&str; 3] = [
    "log.initial.task.delay.ms=1000",
    "log.retention.check.interval.ms=2000",
    "log.segment.delete.delay.ms=1000",
];

/// The load on one topic.
#[derive(Clone, Copy, Debug)]
struct Load {
    partitions: usize,
    /// The partitions of one request, which has a batch for each.
    width: usize,
    consumers: usize,
    batch_bytes: usize,
    segment_bytes: usize,
    bytes_per_second: usize,
}

/// One of the partitions rolls every half second.
const WIDE: Load = Load {
    partitions: 100,
    width: 4,
    consumers: 5,
    batch_bytes: BATCH_BYTES,
    segment_bytes: 20 * MIB,
    bytes_per_second: 40_000_000,
};

/// Each turn rolls at least once.
const BUSY: Load = Load {
    partitions: 1,
    width: 1,
    consumers: 1,
    batch_bytes: 8 * BATCH_BYTES,
    segment_bytes: 1024 * MIB,
    bytes_per_second: 60_000_000,
};

/// Runs the selected comparisons.
pub(crate) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    for (name, load) in [("produce-steady-wide", WIDE), ("produce-steady-busy", BUSY)] {
        results.measure(name, || compare(bench, name, load))?;
    }
    Ok(())
}

fn compare(bench: &Bench, name: &'static str, load: Load) -> Result<Outcome> {
    let harness = Harness::ready(bench.profile())?;
    let batch = current_batches(1, load.batch_bytes)?.bytes;
    let start = |side| Target::start(bench, &harness, side, load, &batch);
    let mut targets = [start(Side::Ours)?, start(Side::Kafka)?];
    let requests = bench.size(SPAN_MS) * (load.bytes_per_second / 1000) / load.width / batch.len();
    // The discarded rounds warm up Kafka's JIT compiler.
    let contest = Contest::cost(bench, name, "ms p99.9").target(5.0).rounds(2, 3);
    let outcome = contest.run(|turn| targets[turn as usize].measure(requests))?;
    // The last three turns of each side follow the warm-up.
    let median = |all: &[f64]| Quartiles::of(all.iter().rev().take(3).copied().collect()).median;
    let [ours, kafka] = &targets;
    Ok(outcome
        .at_most(("p99", "ms p99"), median(&ours.p99_ms), median(&kafka.p99_ms))
        .count(("kafka_p99", "for Kafka"), median(&kafka.p99_ms))
        .count(("cpu", "s of CPU per GiB"), median(&ours.cpu))
        .count(("kafka_cpu", "for Kafka"), median(&kafka.cpu)))
}

/// A broker on its own volume, and the results of its turns.
struct Target<'a> {
    server: Server,
    load: Load,
    batch: &'a [u8],
    /// The offset up to which the consumers have read each partition.
    offsets: Vec<i64>,
    p99_ms: Vec<f64>,
    /// Seconds per GiB produced.
    cpu: Vec<f64>,
    // Dropped in this order.
    _running: Running,
    volume: Volume,
}

impl<'a> Target<'a> {
    fn start(
        bench: &Bench,
        harness: &Harness,
        side: Side<'_>,
        load: Load,
        batch: &'a [u8],
    ) -> Result<Self> {
        let volume = Volume::mount_xfs()?;
        let running = harness.start_configured(&volume.root(), side, &SETTINGS)?;
        let address = running.broker.bootstrap();
        let [segment, retention] = [1, 4].map(|part| (load.segment_bytes / part).to_string());
        let configs = [["segment.bytes", &segment], ["retention.bytes", &retention]];
        let mut client = Client::create(&address, TOPIC, load.partitions, &configs)?;
        let (_, records, _) = batch_at(batch).context("the batch is incomplete")?;
        let mut offsets = vec![0; load.partitions];
        // Segments of different lengths spread the rolls evenly.
        for (partition, offset) in offsets.iter_mut().enumerate() {
            for _ in 0..bench.size(load.segment_bytes * partition / load.partitions) / batch.len() {
                *offset = client.produce_from(partition, 1, batch)? + records;
            }
        }
        let server = Server::new(address, &running.log_dir(), Some(running.broker.pid()));
        let (p99_ms, cpu) = (Vec::new(), Vec::new());
        volume.sync()?;
        Ok(Self { server, load, batch, offsets, p99_ms, cpu, _running: running, volume })
    }

    /// Takes one turn, and returns its 99.9th percentile in milliseconds.
    fn measure(&mut self, requests: usize) -> Result<f64> {
        let (Self { server, load, batch, .. }, is_over) = (&*self, AtomicBool::new(false));
        let (address, is_over) = (&*server.address, &is_over);
        let mut offsets = self.offsets.clone();
        let (cpu_before, began) = (server.cpu_seconds()?, Instant::now());
        let mut latencies = thread::scope(|scope| {
            let share = load.partitions / load.consumers;
            let consume = |(index, offsets)| {
                scope.spawn(move || tail(address, index * share, offsets, is_over))
            };
            let consumers: Vec<_> = offsets.chunks_mut(share).enumerate().map(consume).collect();
            let produce =
                |first| scope.spawn(move || load.produce(address, batch, first..requests, began));
            let producers: Vec<_> = (0..PRODUCERS).map(produce).collect();
            let latencies: Result<Vec<_>> = producers.into_iter().map(join).collect();
            is_over.store(true, Ordering::Relaxed);
            consumers.into_iter().try_for_each(join).and(latencies)
        })?
        .concat();
        let gib = mib(requests * load.width * batch.len()) / 1024.0;
        self.cpu.push((server.cpu_seconds()? - cpu_before) / gib);
        self.p99_ms.push(quantile_us(&mut latencies, 990) / 1e3);
        self.offsets = offsets;
        // Both volumes are on one disk, so this turn's writes must not delay the next.
        self.volume.sync()?;
        Ok(quantile_us(&mut latencies, 999) / 1e3)
    }
}

impl Load {
    /// Sends one producer's share of the requests on schedule, and returns their seconds.
    fn produce(
        &self,
        address: &str,
        batch: &[u8],
        requests: Range<usize>,
        began: Instant,
    ) -> Result<Vec<f64>> {
        let (mut client, mut batch) = (Client::connect(address, TOPIC)?, batch.to_vec());
        let interval = float(self.width * batch.len()) / float(self.bytes_per_second);
        let send = |number: usize| {
            // A request that an earlier response has delayed counts from its scheduled time.
            let mut due = began + Duration::from_secs_f64(interval * float(number + PRODUCERS));
            set_time(&mut batch);
            if let Some(wait) = due.checked_duration_since(Instant::now()) {
                thread::sleep(wait);
                due = Instant::now();
            }
            client.produce_from(number * self.width % self.partitions, self.width, &batch)?;
            Ok(due.elapsed().as_secs_f64())
        };
        requests.step_by(PRODUCERS).map(send).collect()
    }
}

/// Fetches the partitions from `first`, until the producers have finished and nothing is left.
fn tail(address: &str, first: usize, offsets: &mut [i64], is_over: &AtomicBool) -> Result<()> {
    let mut client = Client::connect(address, TOPIC)?;
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        if client.fetch(first, offsets, MIB, 500)? == 0 && is_last {
            return Ok(());
        }
    }
}

/// Gives all records the current time, so that the time index grows. Their deltas must be zero.
fn set_time(batch: &mut [u8]) {
    batch[27..43].copy_from_slice(&SystemClock.now().get().to_be_bytes().repeat(2));
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().ok().context("a client panicked")?
}
