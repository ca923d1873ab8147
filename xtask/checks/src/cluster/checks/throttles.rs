//! Throttled reassignments, with the configs that `kafka-reassign-partitions.sh --throttle` sets.
//!
//! A broker has one quota as a leader and one as a follower. Moves around the ring of brokers
//! therefore share no quota, and run concurrently.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::wait;

use self::Side::{Both, Follower, Leader};
use super::{Check, Probe};

/// Broker 1 is the Java broker. In every move, an Alluvium broker applies a throttle.
pub(super) const SHORT: &[Check] = &[("a reassignment stays below its throttle", |it| {
    reassign(it, "throttled", CEILING, &[(1, Follower), (2, Both), (3, Leader)])
})];

pub(super) const LONG: &[Check] = &[
    ("leaders and followers throttle", |it| {
        reassign(it, "both", MEASURED, &[(1, Both), (2, Both), (3, Both)])
    }),
    ("only leaders throttle", |it| reassign(it, "leader", MEASURED, &[(2, Leader), (3, Leader)])),
    ("only followers throttle", |it| {
        reassign(it, "follower", MEASURED, &[(1, Follower), (2, Follower)])
    }),
    ("a fetch holds one batch and part of the next", |it| {
        reassign(it, "large", Run { batch_bytes: 750_000, ..MEASURED }, &[(2, Both), (3, Both)])
    }),
];

/// The size of a run, and its checks.
#[derive(Clone, Copy)]
struct Run {
    /// The time that each move takes at the limit.
    seconds: u32,
    batch_bytes: u32,
    /// Whether a slow move or a slow write fails the run. That requires an idle machine.
    is_timed: bool,
}

const CEILING: Run = Run { seconds: 10, batch_bytes: 250_000, is_timed: false };
const MEASURED: Run = Run { seconds: 30, is_timed: true, ..CEILING };

/// The limit in bytes per second. A fetch returns half a second's worth.
const RATE: u32 = 2_000_000;
/// The allowed deviation from [`RATE`].
const TOLERANCE: f64 = 0.2;
/// The allowance for a loaded machine. A write that waits for the quota takes about 250 ms.
const LATENCY_MARGIN: Duration = Duration::from_millis(50);

/// The brokers of a move that throttle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Leader,
    Follower,
    Both,
}

/// A partition that gains a replica on the broker after its leader.
struct Move {
    leader: i32,
    side: Side,
    /// The moving topic, and a throttled one that the same two brokers keep in sync.
    topics: [String; 2],
    /// The last time at which the new replica was empty.
    start: Instant,
    /// The bytes per second, once the new replica has the records that preceded the move.
    rate: Option<f64>,
    /// The durations of the `acks=all` writes to each topic.
    latencies: [Vec<Duration>; 2],
}

/// Runs one move per entry of `leaders`.
fn reassign(cluster: &mut Cluster, name: &str, size: Run, leaders: &[(i32, Side)]) -> Result<()> {
    let (bytes, mut moves, mut baselines) = (size.seconds * RATE, Vec::new(), Vec::new());
    for (leader, side) in leaders {
        let mut it = Move::create(cluster, name, *leader, *side, size)?;
        (0..9).try_for_each(|_| it.write(cluster))?;
        baselines.push(it.take_medians());
        it.throttle(cluster)?;
        moves.push(it);
    }
    set_rates(cluster, &RATE.to_string())?;
    let result = run(cluster, &mut moves, bytes);
    set_rates(cluster, "").and(result)?;
    let mut verdict = Ok(());
    for (it, baseline) in moves.iter_mut().zip(baselines) {
        verdict = verdict.and(it.check(baseline, size.is_timed));
        for topic in &it.topics {
            cluster.compare_replicas(topic)?;
            cluster.driver.run(&format!("delete {topic}"))?;
        }
    }
    verdict
}

fn set_rates(cluster: &mut Cluster, rate: &str) -> Result<()> {
    let rates = ["leader", "follower"].map(|it| format!("{it}.replication.throttled.rate={rate}"));
    (1..=3).try_for_each(|id| {
        cluster.driver.run(&format!("configure @{id} {}", rates.join(" "))).map(drop)
    })
}

/// Starts the moves, and writes to their topics until each has copied `bytes`.
fn run(cluster: &mut Cluster, moves: &mut [Move], bytes: u32) -> Result<()> {
    for it in moves.iter_mut() {
        let replicas = [it.leader, it.in_sync_follower(), it.new_follower()];
        it.start = Instant::now();
        cluster.driver.run(&format!(
            "reassign {} [{}]",
            it.topics[0],
            serde_json::json!(replicas)
        ))?;
    }
    let mut failure = Ok(());
    wait::every(20, "the throttled moves", || {
        let mut running = moves.iter_mut().filter(|it| it.rate.is_none());
        failure = running.try_for_each(|it| it.write(cluster).and(it.observe(cluster, bytes)));
        ensure!(failure.is_err() || moves.iter().all(|it| it.rate.is_some()), "a move is running");
        Ok(())
    })?;
    failure
}

impl Move {
    fn create(
        cluster: &mut Cluster,
        name: &str,
        leader: i32,
        side: Side,
        Run { seconds, batch_bytes, .. }: Run,
    ) -> Result<Self> {
        let topics = ["moving", "steady"].map(|it| format!("{name}-{it}-{leader}"));
        let (start, latencies) = (Instant::now(), Default::default());
        let it = Self { leader, side, topics, start, rate: None, latencies };
        for (topic, follower) in it.topics.iter().zip([it.in_sync_follower(), it.new_follower()]) {
            cluster.create(topic, &[&[leader, follower]], "min.insync.replicas=2")?;
            Probe::new(leader, topic).until(cluster, "NONE")?;
        }
        let batch = Probe { bytes: batch_bytes.try_into()?, ..Probe::new(leader, &it.topics[0]) };
        (0..seconds * RATE / batch_bytes).try_for_each(|_| batch.expect(cluster, "NONE"))?;
        Ok(it)
    }

    /// Lists the existing replicas as throttled leaders, and the new one as a throttled follower.
    fn throttle(&self, cluster: &mut Cluster) -> Result<()> {
        let leaders = format!("0:{},0:{}", self.leader, self.in_sync_follower());
        let lists = [
            ("leader", Follower, leaders),
            ("follower", Leader, format!("0:{}", self.new_follower())),
        ];
        for (role, _, list) in lists.iter().filter(|it| it.1 != self.side) {
            for (topic, list) in self.topics.iter().zip([list, "*"]) {
                let config = format!("{role}.replication.throttled.replicas={list}");
                cluster.driver.run(&format!("configure {topic} {config}"))?;
            }
        }
        Ok(())
    }

    /// Times a small write to each topic. Its bytes count for the quota, but are negligible.
    fn write(&mut self, cluster: &mut Cluster) -> Result<()> {
        for (topic, latencies) in self.topics.iter().zip(&mut self.latencies) {
            let start = Instant::now();
            Probe { bytes: 10, ..Probe::new(self.leader, topic) }.expect(cluster, "NONE")?;
            latencies.push(start.elapsed());
        }
        Ok(())
    }

    fn observe(&mut self, cluster: &Cluster, bytes: u32) -> Result<()> {
        let (now, mut copied) = (Instant::now(), 0);
        if let Some(dir) = cluster.nodes[&self.new_follower()].partition_dir(&self.topics[0], 0) {
            for segment in workspace::segments(&dir)? {
                copied += fs::metadata(segment)?.len();
            }
        }
        if copied == 0 {
            self.start = now;
        } else if copied >= bytes.into() {
            self.rate = Some(f64::from(bytes) / self.start.elapsed().as_secs_f64());
        }
        Ok(())
    }

    fn check(&mut self, baselines: [Duration; 2], is_timed: bool) -> Result<()> {
        let share = self.rate.context("the move has not ended")? / f64::from(RATE);
        let medians = self.take_medians();
        let figures = format!(
            "broker {} to {}, throttled by {:?}: {:.0}% of the limit; median in-sync writes \
             {medians:.1?}, unthrottled {baselines:.1?}",
            self.leader,
            self.new_follower(),
            self.side,
            share * 100.0
        );
        println!("            {figures}");
        ensure!(share <= 1.0 + TOLERANCE, "the move is too fast: {figures}");
        ensure!(!is_timed || share >= 1.0 - TOLERANCE, "the move is too slow: {figures}");
        let is_prompt =
            medians.iter().zip(baselines).all(|(it, base)| *it <= base + LATENCY_MARGIN);
        ensure!(!is_timed || is_prompt, "in-sync traffic is slowed: {figures}");
        Ok(())
    }

    fn take_medians(&mut self) -> [Duration; 2] {
        std::mem::take(&mut self.latencies).map(|mut latencies| {
            latencies.sort();
            latencies[latencies.len() / 2]
        })
    }

    const fn new_follower(&self) -> i32 {
        self.leader % 3 + 1
    }

    const fn in_sync_follower(&self) -> i32 {
        (self.leader + 1) % 3 + 1
    }
}
