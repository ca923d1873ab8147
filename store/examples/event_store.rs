//! Appends events durably and replays the history, which grows with each run.
#![expect(clippy::print_stdout, reason = "example output")]

use alluvium_store::{Record, Result, Store};

pub(crate) fn main() -> Result<()> {
    let events = Store::open("target/example-data")?.log("events")?;
    events.append([Record::new("cart-7", "created"), Record::new("cart-7", "item added")])?;
    events.append([Record::new("cart-7", "checked out").header("source", "web")])?;
    for event in events.records(..) {
        println!("{:?}", event?);
    }
    Ok(())
}
