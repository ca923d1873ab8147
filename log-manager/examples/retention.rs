//! Keeps the last hour of a log, and remembers that setting across a restart.

use alluvium_log_manager::{BrokerConfig, LeaderRequest, LogManager, NewLog, TopicPartition};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp,
};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = tempfile::tempdir()?;
    let broker = BrokerConfig::builder().log_dirs(vec![disk.path().into()]).build()?;
    let readings = TopicPartition::new("readings", 0);

    let manager = LogManager::start(broker.clone())?;
    manager.alter_topic_config("readings", [("retention.ms", Some("3600000"))])?;
    let log = manager.get_or_create(&readings, &NewLog::new())?;
    for age_minutes in [120, 90, 30] {
        let time = Timestamp::new(log.now().get() - age_minutes * 60_000);
        let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        batch.append(&SimpleRecord::new().timestamp(time).value(b"21.5"))?;
        log.append_as_leader(batch.finish_mut()?, LeaderRequest::new(LeaderEpoch::new(0)))?;
        log.roll()?;
    }
    log.advance_high_watermark()?;
    manager.stop(None)?;
    drop(log);

    let manager = LogManager::start(broker)?;
    assert_eq!(manager.log(&readings)?.delete_old_segments()?, 2);
    manager.stop(None)?;
    Ok(())
}
