use std::ops::ControlFlow;

use alluvium_recovery::segment::FilePool;
use alluvium_recovery::{LoadConfig, PartitionDir, Timestamp, plan};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let partition = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&partition)?;
    std::fs::write(partition.join("00000000000000000000.log"), b"torn")?;

    // List the repairs that the partition needs, without making them.
    let dir = PartitionDir::read_only(&partition, &FilePool::for_this_process());
    let config = LoadConfig::new(Timestamp::new(1_700_000_000_000));
    for step in &plan(&dir, &config, &mut |_| ControlFlow::Continue(()))?.report().steps {
        println!("{step}");
    }
    Ok(std::fs::remove_dir_all(partition)?)
}
