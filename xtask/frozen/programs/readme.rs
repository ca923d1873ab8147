use alluvium_log_manager::{Copies, Durability, Log, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disk = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&disk)?;
    // This log has no replica, and syncs each append before consumers see it.
    let options = Log::options().copies(Copies::Sole).durability(Durability::GroupCommit);
    let log = options.clone().open(disk.join("orders-0"))?;
    log.append_records(&[SimpleRecord::new().key(b"order-1").value(b"placed")])?;
    drop(log); // The record is on disk, so it survives without a `close`.

    let log = options.open(disk.join("orders-0"))?;
    // A tail returns the stored records, and then waits for new ones.
    let record = log.tail_from_start().next().ok_or("the log is closed")??;
    assert_eq!(record.value.as_deref(), Some(&b"placed"[..]));
    log.close()?;
    Ok(std::fs::remove_dir_all(disk)?)
}
