use alluvium_store::{Record, Result, Store};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let log = Store::open(&dir)?.log("raft")?;
    log.append_at(0, ["a", "b", "c"].map(Record::unkeyed))?;
    log.truncate(2)?; // a conflict with the leader
    log.trim(1)?; // after a local snapshot
    assert_eq!(log.last(10)?.len(), 1);
    log.restart_at(500)?; // after the leader's snapshot
    assert_eq!(log.end_offset(), 500);
    Ok(())
}
