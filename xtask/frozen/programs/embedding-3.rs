use std::thread;
use alluvium_store::{Config, Record, Result, Store, StoredRecord, WhenFull};

fn run(job: &StoredRecord) -> bool {
    job.value_str() != Some("broken.png")
}

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::open(&dir)?;
    let jobs = store.log_with("jobs", Config::queue().max_bytes(64 << 20, WhenFull::Wait))?;
    let (dead, pool) = (store.log("dead-letters")?, jobs.consumer("pool")?);
    jobs.append(["cat.png", "broken.png"].repeat(8).into_iter().map(Record::unkeyed))?;

    loop {
        let group = pool.records().take(8).collect::<Result<Vec<_>>>()?;
        let Some(last) = group.last() else { break }; // or wait in `pool.tail().next()`
        let results: Vec<bool> = thread::scope(|scope| {
            let threads: Vec<_> = group.iter().map(|job| scope.spawn(|| run(job))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap_or(false)).collect()
        });
        let mut write = store.atomic().ack(&pool, last.offset);
        for (job, _) in group.iter().zip(results).filter(|(_, is_done)| !is_done) {
            let failures = job.key_str().and_then(|count| count.parse().ok()).unwrap_or(0) + 1;
            let again = Record::new(failures.to_string(), job.value.as_deref().unwrap_or_default());
            write = write.append(if failures < 3 { &jobs } else { &dead }, [again]);
        }
        write.commit()?;
    }
    assert_eq!((pool.lag(), dead.records(..).count()), (0, 8));
    Ok(())
}
