//! The broker's fetches, compared with a Kafka broker and with bare system calls.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::bare::Bare;
use super::client::Client;
use super::workload::{MIB, ONE, SMALL, Server, TWELVE, Topic, WIDE, Workload};
use crate::batches::{BATCH_BYTES, ONE_RECORD};
use crate::broker::client::current_batches;
use crate::clients::{Harness, Running, Side};
use crate::contest::{Contest, Turn};
use crate::pair::{Bench, Outcome};
use crate::results::{Results, RunWith};
use crate::units::{quantile_us, seconds};

const IDLE: Workload = Workload { is_idle: true, ..Workload::cached(SMALL, 1, 1024) };

/// The cached rows come first, and warm up Kafka's JIT compiler.
const BENCHES: &[(&str, RunWith<Brokers>)] = &[
    ("fetch-cached-1", |it, name| it.compare(name, Workload::cached(ONE, 1, MIB), 1.0)),
    ("fetch-cached-consumers", |it, name| it.compare(name, Workload::cached(TWELVE, 12, MIB), 1.0)),
    ("fetch-wide-16KiB", |it, name| it.compare(name, Workload::cached(WIDE, 1, BATCH_BYTES), 2.0)),
    ("fetch-wide-1KiB", |it, name| it.compare(name, Workload::cached(SMALL, 1, 1024), 5.0)),
    ("fetch-wide-idle", |it, name| it.compare(name, IDLE, 1.0)),
    ("fetch-cold-1", |it, name| it.compare(name, Workload::cold(ONE, 1, MIB), 1.2)),
    ("fetch-cold-12", |it, name| it.compare(name, Workload::cold(TWELVE, 1, MIB), 1.5)),
    ("fetch-cold-200", |it, name| it.compare(name, Workload::cold(WIDE, 1, MIB), 1.5)),
    ("fetch-cold-consumers", |it, name| it.compare(name, Workload::cold(TWELVE, 12, MIB), 1.1)),
    ("fetch-cold-small-1", |it, name| it.compare(name, Workload::cold(ONE, 1, MIB / 8), 1.3)),
    ("fetch-cold-small-200", |it, name| it.compare(name, Workload::cold(WIDE, 1, MIB / 8), 1.0)),
    ("fetch-tail-p99", Brokers::tail),
];

/// Runs the selected comparisons.
pub(crate) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Brokers::start(bench), BENCHES)
}

struct Brokers {
    /// Indexed by [`Turn`].
    servers: [Server; 2],
    _running: [Running; 2],
    topics: Vec<&'static str>,
    bench: Bench,
}

impl Brokers {
    fn start(bench: &Bench) -> Result<Self> {
        let harness = Harness::ready(bench.profile())?;
        let running = [harness.start(Side::Ours)?.0, harness.start(Side::Kafka)?.0];
        let server =
            |it: &Running| Server::new(it.broker.bootstrap(), &it.log_dir(), Some(it.broker.pid()));
        let servers = running.each_ref().map(server);
        Ok(Self { servers, _running: running, topics: Vec::new(), bench: bench.clone() })
    }

    /// Creates and fills a topic on both brokers, unless an earlier row has.
    fn fill(&mut self, topic: &Topic) -> Result<()> {
        if self.topics.contains(&topic.name) {
            return Ok(());
        }
        for server in &self.servers {
            let mut client = Client::create(&server.address, topic.name, topic.partitions, &[])?;
            topic.fill(&self.bench, |batch| client.produce(topic.partitions, batch).map(drop))?;
        }
        self.topics.push(topic.name);
        self.bench.settle();
        Ok(())
    }

    /// Where the disk or the client is the limit, 0.9 of the bare calls also meets the target.
    fn compare(&mut self, name: &'static str, workload: Workload, target: f64) -> Result<Outcome> {
        self.fill(&workload.topic)?;
        let mut bare = Bare::open(&workload.topic, &self.servers[0].log_dir)?;
        let contest = Contest::rate(&self.bench, name, 1.0, workload.unit()).target(target);
        let warmups = if workload.is_cold { 1 } else { 6 };
        let outcome = contest.rounds(warmups, 7).with_limit().run(|turn| {
            match self.servers.get_mut(turn as usize) {
                Some(server) => workload.prepare(server).and_then(|()| workload.run(server)),
                None => workload.prepare(&bare.server).and_then(|()| bare.run(&workload)),
            }
        })?;
        let outcome = self.with_cpu(outcome.or_part_of_limit(0.9), &workload);
        Ok(outcome.count(("bare_cpu", "for bare calls"), workload.take_cpu(&mut bare.server)))
    }

    /// Produces and fetches one record every millisecond, while twelve consumers read cold logs.
    fn tail(&mut self, name: &'static str) -> Result<Outcome> {
        let (load, topic) =
            (Workload::cold(TWELVE, 12, MIB), Topic { name: "tail", batches: 0, ..ONE });
        self.fill(&load.topic)?;
        self.fill(&topic)?;
        let record = current_batches(1, ONE_RECORD)?;
        let contest = Contest::cost(&self.bench, name, "ms p99").target(3.0).rounds(2, 7);
        let outcome = contest.run(|turn: Turn| {
            let server = &mut self.servers[turn as usize];
            let (mut client, mut times) = (Client::connect(&server.address, topic.name)?, vec![]);
            let mut round_trip = || {
                let offset = client.produce(1, &record.bytes)?;
                ensure!(client.fetch(0, &mut [offset], MIB, 500)? > 0, "the record is missing");
                Ok(())
            };
            load.prepare(server)?;
            thread::scope(|scope| {
                let consumers = scope.spawn(|| load.run(server));
                while times.is_empty() || !consumers.is_finished() {
                    times.push(seconds(&mut round_trip)?);
                    thread::sleep(Duration::from_millis(1));
                }
                consumers.join().expect("a consumer does not panic")
            })?;
            Ok(quantile_us(&mut times, 990) / 1e3)
        })?;
        Ok(self.with_cpu(outcome, &load))
    }

    fn with_cpu(&mut self, outcome: Outcome, workload: &Workload) -> Outcome {
        let [ours, kafka] = self.servers.each_mut().map(|it| workload.take_cpu(it));
        workload.with_cpu(outcome, ours, Some(kafka)).count(("kafka_cpu", "for Kafka"), kafka)
    }
}
