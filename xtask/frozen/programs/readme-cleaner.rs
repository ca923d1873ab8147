use alluvium_cleaner::clean_log;
use alluvium_cleaner::log_manager::{Copies, Log, LogConfig, ReadOptions, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&disk)?;
    let config = LogConfig::from_properties([("cleanup.policy", "compact")])?;
    let log = Log::options().config(config).copies(Copies::Sole).open(disk.join("stock-0"))?;
    for value in [b"old", b"new"] {
        log.append_records(&[SimpleRecord::new().key(b"apples").value(value)])?;
    }
    log.roll()?;

    clean_log(&log)?;
    let records = log.reader(ReadOptions::new()).into_iter().collect::<Result<Vec<_>, _>>()?;
    assert_eq!((records.len(), records[0].offset.get()), (1, 1));
    log.close()?;
    Ok(std::fs::remove_dir_all(disk)?)
}
