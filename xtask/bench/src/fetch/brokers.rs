//! The broker's fetches, compared with a Kafka broker and with bare system calls.

use anyhow::Result;

use super::bare::Bare;
use super::client::Client;
use super::workload::{MIB, ONE, SMALL, Server, TWELVE, Topic, WIDE, Workload};
use crate::batches::BATCH_BYTES;
use crate::clients::{Harness, Running, Side};
use crate::contest::Contest;
use crate::pair::{Bench, Outcome};
use crate::results::{Results, RunWith};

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
];

/// Runs the selected comparisons.
pub(crate) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Brokers::start(bench), BENCHES)
}

struct Brokers {
    /// Ours, then Kafka's.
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

    fn with_cpu(&mut self, outcome: Outcome, workload: &Workload) -> Outcome {
        let [ours, kafka] = self.servers.each_mut().map(|it| workload.take_cpu(it));
        workload.with_cpu(outcome, ours, Some(kafka)).count(("kafka_cpu", "for Kafka"), kafka)
    }
}
