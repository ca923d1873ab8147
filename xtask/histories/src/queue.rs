//! The progress check: two queues at their caps, whose workers requeue and forward jobs.

use std::thread;
use std::time::Duration;

use alluvium_store::{Config, ErrorKind, Log, Record, Result, Store, WhenFull};
use tokio::runtime::Runtime;

use crate::client::poll_once;

const JOBS: u64 = 60;
const JOB_BYTES: usize = 8_000;

/// Returns once every job is done, and checks that none was done twice.
pub(crate) fn run(store: &Store, runtime: &Runtime, seed: u64) -> Result<()> {
    let config = Config::queue().set("internal.segment.bytes", 32 << 10);
    let open = |name| store.log_with(name, config.clone().max_bytes(320 << 10, WhenFull::Wait));
    let logs = &[open("jobs")?, open("retries")?, store.log("done")?];
    thread::scope(|scope| {
        for (index, queue) in (0..).zip(&logs[..2]) {
            scope
                .spawn(move || runtime.block_on(produce(store, queue, index)).expect("a producer"));
            for worker in 0..=seed / 14 % 2 {
                scope.spawn(move || work(store, queue, logs, seed + worker).expect("a worker"));
            }
        }
    });
    let id = |key: Option<&str>| key.and_then(|it| it.parse().ok()).expect("an id");
    let mut done =
        logs[2].records(..).map(|it| Ok(id(it?.key_str()))).collect::<Result<Vec<u64>>>()?;
    done.sort_unstable();
    assert_eq!(done, (0..2 * JOBS).collect::<Vec<_>>());
    Ok(())
}

async fn produce(store: &Store, queue: &Log, index: u64) -> Result<()> {
    for id in index * JOBS..(index + 1) * JOBS {
        let job = [Record::new(id.to_string(), vec![0; JOB_BYTES])];
        match id % 3 {
            0 => _ = queue.append(job)?,
            1 => _ = queue.append_async(job).await?,
            _ => _ = store.atomic().append(queue, job).commit_async().await?,
        }
        if id % 8 == 0 {
            let cancelled = store.atomic().append(queue, [Record::unkeyed(vec![0; JOB_BYTES])]);
            poll_once(cancelled.commit_async()).await.transpose()?;
        }
    }
    Ok(())
}

fn work(store: &Store, queue: &Log, logs: &[Log; 3], seed: u64) -> Result<()> {
    let (consumer, mut rng) = (queue.consumer("worker")?, fastrand::Rng::with_seed(seed));
    // Each finished job takes two offsets.
    while logs[2].end_offset() < 4 * JOBS {
        let next = consumer.tail().next_timeout(Duration::from_millis(5));
        let Some(job) = next.transpose()? else { continue };
        let output = job.key.map(|key| Record::new(key, job.value.unwrap_or_default()));
        let write = store.atomic().append(&logs[rng.usize(..4).min(2)], output);
        match write.ack(&consumer, job.offset).commit() {
            Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
