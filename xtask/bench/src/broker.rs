//! The broker compared with a Kafka broker, using a client that needs almost no CPU.

pub(crate) mod client;

use anyhow::Result;
use xtask::workspace;
use xtask_rig::procfs::{cpu_seconds, resident_kib};

use self::client::{Client, bare_server};
use super::contest::{Contest, Turn};
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};
use super::units::seconds;
use crate::clients::{Harness, Running, Side};

const BENCHES: &[(&str, RunWith<Brokers>)] = &[
    ("broker-produce", produce),
    ("broker-produce-cpu", cpu),
    ("broker-memory", |brokers, name| {
        let [ours, kafka] = brokers.running.each_ref().map(|(it, _)| resident_kib(it.broker.pid()));
        Ok(Outcome::costs(name, "MiB", ours? / 1024.0, kafka? / 1024.0))
    }),
    ("broker-startup", |brokers, name| {
        Ok(Outcome::costs(name, "ms", brokers.running[0].1, brokers.running[1].1))
    }),
];

/// Runs the selected comparisons.
pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Brokers::start(bench), BENCHES)
}

/// The clients and the brokers with their startup times, both indexed by [`Turn`].
struct Brokers {
    clients: [Client; 3],
    running: [(Running, f64); 2],
    bench: Bench,
    /// Produce requests per turn.
    requests: u32,
}

impl Brokers {
    fn start(bench: &Bench) -> Result<Self> {
        let harness = Harness::ready(bench.profile())?;
        let running = [harness.start(Side::Ours)?, harness.start(Side::Kafka)?];
        let [ours, kafka] =
            running.each_ref().map(|(it, _)| Client::connect(&it.broker.bootstrap()));
        let bare = Client::connect(&bare_server(tempfile::tempfile_in(workspace::scratch())?)?)?;
        let (clients, requests) = ([ours?, kafka?, bare], bench.size(2_000));
        let mut brokers = Self { clients, running, bench: bench.clone(), requests };
        // Kafka's JIT compiler needs tens of thousands of requests.
        brokers.saturate(Turn::Baseline, 30 * requests)?;
        brokers.saturate(Turn::Ours, 4 * requests)?;
        Ok(brokers)
    }

    /// Produces without pauses and returns the seconds.
    fn saturate(&mut self, turn: Turn, requests: u32) -> Result<f64> {
        seconds(|| (0..requests).try_for_each(|_| self.clients[turn as usize].produce()))
    }

    fn mib_per_turn(&self) -> f64 {
        self.clients[0].batch_mib * f64::from(self.requests)
    }
}

fn produce(brokers: &mut Brokers, name: &'static str) -> Result<Outcome> {
    brokers.bench.settle();
    let contest = Contest::rate(&brokers.bench, name, brokers.mib_per_turn(), "MiB/s");
    contest.rounds(0, 5).with_limit().run(|turn| brokers.saturate(turn, brokers.requests))
}

fn cpu(brokers: &mut Brokers, name: &'static str) -> Result<Outcome> {
    let mut measure = |turn: Turn| {
        let pid = brokers.running[turn as usize].0.broker.pid();
        let before = cpu_seconds(pid)?;
        brokers.saturate(turn, 5 * brokers.requests)?;
        anyhow::Ok((cpu_seconds(pid)? - before) * 1024.0 / (5.0 * brokers.mib_per_turn()))
    };
    Ok(Outcome::costs(name, "s/GiB", measure(Turn::Ours)?, measure(Turn::Baseline)?))
}
