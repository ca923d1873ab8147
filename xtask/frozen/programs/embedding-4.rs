use alluvium_store::{Config, Record, Result, Store};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Store::open(&dir)?;
    let (events, status) = (store.log("events")?, store.log_with("status", Config::compacted())?);
    events.append_if_latest("order-1", None, [Record::new("order-1", "placed")])?;
    events.append_if_latest("order-2", None, [Record::new("order-2", "placed")])?;

    let order = events.key_records("order-1").collect::<Result<Vec<_>>>()?;
    let version = order.last().map(|event| event.offset);
    events.append_if_latest("order-1", version, [Record::new("order-1", "paid")])?;
    let stale = events.append_if_latest("order-1", version, [Record::new("order-1", "cancelled")]);
    assert_eq!(stale.unwrap_err().actual_offset(), Some(2));

    let projection = events.consumer("status")?;
    for event in projection.records() {
        let event = event?;
        let update = [Record::new(event.key.unwrap_or_default(), event.value.unwrap_or_default())];
        store.atomic().append(&status, update).ack(&projection, event.offset).commit()?;
    }
    assert_eq!(status.latest("order-1")?.unwrap().value_str(), Some("paid"));
    Ok(())
}
