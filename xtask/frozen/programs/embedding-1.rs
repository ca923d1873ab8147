use alluvium_store::{Record, Result, Store};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let orders = Store::open(&dir)?.log("orders")?;
    let processed = orders.append([Record::new("order-1", "placed")])?;
    orders.append([Record::new("order-1", "paid").header("method", "card")])?;

    // `records` stops at the current end of the log. `tail` waits for more.
    assert_eq!(orders.records(..).collect::<Result<Vec<_>>>()?.len(), 2);
    let next = orders.tail(processed + 1).next().expect("the store is open")?;
    assert_eq!(next.value_str(), Some("paid"));
    Ok(())
}
