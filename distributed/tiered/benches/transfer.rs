//! Compares uploads and remote reads with bare `object_store` transfers of the same segments.
//!
//! Both sides use one fsyncing directory store, the same request sizes and the same concurrency.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]

#[path = "../../../xtask/bench/src/corpus.rs"]
mod corpus;
#[expect(dead_code, reason = "the benchmark injects only delays")]
#[path = "../tests/it/faulty_store.rs"]
mod faulty_store;

use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_log_manager::{Copies, Isolation, LeaderRequest, Log, LogConfig};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Header, LeaderEpoch, Offset, SimpleRecord, Timestamp,
};
use alluvium_tiered::{Bucket, ObjectKind, TieredLog};
use faulty_store::{Fault, FaultyStore};
use futures_util::stream::{self, StreamExt};
use object_store::path::Path;
use object_store::{ObjectStoreExt, WriteMultipart};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const SEGMENTS: u32 = 3;
const SEGMENT_MIB: u32 = 128;
const ROUNDS: usize = 9;
const PART_BYTES: usize = 5 << 20;
const BLOCK_BYTES: usize = 2 << 20;

fn main() -> Result {
    let batches = batches()?;
    println!("{SEGMENTS} segments of {SEGMENT_MIB} MiB, median of {ROUNDS} rounds, target 0.8x");
    for delay in [0, 30] {
        let rounds: Result<Vec<_>> =
            (0..ROUNDS).map(|n| round(&batches, delay, n % 2 == 0)).collect();
        let mut rounds = rounds?;
        for (index, name) in ["upload", "sequential read"].into_iter().enumerate() {
            let ratio = |round: &Round| round.rates[index][0] / round.rates[index][1];
            rounds.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
            let [low, median, high] = [0, ROUNDS / 2, ROUNDS - 1].map(|n| ratio(&rounds[n]));
            let [ours, bare] = rounds[ROUNDS / 2].rates[index];
            println!(
                "{delay:2} ms  {name:15}  {ours:5.0} MiB/s, bare {bare:5.0} MiB/s: \
                 {median:.2}x ({low:.2} to {high:.2})"
            );
        }
        println!("{delay:2} ms  100 random reads: {} requests", rounds[0].random_requests);
    }
    Ok(())
}

struct Round {
    /// Our rate and the bare rate, for the upload and for the read.
    rates: [[f64; 2]; 2],
    random_requests: usize,
}

fn round(batches: &[Vec<u8>], delay_ms: u64, is_ours_first: bool) -> Result<Round> {
    let (local, remote) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let log = write_log(&local.path().join("events-0"), batches)?;
    let (size, end) = (usize::try_from(log.size_bytes())?, log.log_end_offset());
    let store = FaultyStore::new(remote.path(), true);
    if delay_ms > 0 {
        store.inject(Fault::Delay(Duration::from_millis(delay_ms)), 0..usize::MAX);
    }
    let bucket = Bucket::options().with_store("bench", Arc::new(store.clone()))?;
    let catalog = local.path().join("catalog");
    let (tiered, _) = TieredLog::standalone(log.clone(), bucket.clone(), catalog, None, 0)?;
    let runtime = tokio::runtime::Runtime::new()?;

    let upload = || {
        while tiered.copy_next(&|| true)? {}
        Ok(())
    };
    let upload =
        compare([&upload, &|| runtime.block_on(bare_upload(&store, &log))], is_ours_first)?;
    assert_eq!(tiered.apply_local_retention()?, SEGMENTS as usize);
    let read = || {
        let (mut offset, mut bytes) = (Offset::new(0), 0);
        while offset < end {
            let fetched = tiered.fetch(offset, 1 << 20, Isolation::TxnCommitted)?;
            (offset, bytes) = (fetched.next_offset, bytes + fetched.bytes.len());
        }
        assert_eq!(bytes, size);
        Ok(())
    };
    let read = compare([&read, &|| runtime.block_on(bare_read(&store, &tiered))], is_ours_first)?;

    // Stay in the first segment, whose blocks are no longer cached.
    bucket.indexes(&tiered.lineage()?.spans()[0].segment)?;
    store.reset();
    for n in 0..100 {
        tiered.fetch(
            Offset::new(n * 7919 * 13 % (end.get() / i64::from(SEGMENTS))),
            1,
            Isolation::TxnCommitted,
        )?;
    }
    Ok(Round { rates: [upload, read], random_requests: store.requests() })
}

fn compare(sides: [&dyn Fn() -> Result; 2], is_in_order: bool) -> Result<[f64; 2]> {
    let mut rates = [0.0; 2];
    for side in if is_in_order { [0, 1] } else { [1, 0] } {
        let start = Instant::now();
        sides[side]()?;
        rates[side] = f64::from(SEGMENTS * SEGMENT_MIB) / start.elapsed().as_secs_f64();
    }
    Ok(rates)
}

async fn bare_upload(store: &FaultyStore, log: &Log) -> Result {
    for segment in &log.cleaning().view()?.segments[..SEGMENTS as usize] {
        let path = Path::from(format!("bare/{}", segment.base_offset()));
        let mut upload =
            WriteMultipart::new_with_chunk_size(store.put_multipart(&path).await?, PART_BYTES);
        let size = segment.size_bytes() as usize;
        for position in (0..size).step_by(PART_BYTES) {
            upload.wait_for_capacity(6).await?;
            let mut part = vec![0; PART_BYTES.min(size - position)];
            segment.log_file()?.read_exact_at(&mut part, position as u64)?;
            upload.put(part.into());
        }
        upload.finish().await?;
    }
    Ok(())
}

async fn bare_read(store: &FaultyStore, tiered: &TieredLog) -> Result {
    let mut requests = Vec::new();
    for span in tiered.lineage()?.spans() {
        let size = u64::from(span.segment.size_bytes);
        for start in (0..size).step_by(BLOCK_BYTES) {
            let path = Path::from(span.segment.key.object(ObjectKind::Log));
            let range = start..size.min(start + BLOCK_BYTES as u64);
            requests.push(async move { store.get_range(&path, range).await });
        }
    }
    // The default prefetch window is nine blocks.
    let mut blocks = stream::iter(requests).buffered(9);
    while let Some(block) = blocks.next().await {
        std::hint::black_box(block?);
    }
    Ok(())
}

/// Returns 4 MiB of the corpus in batches of 16 KiB.
fn batches() -> Result<Vec<Vec<u8>>> {
    let mut corpus = corpus::Corpus::default();
    let build = |_| {
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        for event in corpus.batch(16 << 10) {
            let headers = event
                .headers
                .each_ref()
                .map(|(key, value)| Header::new(key.as_bytes(), Some(value.as_bytes())));
            let record =
                SimpleRecord::new().key(event.key.as_bytes()).value(event.value.as_bytes());
            batch.append(&record.timestamp(Timestamp::new(event.timestamp)).headers(&headers))?;
        }
        Ok(batch.finish()?.to_vec())
    };
    (0..256).map(build).collect()
}

fn write_log(dir: &std::path::Path, batches: &[Vec<u8>]) -> Result<Log> {
    let config = LogConfig::builder().remote_storage(true).segment_bytes(SEGMENT_MIB << 20);
    let log = Log::options()
        .copies(Copies::Replicated)
        .config(config.properties([("local.retention.bytes", "0")])?.build()?)
        .open(dir)?;
    for batch in batches.iter().cycle().take_while(|_| log.segment_count() <= SEGMENTS as usize) {
        log.append_as_leader(&mut batch.clone(), LeaderRequest::new(LeaderEpoch::new(0)))?;
    }
    log.truncate_to(log.segments()[SEGMENTS as usize].0)?;
    log.advance_high_watermark()?;
    log.flush(true)?;
    Ok(log)
}
