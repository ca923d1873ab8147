//! Appends 80 MiB to a log with a local retention of 8 MiB, and reads all of it back.
//!
//! The bucket is a directory, or a URL such as `s3://BUCKET/PREFIX` with the feature `s3`.

use std::error::Error;
use std::io::{self, Write};

use alluvium_store::{Config, Record, Store};

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (dir, bucket) = args.next().zip(args.next()).ok_or("usage: tiered_log DIR BUCKET")?;
    let store = Store::options().tiered_storage(bucket).open(dir)?;
    let log = store.log_with("frames", Config::new().local_retention_bytes(8 << 20))?;

    let frame = |offset: u64| offset.to_be_bytes().repeat(128 << 10);
    for _ in 0..80 {
        log.append([Record::unkeyed(frame(log.end_offset()))])?;
    }
    // A long-running program leaves this to the background thread.
    store.run_maintenance()?;

    let mut count = 0;
    log.scan(.., |record| {
        assert!(record.value == Some(&frame(count)), "offset {count} differs");
        count += 1;
    })?;
    let local = log.raw().size_bytes() >> 20;
    writeln!(io::stdout(), "read {count} MiB, of which {local} MiB are on disk")?;
    Ok(store.close()?)
}
