//! The counterpart of `Refill.java`. The oracle builds it in the sources of a release.

use std::error::Error;
use std::sync::Arc;
use std::{env, fs, io};

use alluvium_log_manager::{
    BrokerConfig, LeaderEpoch, LogManager, ManualClock, Offset, TaskQueue, Timestamp,
};

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().collect();
    let config = BrokerConfig::from_properties([("log.dirs", args[1].as_str())])?.0;
    let clock = Arc::new(ManualClock::new(Timestamp::new(1_700_000_000_000)));
    let options = LogManager::options(config).clock(clock.clone());
    let (manager, _) = options.background(Arc::new(TaskQueue::new(clock))).start()?;
    for partition in manager.partitions() {
        let batches = fs::read(format!("{}/{partition}", args[2]))?;
        let log = manager.log(&partition)?;
        log.truncate_to(Offset::new(i64::from_be_bytes(batches[..8].try_into()?)))?;
        log.append_as_follower(&batches, LeaderEpoch::new(1))?;
    }
    println!("done");
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}
