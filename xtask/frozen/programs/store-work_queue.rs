//! A bounded work queue. Producers wait at 16 MiB, and finished jobs are deleted.
#![expect(clippy::print_stdout, reason = "example output")]

use std::thread;

use alluvium_store::{Config, Record, Result, Store, WhenFull};

pub(crate) fn main() -> Result<()> {
    let config = Config::queue().max_bytes(16 << 20, WhenFull::Wait);
    let jobs = Store::open("target/example-queue")?.log_with("jobs", config)?;
    let worker = jobs.consumer("worker")?;

    let producer = thread::spawn(move || -> Result<u64> {
        for image in 0..100 {
            jobs.append([Record::unkeyed(format!("resize {image}.png"))])?;
        }
        jobs.append([Record::unkeyed("stop")])
    });

    // After a crash, this resumes at the first job that was not acknowledged.
    for job in worker.tail() {
        let job = job?;
        println!("{}", job.value_str().unwrap_or_default());
        worker.ack(job.offset)?;
        if job.value_str() == Some("stop") {
            break;
        }
    }
    producer.join().expect("the producer does not panic")?;
    println!("{} jobs are left", worker.lag());
    Ok(())
}
