use alluvium_log_manager::{BrokerConfig, Copies, LogManager, NewLog, SimpleRecord, TopicPartition};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disks = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&disks)?;
    let dirs = format!("{0}/d1,{0}/d2", disks.display());
    let properties = [("log.dirs", dirs.as_str()), ("log.retention.ms", "-1")];
    // A topic key, such as `retention.ms`, is unknown here and would have no effect.
    let (config, unknown_keys) = BrokerConfig::from_properties(properties)?;
    assert!(unknown_keys.is_empty(), "{unknown_keys:?}");

    let (manager, _report) = LogManager::options(config).copies(Copies::Sole).start()?;
    manager.tick_in_background(1_000);
    let log = manager.get_or_create(&TopicPartition::new("orders", 0), &NewLog::new())?;
    log.append_records(&[SimpleRecord::new().key(b"order-1").value(b"placed")])?;

    let stopped = manager.stop(None)?;
    assert!(stopped.dirs.iter().all(|dir| dir.is_clean));
    Ok(std::fs::remove_dir_all(disks)?)
}
