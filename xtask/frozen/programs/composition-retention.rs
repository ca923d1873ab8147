//! Follows a log while retention keeps its last hour.

use std::time::Duration;

use alluvium_log_manager::{Copies, Log, LogConfig, SimpleRecord, Timestamp};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    // Retention deletes whole segments, and by default a segment spans up to seven days.
    let keys = [("retention.ms", "3600000"), ("segment.ms", "600000"), ("alluvium.retention.by.timestamp", "true")];
    let options = Log::options().config(LogConfig::from_properties(keys)?).copies(Copies::Sole);
    let log = options.open(disk.path().join("readings-0"))?;
    for age_minutes in [120, 90, 30] {
        let time = Timestamp::new(log.now().get() - age_minutes * 60_000);
        log.append_records(&[SimpleRecord::new().timestamp(time).value(b"21.5")])?;
    }

    log.retain_in_background(10);
    while log.log_start_offset().get() < 2 {
        std::thread::sleep(Duration::from_millis(10));
    }

    // The tail returns the last reading and the next one, and ends with the log.
    let tail = log.tail_from_start();
    let consumer = std::thread::spawn(move || tail.collect::<Result<Vec<_>, _>>());
    log.append_records(&[SimpleRecord::new().value(b"22.0")])?;
    log.close()?;
    assert_eq!(consumer.join().expect("the consumer does not panic")?.len(), 2);
    Ok(())
}
