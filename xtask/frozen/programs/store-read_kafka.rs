//! Prints the committed records of a Kafka partition directory. The broker may be running.

use std::io::Write;

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: read_kafka PARTITION_DIR")?;
    let mut out = std::io::stdout().lock();
    for record in alluvium_store::read_partition(dir, ..)? {
        writeln!(out, "{:?}", record?)?;
    }
    Ok(())
}
