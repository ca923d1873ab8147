//! Waits for a record that another task appends. Run with `--features tokio`.
#![expect(clippy::print_stdout, reason = "example output")]

use alluvium_store::{Record, Store};

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let jobs = Store::open("target/example-data")?.log("jobs")?;
    let mut tail = jobs.stream(jobs.end_offset());
    let writer = tokio::spawn(jobs.append_async([Record::new("job-1", "resize")]));
    println!("{:?}", tail.next().await.ok_or("the store was closed")??);
    writer.await??;
    Ok(())
}
