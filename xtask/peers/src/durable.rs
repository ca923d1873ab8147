//! Synced appends of one record each, for long enough to include every engine's background work.
//!
//! Prints the seconds per append, the p99 latency in microseconds, the device's cache flushes and
//! written bytes per append, and the number of threads.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

use alluvium_store::{Record, Store};
use anyhow::{Context, Result, bail, ensure};

use crate::corpus::Corpus;
use crate::logs::payload;

const WARMUP: Duration = Duration::from_millis(400);
const MEASURED: Duration = Duration::from_secs(1);
/// The payloads are slices of this much of the corpus.
const POOL_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
struct Shape {
    writers: usize,
    logs: usize,
    bytes: usize,
    is_async: bool,
}

/// A set of logs whose appends return once they are durable.
pub(crate) trait Engine: Send + Sync + Sized + 'static {
    fn open(dir: &Path, logs: usize) -> Result<Self>;

    /// Appends one record. `id` is unique.
    fn append(&self, log: usize, id: u64, payload: &[u8]) -> Result<()>;

    /// A blocking engine needs a thread for each waiting task.
    fn append_async(
        self: &Arc<Self>,
        log: usize,
        id: u64,
        payload: &'static [u8],
    ) -> impl Future<Output = Result<()>> + Send {
        let this = Arc::clone(self);
        async move { tokio::task::spawn_blocking(move || this.append(log, id, payload)).await? }
    }

    /// Returns the number of stored records, if the engine keeps them.
    fn count(&self) -> Result<Option<usize>>;
}

pub(crate) fn run(shape: &str, side: &str, dir: &Path) -> Result<()> {
    let atomic = shape.strip_prefix("atomic-");
    let (writers, logs, bytes, is_async) = match atomic.unwrap_or(shape) {
        "small" => (1, 1, 256, false),
        "large" => (1, 1, 16 << 10, false),
        "writers" => (16, 1, 256, false),
        "logs" => (16, 16, 256, false),
        "tasks" => (1_000, 1, 256, true),
        "spread" => (1_000, 100, 256, true),
        _ => bail!("unknown shape {shape}"),
    };
    let shape = Shape { writers, logs, bytes, is_async };
    match side {
        "alluvium" if atomic.is_some() => measure::<crate::atomic::Alluvium>(shape, dir),
        "sqlite" if atomic.is_some() => measure::<crate::atomic::Sqlite>(shape, dir),
        "alluvium" => measure::<Alluvium>(shape, dir),
        "okaywal" => measure::<okaywal::WriteAheadLog>(shape, dir),
        "limit" => measure::<crate::limit::Journaled>(shape, dir),
        "fjall" => measure::<Fjall>(shape, dir),
        _ => bail!("unknown side {side}"),
    }
}

/// One writer's position in the payloads, and its latencies.
struct Writer {
    index: usize,
    count: usize,
    latencies: Vec<Duration>,
}

impl Writer {
    fn next(&mut self, shape: Shape, pool: &'static [u8]) -> (usize, u64, &'static [u8]) {
        let id = self.count * shape.writers + self.index;
        self.count += 1;
        let start = id * shape.bytes % (pool.len() - shape.bytes);
        (self.index % shape.logs, id as u64, &pool[start..start + shape.bytes])
    }

    async fn run_async<E: Engine>(
        mut self,
        engine: Arc<E>,
        shape: Shape,
        pool: &'static [u8],
        start: Instant,
    ) -> Result<Self> {
        loop {
            let ((log, id, payload), began) = (self.next(shape, pool), Instant::now());
            engine.append_async(log, id, payload).await?;
            if !self.record(start, began) {
                return Ok(self);
            }
        }
    }

    /// Records an append that began at `began`, and returns whether to continue.
    fn record(&mut self, start: Instant, began: Instant) -> bool {
        let now = Instant::now();
        if (start + WARMUP..start + WARMUP + MEASURED).contains(&now) {
            self.latencies.push(now - began);
        }
        now < start + WARMUP + MEASURED
    }
}

#[expect(clippy::cast_precision_loss, reason = "the counts are small")]
fn measure<E: Engine>(shape: Shape, dir: &Path) -> Result<()> {
    let events = Corpus::default().batch(POOL_BYTES);
    let pool: &[u8] = events.iter().flat_map(payload).collect::<Vec<_>>().leak();
    let engine = Arc::new(E::open(dir, shape.logs)?);
    let runtime = shape.is_async.then(tokio::runtime::Runtime::new).transpose()?;
    let (before, start) = (device_counts(dir)?, Instant::now());
    let writers = (0..shape.writers).map(|index| Writer { index, count: 0, latencies: Vec::new() });
    let done: Vec<Result<Writer>> = if let Some(runtime) = &runtime {
        let spawn = |writer: Writer| {
            runtime.spawn(writer.run_async(Arc::clone(&engine), shape, pool, start))
        };
        let tasks: Vec<_> = writers.map(spawn).collect();
        tasks.into_iter().map(|task| runtime.block_on(task)?).collect()
    } else {
        let write = |mut writer: Writer| loop {
            let ((log, id, payload), began) = (writer.next(shape, pool), Instant::now());
            engine.append(log, id, payload)?;
            if !writer.record(start, began) {
                return Ok(writer);
            }
        };
        thread::scope(|scope| {
            let threads: Vec<_> = writers.map(|it| scope.spawn(move || write(it))).collect();
            threads.into_iter().map(|it| it.join().expect("a writer panicked")).collect()
        })
    };
    let (after, threads) = (device_counts(dir)?, fs::read_dir("/proc/self/task")?.count());
    let done = done.into_iter().collect::<Result<Vec<_>>>()?;
    let total: usize = done.iter().map(|writer| writer.count).sum();
    let stored = engine.count()?;
    ensure!(stored.is_none_or(|it| it == total), "appended {total} records, but found {stored:?}");
    let mut latencies: Vec<_> = done.into_iter().flat_map(|writer| writer.latencies).collect();
    latencies.sort_unstable();
    let p99 = latencies.get(latencies.len() * 99 / 100).context("no append completed")?;
    let [flushes, bytes] = [0, 1].map(|at| (after[at] - before[at]) as f64 / total as f64);
    let seconds = MEASURED.as_secs_f64() / latencies.len() as f64;
    println!("{seconds} {} {flushes} {bytes} {threads}", p99.as_micros());
    Ok(())
}

/// Returns the cache flushes and the written bytes of the block device that holds `dir`.
pub(crate) fn device_counts(dir: &Path) -> Result<[u64; 2]> {
    let device = dir.metadata()?.dev();
    let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xf_ff00));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))
        .with_context(|| format!("{} is not on a block device", dir.display()))?;
    let fields = stat.split_whitespace().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    Ok([*fields.get(15).context("the kernel counts no flushes")?, fields[6] * 512])
}

struct Alluvium(Vec<alluvium_store::Log>);

impl Engine for Alluvium {
    fn open(dir: &Path, logs: usize) -> Result<Self> {
        let store = Store::open(dir)?;
        Ok(Self((0..logs).map(|it| store.log(&format!("log{it}"))).collect::<Result<_, _>>()?))
    }

    fn append(&self, log: usize, _: u64, payload: &[u8]) -> Result<()> {
        self.0[log].append([Record::unkeyed(payload)])?;
        Ok(())
    }

    async fn append_async(
        self: &Arc<Self>,
        log: usize,
        _: u64,
        payload: &'static [u8],
    ) -> Result<()> {
        self.0[log].append_async([Record::unkeyed(payload)]).await?;
        Ok(())
    }

    fn count(&self) -> Result<Option<usize>> {
        let mut count = 0;
        self.0.iter().try_for_each(|log| log.scan(.., |_| count += 1))?;
        Ok(Some(count))
    }
}

/// All logs share one file. Its checkpoints discard the records, so it writes them only once.
impl Engine for okaywal::WriteAheadLog {
    fn open(dir: &Path, _: usize) -> Result<Self> {
        Ok(Self::recover(dir, okaywal::LogVoid)?)
    }

    fn append(&self, _: usize, _: u64, payload: &[u8]) -> Result<()> {
        let mut entry = self.begin_entry()?;
        entry.write_chunk(payload)?;
        entry.commit()?;
        Ok(())
    }

    fn count(&self) -> Result<Option<usize>> {
        Ok(None)
    }
}

/// One keyspace per log, without compression.
struct Fjall(fjall::Database, Vec<fjall::Keyspace>);

impl Engine for Fjall {
    fn open(dir: &Path, logs: usize) -> Result<Self> {
        let database = fjall::Database::builder(dir).open()?;
        let open =
            |it| database.keyspace(&format!("log{it}"), fjall::KeyspaceCreateOptions::default);
        let keyspaces = (0..logs).map(open).collect::<Result<_, _>>()?;
        Ok(Self(database, keyspaces))
    }

    fn append(&self, log: usize, id: u64, payload: &[u8]) -> Result<()> {
        self.1[log].insert(id.to_be_bytes(), payload)?;
        Ok(self.0.persist(fjall::PersistMode::SyncData)?)
    }

    fn count(&self) -> Result<Option<usize>> {
        Ok(Some(self.1.iter().map(fjall::Keyspace::len).sum::<Result<_, _>>()?))
    }
}
