//! The topics and the consumers of the fetch benchmarks, and the measurement of one turn.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use alluvium_segment::page_cache;
use anyhow::{Result, ensure};
use rustix::time::ClockId;
use xtask_rig::procfs;

use super::client::Client;
use crate::batches::{BATCH_BYTES, Batches};
use crate::broker::client::current_batches;
use crate::crc_pass::LOG;
use crate::pair::{Bench, Outcome, Quartiles};
use crate::serve::{clock_seconds, processor_seconds};
use crate::units::{float, mib};

/// The clients' default for `max.partition.fetch.bytes`.
pub(super) const MIB: usize = 1 << 20;

/// A topic whose partitions have the same batches, in one segment each.
#[derive(Clone, Copy, Debug)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) partitions: usize,
    pub(super) batch_bytes: usize,
    pub(super) batches: usize,
}

pub(super) const ONE: Topic =
    Topic { name: "one", partitions: 1, batch_bytes: BATCH_BYTES, batches: 48_000 };
pub(super) const TWELVE: Topic = Topic { name: "twelve", partitions: 12, batches: 5_000, ..ONE };
pub(super) const WIDE: Topic = Topic { name: "wide", partitions: 200, batches: 300, ..ONE };
pub(super) const SMALL: Topic = Topic { name: "small", batch_bytes: 1024, ..WIDE };

impl Topic {
    /// Calls `append` with each batch of a partition.
    pub(super) fn fill(
        &self,
        bench: &Bench,
        append: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let corpus: Batches = current_batches(256, self.batch_bytes)?;
        // A larger batch would not fit a fetch of `batch_bytes`.
        let batches: Vec<_> = corpus.iter().filter(|it| it.len() <= self.batch_bytes).collect();
        batches.into_iter().cycle().take(bench.size(self.batches)).try_for_each(append)
    }

    pub(super) fn dir_name(&self, partition: usize) -> String {
        format!("{}-{partition}", self.name)
    }

    /// Opens the log file of each partition.
    pub(super) fn files(&self, log_dir: &Path) -> Result<Vec<File>> {
        let open = |it| Ok(File::open(log_dir.join(self.dir_name(it)).join(LOG))?);
        (0..self.partitions).map(open).collect()
    }
}

/// Consumers that divide a topic's partitions between them, and read each from its start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) topic: Topic,
    pub(super) consumers: usize,
    /// The limit for each partition of a fetch.
    pub(super) max_bytes: usize,
    pub(super) is_cold: bool,
    /// Whether all partitions but the first have nothing new.
    pub(super) is_idle: bool,
}

impl Workload {
    pub(super) const fn cached(topic: Topic, consumers: usize, max_bytes: usize) -> Self {
        Self { topic, consumers, max_bytes, is_cold: false, is_idle: false }
    }

    pub(super) const fn cold(topic: Topic, consumers: usize, max_bytes: usize) -> Self {
        Self { is_cold: true, ..Self::cached(topic, consumers, max_bytes) }
    }

    /// Returns the unit of the result.
    pub(super) const fn unit(&self) -> &'static str {
        if self.is_idle { "k/s" } else { "MiB/s" }
    }

    /// Evicts the topic if the workload is cold, and checks that this worked.
    pub(super) fn prepare(&self, server: &Server) -> Result<()> {
        let files = if self.is_cold { self.topic.files(&server.log_dir)? } else { return Ok(()) };
        for file in &files {
            file.sync_data()?;
            page_cache::drop_pages(file, &(0..file.metadata()?.len()))?;
        }
        let cached = cached_part(&files)?;
        // A socket can still refer to a few pages, which matters in a smoke run.
        let is_cold = cached < 0.1 || cached * mib(files[0].metadata()?.len()) < 1.0;
        ensure!(is_cold, "{:.0}% of the topic stays in the page cache", cached * 100.0);
        Ok(())
    }

    /// Runs the consumers, and records the server's CPU time. Returns the seconds per unit of work.
    pub(super) fn run(&self, server: &mut Server) -> Result<f64> {
        let (began, before, address) = (Instant::now(), server.cpu_seconds()?, &server.address);
        let consume = |index| anyhow::Ok((self.consume(address, index)?, processor_seconds()));
        let results = thread::scope(|scope| {
            let threads: Vec<_> =
                (0..self.consumers).map(|index| scope.spawn(move || consume(index))).collect();
            let joined =
                threads.into_iter().map(|it| it.join().expect("a consumer does not panic"));
            joined.collect::<Result<Vec<_>>>()
        })?;
        let seconds = began.elapsed().as_secs_f64();
        let work: f64 = results.iter().map(|it| it.0).sum();
        let clients: f64 = results.iter().filter(|_| server.pid.is_none()).map(|it| it.1).sum();
        server.cpu.push((server.cpu_seconds()? - before - clients) / work);
        Ok(seconds / work)
    }

    /// Returns the MiB that one consumer has read or, if it is idle, its thousands of fetches.
    fn consume(&self, address: &str, index: usize) -> Result<f64> {
        let mut client = Client::connect(address, self.topic.name)?;
        let count = self.topic.partitions / self.consumers;
        let (mut offsets, first) = (vec![0; count], index * count);
        if !self.is_idle {
            return Ok(mib(client.drain(first, &mut offsets, self.max_bytes)?.0));
        }
        client.drain(first, &mut offsets[..1], MIB)?;
        offsets = vec![offsets[0]; count];
        let mut fetches = 0;
        for _ in 0..4 {
            offsets[0] = 0;
            fetches += client.drain(first, &mut offsets, self.max_bytes)?.1;
        }
        Ok(float(fetches) / 1e3)
    }

    /// Returns the median of a server's CPU time, and forgets its turns.
    pub(super) fn take_cpu(&self, server: &mut Server) -> f64 {
        let per_work = Quartiles::of(std::mem::take(&mut server.cpu)).median;
        per_work * if self.is_idle { 1e3 } else { 1024.0 }
    }

    /// Adds our CPU time to a result.
    pub(super) fn with_cpu(&self, outcome: Outcome, ours: f64, most: Option<f64>) -> Outcome {
        let what = ("cpu", if self.is_idle { "us of CPU per fetch" } else { "s of CPU per GiB" });
        match most {
            Some(most) => outcome.at_most(what, ours, most),
            None => outcome.count(what, ours),
        }
    }
}

/// A server that answers fetches.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) address: String,
    pub(super) log_dir: PathBuf,
    /// `None` if it runs in this process.
    pid: Option<u32>,
    /// The CPU seconds per unit of work in each turn.
    cpu: Vec<f64>,
}

impl Server {
    pub(super) fn new(address: String, log_dir: &Path, pid: Option<u32>) -> Self {
        Self { address, log_dir: log_dir.into(), pid, cpu: Vec::new() }
    }

    /// Leaves out a JVM's compiler threads.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        let Some(pid) = self.pid else { return Ok(clock_seconds(ClockId::ProcessCPUTime)) };
        Ok(procfs::cpu_seconds(pid)? - procfs::jit_seconds(pid)?)
    }
}

/// Returns the fraction of the files' pages that is cached.
pub(super) fn cached_part(files: &[File]) -> Result<f64> {
    let (mut cached, mut all) = (0, 0);
    for file in files {
        let found = page_cache::residency(file, 0..file.metadata()?.len())?;
        (cached, all) = (cached + found.resident_count(), all + found.page_count);
    }
    Ok(float(cached) / float(all))
}
