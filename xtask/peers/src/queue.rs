//! A durable job queue with producer threads and one consumer thread.
//!
//! Prints the seconds per acknowledged job, the device's cache flushes per job, and the jobs per
//! acknowledgement.

use std::path::Path;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use alluvium_store::{Config, Consumer, Log, Record, Store, Tail};
use anyhow::{Context, Result, bail, ensure};
use rusqlite::Connection;

use crate::corpus::Corpus;
use crate::durable::device_counts;
use crate::logs::payload;

/// Long enough for the WAL file to reach its final size.
const WARMUP: Duration = Duration::from_millis(500);
/// Long enough to include the store's deletion of acknowledged jobs, which runs once per second.
const MEASURED: Duration = Duration::from_secs(2);
pub(crate) const JOB_BYTES: usize = 256;

#[derive(Clone, Copy)]
struct Shape {
    producers: usize,
    /// The maximum number of jobs that the consumer reads and then acknowledges in one step.
    batch: usize,
}

/// A job's ID and payload.
type Job = (u64, Vec<u8>);

/// A first-in, first-out queue whose writes return once they are durable.
trait Queue: Sync + Sized {
    type Reader: Send;

    fn open(dir: &Path) -> Result<(Self, Self::Reader)>;

    fn enqueue(&self, payload: &[u8]) -> Result<()>;

    /// Waits for a job, and returns up to `limit` of those that are available.
    fn receive(&self, reader: &mut Self::Reader, limit: usize) -> Result<Vec<Job>>;

    /// Acknowledges the job `id` and all earlier ones.
    fn ack(&self, id: u64) -> Result<()>;

    fn is_empty(&self) -> Result<bool>;
}

pub(crate) fn run(shape: &str, side: &str, dir: &Path) -> Result<()> {
    let shape = match shape {
        "single" => Shape { producers: 1, batch: 1 },
        "producers" => Shape { producers: 16, batch: 256 },
        _ => bail!("unknown shape {shape}"),
    };
    match side {
        "alluvium" => measure::<Alluvium>(shape, dir),
        "sqlite" => measure::<Sqlite>(shape, dir),
        _ => bail!("unknown side {side}"),
    }
}

/// Returns 1 MiB of the corpus, to be split into jobs.
pub(crate) fn pool() -> Vec<u8> {
    Corpus::default().batch(1 << 20).iter().flat_map(payload).collect()
}

#[expect(clippy::cast_precision_loss, reason = "the counts are small")]
fn measure<Q: Queue>(shape: Shape, dir: &Path) -> Result<()> {
    let (pool, (queue, mut reader)) = (pool(), Q::open(dir)?);
    pass(&queue, &mut reader, shape, &pool, WARMUP)?;
    let (before, start) = (device_counts(dir)?, Instant::now());
    let (jobs, acks) = pass(&queue, &mut reader, shape, &pool, MEASURED)?;
    let (seconds, flushes) = (start.elapsed().as_secs_f64(), device_counts(dir)?[0] - before[0]);
    ensure!(queue.is_empty()?, "the queue has unacknowledged jobs");
    let jobs = jobs as f64;
    println!("{} {} {}", seconds / jobs, flushes as f64 / jobs, jobs / acks as f64);
    Ok(())
}

/// The number of jobs and a checksum that ignores their order.
#[derive(Debug, Default, PartialEq)]
struct Tally {
    jobs: u64,
    checksum: u64,
}

impl Tally {
    fn add(&mut self, payload: &[u8]) {
        self.jobs += 1;
        self.checksum += u64::from(crc32c::crc32c(payload));
    }
}

/// Enqueues for `duration`, and waits until every job is acknowledged. Returns the numbers of jobs
/// and of acknowledgements.
fn pass<Q: Queue>(
    queue: &Q,
    reader: &mut Q::Reader,
    shape: Shape,
    pool: &[u8],
    duration: Duration,
) -> Result<(u64, u64)> {
    let (deadline, sent) = (Instant::now() + duration, Mutex::new(Tally::default()));
    let produce = |index| -> Result<()> {
        let jobs = pool.chunks_exact(JOB_BYTES).cycle().skip(index).step_by(shape.producers);
        for job in jobs.take_while(|_| Instant::now() < deadline) {
            queue.enqueue(job)?;
            sent.lock().expect("a producer panicked").add(job);
        }
        Ok(())
    };
    let (received, acks) = thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(queue, reader, shape.batch));
        let threads: Vec<_> =
            (0..shape.producers).map(|index| scope.spawn(move || produce(index))).collect();
        let produced =
            threads.into_iter().try_for_each(|it| it.join().expect("a producer panicked"));
        if let Err(error) = produced.and_then(|()| queue.enqueue(&[])) {
            // The scope would wait for the consumer forever.
            eprintln!("cannot enqueue a job: {error:#}");
            std::process::exit(1);
        }
        consumer.join().expect("the consumer panicked")
    })?;
    let sent = sent.into_inner()?;
    ensure!(sent == received, "enqueued {sent:?}, but received {received:?}");
    Ok((sent.jobs, acks))
}

/// Receives and acknowledges jobs until an empty one, which ends the pass.
fn consume<Q: Queue>(queue: &Q, reader: &mut Q::Reader, batch: usize) -> Result<(Tally, u64)> {
    let (mut received, mut acks) = (Tally::default(), 0);
    loop {
        let jobs = queue.receive(reader, batch)?;
        jobs.iter().filter(|job| !job.1.is_empty()).for_each(|job| received.add(&job.1));
        let (id, payload) = jobs.last().context("the queue is closed")?;
        queue.ack(*id)?;
        acks += 1;
        if payload.is_empty() {
            return Ok((received, acks));
        }
    }
}

struct Alluvium(Log, Consumer);

impl Queue for Alluvium {
    type Reader = Tail;

    fn open(dir: &Path) -> Result<(Self, Tail)> {
        let log = Store::open(dir)?.log_with("jobs", Config::queue())?;
        let consumer = log.consumer("worker")?;
        let tail = consumer.tail();
        Ok((Self(log, consumer), tail))
    }

    fn enqueue(&self, payload: &[u8]) -> Result<()> {
        self.0.append([Record::unkeyed(payload)])?;
        Ok(())
    }

    fn receive(&self, tail: &mut Tail, limit: usize) -> Result<Vec<Job>> {
        let first = tail.next();
        let available = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO));
        let records = first.into_iter().chain(available).take(limit);
        records.map(|it| Ok(it.map(|it| (it.offset, it.value.unwrap_or_default()))?)).collect()
    }

    fn ack(&self, id: u64) -> Result<()> {
        Ok(self.1.ack(id)?)
    }

    fn is_empty(&self) -> Result<bool> {
        Ok(self.1.lag() == 0)
    }
}

/// The database allows one writer at a time, so the threads share one connection and never get
/// `SQLITE_BUSY`. An idle consumer waits on the condition variable.
struct Sqlite(Mutex<Connection>, Condvar);

impl Sqlite {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().expect("a thread panicked")
    }
}

impl Queue for Sqlite {
    type Reader = ();

    fn open(dir: &Path) -> Result<(Self, ())> {
        let connection = Connection::open(dir.join("jobs.db"))?;
        connection.execute_batch(
            "PRAGMA journal_mode = WAL;
             PRAGMA synchronous = FULL;
             CREATE TABLE jobs (id INTEGER PRIMARY KEY, payload BLOB NOT NULL);",
        )?;
        let mode: String = connection.pragma_query_value(None, "journal_mode", |row| row.get(0))?;
        ensure!(mode == "wal", "SQLite's journal mode is {mode}, not wal");
        Ok((Self(Mutex::new(connection), Condvar::new()), ()))
    }

    fn enqueue(&self, payload: &[u8]) -> Result<()> {
        self.lock().prepare_cached("INSERT INTO jobs (payload) VALUES (?1)")?.execute([payload])?;
        self.1.notify_one();
        Ok(())
    }

    fn receive(&self, (): &mut (), limit: usize) -> Result<Vec<Job>> {
        let mut connection = self.lock();
        loop {
            // The rows are read lazily. A bound `LIMIT` would recompile the statement on each call.
            let jobs = (connection.prepare_cached("SELECT id, payload FROM jobs ORDER BY id")?)
                .query_map([], |row| Ok((row.get::<_, i64>(0)?.cast_unsigned(), row.get(1)?)))?
                .take(limit)
                .collect::<Result<Vec<Job>, _>>()?;
            if !jobs.is_empty() {
                return Ok(jobs);
            }
            connection = self.1.wait(connection).expect("a thread panicked");
        }
    }

    fn ack(&self, id: u64) -> Result<()> {
        let connection = self.lock();
        connection
            .prepare_cached("DELETE FROM jobs WHERE id <= ?1")?
            .execute([id.cast_signed()])?;
        Ok(())
    }

    fn is_empty(&self) -> Result<bool> {
        Ok(self.lock().query_row("SELECT count(*) = 0 FROM jobs", [], |row| row.get(0))?)
    }
}
