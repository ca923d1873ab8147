//! One benchmarked cluster: a controller and three brokers of one implementation.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::{Duration, Instant};
use std::{process, thread};

use anyhow::{Result, ensure};
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, Programs};
use xtask_rig::procfs::{cpu_seconds, jit_seconds, resident_kib};
use xtask_rig::wait::{eventually, every};
use xtask_rig::wire::connect;

use super::producer::{Producer, Stream};
use super::security;
use crate::batches::{BATCH_BYTES, Batches, ONE_RECORD};
use crate::broker::client::current_batches;

const BROKERS: [i32; 3] = [1, 2, 3];

/// The replica lists that partitions take in turn.
const PLACEMENTS: [&[i32]; 6] =
    [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2], &[2, 1, 3], &[3, 2, 1]];

/// The topic under load, and its partition count. Each partition has its own connection.
const LOADED: (&str, i32) = ("loaded", 12);

/// The brokers' implementation and security.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) kind: Kind,
    /// The number of client ACLs in a secured cluster, or `None` for a plaintext one.
    pub(super) acls: Option<usize>,
}

/// A cluster with Kafka's default config. Its data is deleted on drop.
pub(super) struct Side {
    cluster: Cluster,
    is_secured: bool,
    producers: Vec<Producer>,
    batch_mib: f64,
    /// The idle topics and their partition counts.
    topics: Vec<(String, i32)>,
}

/// CPU seconds.
#[derive(Clone, Copy)]
pub(super) struct Cpu {
    /// The three brokers, without JIT compilation.
    pub(super) brokers: f64,
    pub(super) jit: f64,
    pub(super) client: f64,
}

/// The time until all partitions accept writes again.
pub(super) struct Failover {
    pub(super) total: Duration,
    pub(super) after_fencing: Duration,
}

impl Side {
    pub(super) fn start(
        name: &str,
        programs: &Programs,
        Setup { kind, acls }: Setup,
    ) -> Result<Self> {
        let is_secured = acls.is_some();
        let properties = if is_secured { security::PROPERTIES } else { "" };
        let mut cluster = Cluster::new(programs, name, 1, &[kind; 3], properties)?;
        if let Some(count) = acls {
            cluster.start_secured()?;
            cluster.set_acls(&security::acls(LOADED.0, count))?;
        } else {
            cluster.start_all()?;
        }
        let batches = current_batches(64, BATCH_BYTES)?;
        let batch_mib = batches.mib() / batches.count();
        let mut side =
            Self { cluster, is_secured, producers: Vec::new(), batch_mib, topics: Vec::new() };
        side.create(LOADED.0, LOADED.1)?;
        for (index, replicas) in placements(LOADED.1) {
            side.producers.push(side.producer(replicas[0], LOADED.0, &[index], &batches)?);
        }
        Ok(side)
    }

    /// Sends `requests` on every connection without pauses, and returns the MiB produced.
    pub(super) fn saturate(&mut self, requests: u32) -> Result<f64> {
        thread::scope(|scope| {
            let threads: Vec<_> =
                self.producers.iter_mut().map(|it| scope.spawn(|| it.produce(requests))).collect();
            let mib = self.batch_mib * f64::from(requests);
            threads.into_iter().map(|it| it.join().expect("no panic").map(|()| mib)).sum()
        })
    }

    /// Ends the load, and brings the cluster to three brokers and `total` non-empty partitions.
    pub(super) fn grow(&mut self, total: i32) -> Result<()> {
        if !std::mem::take(&mut self.producers).is_empty() {
            self.cluster.driver.run(&format!("delete {}", LOADED.0))?;
        }
        self.cluster.start_all()?;
        let missing = total - self.topics.iter().map(|it| it.1).sum::<i32>();
        if missing > 0 {
            let topic = format!("idle-{total}");
            self.create(&topic, missing)?;
            self.topics.push((topic, missing));
        }
        self.topics.iter().try_for_each(|(topic, _)| self.cluster.elect_preferred(topic))
    }

    /// Kills broker 1 and waits until every partition has acknowledged a record.
    pub(super) fn fail_over(&mut self) -> Result<Failover> {
        let mut probes = Vec::new();
        for (topic, count) in &self.topics {
            probes.extend(self.probes(topic, *count, &BROKERS[1..])?);
        }
        let (mut log, mut output) =
            (File::open(&self.cluster.node(CONTROLLER).log)?, String::new());
        log.seek(SeekFrom::End(0))?;
        let start = Instant::now();
        self.cluster.node(1).kill()?;
        every(10, "the fencing", || {
            log.read_to_string(&mut output)?;
            ensure!(output.contains("Fencing broker 1 "), "the controller did not fence broker 1");
            Ok(())
        })?;
        let fenced = Instant::now();
        probes.iter_mut().try_for_each(|it| every(10, "a write", || it.produce(1)))?;
        Ok(Failover { total: start.elapsed(), after_fencing: fenced.elapsed() })
    }

    /// Returns the CPU time used so far.
    pub(super) fn cpu(&self) -> Result<Cpu> {
        let (jit, client) = (self.sum(jit_seconds)?, cpu_seconds(process::id())?);
        Ok(Cpu { brokers: self.sum(cpu_seconds)? - jit, jit, client })
    }

    /// Returns the resident memory of the three brokers.
    pub(super) fn resident_mib(&self) -> Result<f64> {
        Ok(self.sum(resident_kib)? / 1024.0)
    }

    fn sum(&self, figure: fn(u32) -> Result<f64>) -> Result<f64> {
        BROKERS.iter().map(|id| figure(self.cluster.nodes[id].pid()?)).sum()
    }

    /// Creates a topic and waits until each partition has replicated a record.
    fn create(&mut self, topic: &str, count: i32) -> Result<()> {
        let replicas: Vec<_> = placements(count).map(|it| it.1).collect();
        self.cluster.create(topic, &replicas, "min.insync.replicas=2")?;
        for mut probe in self.probes(topic, count, &BROKERS)? {
            eventually("the first write", || probe.produce(1))?;
        }
        Ok(())
    }

    /// Returns producers that write one record to each partition, on its first `live` replica.
    fn probes(&self, topic: &str, count: i32, live: &[i32]) -> Result<Vec<Producer>> {
        let record = current_batches(1, ONE_RECORD)?;
        let probe = |broker: &i32| {
            let leads = |ids: &[i32]| ids.iter().find(|it| live.contains(it)) == Some(broker);
            let led: Vec<_> = placements(count).filter(|it| leads(it.1)).map(|it| it.0).collect();
            self.producer(*broker, topic, &led, &record)
        };
        live.iter().map(probe).collect()
    }

    fn producer(&self, id: i32, topic: &str, led: &[i32], batches: &Batches) -> Result<Producer> {
        let socket = connect(&self.cluster.nodes[&id].port.to_string())?.into_inner();
        let stream: Box<dyn Stream> = if self.is_secured {
            Box::new(security::log_in(&self.cluster, socket)?)
        } else {
            Box::new(socket)
        };
        Producer::new(stream, topic, led, batches)
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        for node in self.cluster.nodes.values_mut() {
            // The next run deletes whatever remains.
            let _deleted = node.kill().and_then(|()| workspace::empty_dir(&node.log_dirs[0]));
        }
    }
}

impl Cpu {
    /// Returns the time used since `before` per unit of `work`. Brokers count at least one tick.
    pub(super) fn since(self, before: Self, work: f64) -> Self {
        Self {
            brokers: (self.brokers - before.brokers).max(0.01) / work,
            jit: (self.jit - before.jit) / work,
            client: (self.client - before.client) / work,
        }
    }
}

fn placements(count: i32) -> impl Iterator<Item = (i32, &'static [i32])> {
    (0..count).zip(PLACEMENTS.into_iter().cycle())
}
