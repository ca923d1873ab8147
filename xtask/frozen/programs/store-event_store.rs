//! Keeps all aggregates in one log. Loads one, and appends to it unless another writer has.
#![expect(clippy::print_stdout, reason = "example output")]

use alluvium_store::{Record, Result, Store};

pub(crate) fn main() -> Result<()> {
    let events = Store::open("target/example-data")?.log("events")?;
    events.append([Record::new("cart-7", "created"), Record::new("cart-7", "item added")])?;
    events.append([Record::new("cart-8", "created")])?;
    let cart = events.key_records("cart-7").collect::<Result<Vec<_>>>()?;
    let version = cart.last().map(|event| event.offset);
    events.append_if_latest("cart-7", version, [Record::new("cart-7", "checked out")])?;
    events.key_records("cart-7").try_for_each(|event| event.map(|event| println!("{event:?}")))
}
