//! Rebuilds a key-value table from a compacted log.

use alluvium_store::{Config, Record, Store};

pub(crate) fn main() -> alluvium_store::Result<()> {
    let stock = Store::open("target/example-data")?.log_with("stock", Config::compacted())?;
    stock.append([Record::new("apples", "3"), Record::new("pears", "5")])?;
    stock.append([Record::new("apples", "2"), Record::tombstone("pears")])?;

    let rows = stock.records(..).map(|row| row.map(|row| (row.key, row.value)));
    let mut table = rows.collect::<Result<std::collections::HashMap<_, _>, _>>()?;
    table.retain(|_, value| value.is_some()); // The last value wins; a tombstone has none.
    assert_eq!(table, [(Some("apples".into()), Some("2".into()))].into());
    Ok(())
}
