//! Writes a log, reopens it and reads the records back.
#![expect(clippy::print_stdout, reason = "example output")]

use std::{env, fs, process};

use alluvium_store::{Record, Result, Store};

pub(crate) fn main() -> Result<()> {
    let dir = env::temp_dir().join(format!("alluvium-quickstart-{}", process::id()));
    fs::create_dir(&dir)?;

    let orders = Store::open(&dir)?.log("orders")?;
    for state in ["placed", "paid", "shipped"] {
        // The record is on disk when `append` returns.
        let offset = orders.append([Record::new("order-1", state)])?;
        println!("wrote offset {offset}");
    }
    drop(orders); // Dropping the last handle closes the store.

    let orders = Store::open(&dir)?.log("orders")?;
    println!("reopened the store");
    for record in orders.records(..) {
        let record = record?;
        let (key, value) = (record.key_str().unwrap_or("-"), record.value_str().unwrap_or("-"));
        println!("read offset {}: {key} {value}", record.offset);
    }
    drop(orders);
    Ok(fs::remove_dir_all(&dir)?)
}
