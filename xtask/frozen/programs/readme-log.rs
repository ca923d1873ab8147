use alluvium_log::{Copies, Durability, Log, LogConfig, Offset, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&disk)?;

    // This log has no replica, syncs every append and keeps its records for a day.
    let config = LogConfig::from_properties([("retention.ms", "86400000"), ("segment.ms", "3600000")])?;
    let options = Log::options().copies(Copies::Sole).durability(Durability::GroupCommit);
    let log = options.config(config).open(disk.join("orders-0"))?;
    log.retain_in_background(60_000);

    // A tail waits for new records, and ends when the log closes.
    let tail = log.tail(Offset::new(0));
    let consumer = std::thread::spawn(move || tail.collect::<Result<Vec<_>, _>>());
    log.append_records(&[SimpleRecord::new().key(b"order-1").value(b"placed")])?;

    // Slices of the segment files, ready for `sendfile`; nothing is copied.
    assert_eq!(log.read_range(Offset::new(0)..)?.len(), 1);

    log.close()?;
    let records = consumer.join().expect("the consumer does not panic")?;
    assert_eq!(records[0].value.as_deref(), Some(&b"placed"[..]));
    Ok(std::fs::remove_dir_all(disk)?)
}
