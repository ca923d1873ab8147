//! Appends to or loads a log directory, prints figures as JSON, and exits without closing anything.
//!
//! `cargo xtask bench` builds this file as its own project. `Restart.java` does the same work
//! with Kafka's log manager.

#[path = "../../bench/src/corpus.rs"]
mod corpus;

use std::error::Error;
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use alluvium_log_manager::record_format::{Header, LeaderEpoch, crc32c};
use alluvium_log_manager::{
    BatchBuilder, BatchSettings, BrokerConfig, Copies, LeaderRequest, Log, LogManager, NewLog,
    Offset, SimpleRecord, Timestamp, TopicPartition,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const USAGE: &str = "usage: load DIR | append DIR PARTITIONS MIB MIB_PER_S|Infinity PAUSE_S";
const MIB: f64 = 1_048_576.0;
/// The idempotent producers of each partition. One more producer leaves a transaction open.
const PRODUCERS: usize = 4;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, step, dir, rest @ ..] = &args[..] else { return Err(USAGE.into()) };
    let config = BrokerConfig::builder().log_dirs(vec![dir.into()]).transaction_verification(false);
    fs::create_dir_all(dir)?;
    let (before, start) = (read_mib()?, Instant::now());
    let manager = LogManager::options(config.build()?).copies(Copies::Replicated).start()?.0;
    let figures = match (step.as_str(), rest) {
        ("load", []) => format!(r#""ms":{}"#, start.elapsed().as_secs_f64() * 1e3),
        ("append", [partitions, mib, rate, pause]) => {
            append(&manager, partitions.parse()?, mib.parse()?, rate.parse()?, pause.parse()?)?
        }
        _ => return Err(USAGE.into()),
    };
    let read = read_mib()? - before;
    println!(r#"{{{figures},"read_mib":{read},"state":{:?}}}"#, state(&manager)?);
    // As in a kill, no destructor runs, and the background threads stop wherever they are.
    process::exit(0)
}

/// Returns the MiB that this process has read from the disk.
fn read_mib() -> Result<f64> {
    let io = fs::read_to_string("/proc/self/io")?;
    let bytes = io.lines().find_map(|it| it.strip_prefix("read_bytes: "));
    Ok(bytes.ok_or("/proc/self/io has no read_bytes")?.parse::<f64>()? / MIB)
}

/// Returns the sums of the log end offsets, the producer counts and the last stable offsets.
fn state(manager: &LogManager) -> Result<[i64; 3]> {
    let mut sums = [0; 3];
    for partition in manager.partitions() {
        let log = manager.log(&partition)?;
        log.advance_high_watermark()?;
        sums[0] += log.log_end_offset().get();
        sums[1] += i64::try_from(log.hosting().producer_count())?;
        sums[2] += log.last_stable_offset().get();
    }
    Ok(sums)
}

/// Times appends to the partitions in turn. Then pauses, and appends one more batch to each.
fn append(manager: &LogManager, count: i32, mib: f64, rate: f64, pause: u64) -> Result<String> {
    let (mut batches, mut writers) = (batches()?, Vec::new());
    for index in 0..count {
        let log = manager.get_or_create(&TopicPartition::new("events", index), &NewLog::new())?;
        let mut writer =
            Writer { first_id: log.hosting().producer_count(), log, sequences: [0; _] };
        writer.append(&mut batches[0], 0)?;
        writer.append(&mut batches[1], PRODUCERS)?;
        writers.push(writer);
    }
    manager.tick_in_background(1_000);
    let (mut written, mut latencies, start) = (0.0, Vec::with_capacity(1 << 20), Instant::now());
    while written < mib {
        if written / rate > start.elapsed().as_secs_f64() {
            thread::sleep(Duration::from_millis(1));
            continue;
        }
        let (turn, logs, distinct) = (latencies.len(), writers.len(), batches.len());
        let batch = &mut batches[turn % distinct];
        latencies.push(writers[turn % logs].append(batch, turn / logs % PRODUCERS)?);
        written += f64::from(u32::try_from(batch.len())?) / MIB;
    }
    let speed = written / start.elapsed().as_secs_f64();
    latencies.sort_unstable();
    let last = latencies.len().checked_sub(1).ok_or("MIB must be positive")?;
    let [p999, max] = [last * 999 / 1_000, last].map(|at| latencies[at].as_secs_f64());
    thread::sleep(Duration::from_secs(pause));
    for writer in &mut writers {
        writer.append(&mut batches[0], 0)?;
    }
    Ok(format!(r#""mib_per_s":{speed},"p999_us":{},"max_ms":{}"#, p999 * 1e6, max * 1e3))
}

/// Returns 16 KiB batches of the corpus. The records of a batch share one timestamp.
fn batches() -> Result<Vec<Vec<u8>>> {
    let mut corpus = corpus::Corpus::default();
    let build = |_| {
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        let events = corpus.batch(16 << 10);
        for corpus::Event { key, value, headers, .. } in &events {
            let headers =
                headers.each_ref().map(|it| Header::new(it.0.as_bytes(), Some(it.1.as_bytes())));
            let record = SimpleRecord::new().timestamp(Timestamp::new(events[0].timestamp));
            builder
                .append(&record.headers(&headers).key(key.as_bytes()).value(value.as_bytes()))?;
        }
        Ok(builder.finish()?.to_vec())
    };
    (0..256).map(build).collect()
}

/// A partition and its producers.
struct Writer {
    log: Log,
    first_id: usize,
    sequences: [i32; PRODUCERS + 1],
}

impl Writer {
    /// Rewrites the header as the producer's next batch, and times only the append.
    fn append(&mut self, batch: &mut [u8], producer: usize) -> Result<Duration> {
        let now = self.log.now().get().to_be_bytes();
        let id = u64::try_from(self.first_id + producer)?.to_be_bytes();
        let attributes = [0, if producer == PRODUCERS { 0x10 } else { 0 }];
        let (base_offset, epoch) = ([0; 8], [0; 2]);
        batch[..8].copy_from_slice(&base_offset);
        batch[21..23].copy_from_slice(&attributes);
        batch[27..51].copy_from_slice([now, now, id].as_flattened());
        batch[51..53].copy_from_slice(&epoch);
        batch[53..57].copy_from_slice(&self.sequences[producer].to_be_bytes());
        let (crc, records) = (crc32c(&batch[21..]), i32::from_be_bytes(batch[57..61].try_into()?));
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        self.sequences[producer] += records;
        let start = Instant::now();
        self.log.append_as_leader(batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
        Ok(start.elapsed())
    }
}
