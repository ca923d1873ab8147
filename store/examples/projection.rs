//! An event store with optimistic concurrency, and a projection that applies each event once.
#![expect(clippy::print_stdout, reason = "example output")]

use alluvium_store::{Config, ErrorKind, Log, Record, Result, Store, StoredRecord};

pub(crate) fn main() -> Result<()> {
    let store = Store::open("target/example-bank")?;
    let events = store.log("account-7")?;
    let balances = store.log_with("balances", Config::compacted())?;
    events.append([Record::unkeyed("100")])?;
    println!("withdrawn: {}", withdraw(&events, 30)?);

    // The new balance and the position in `events` are committed together.
    let projection = events.consumer("balances")?;
    for event in projection.records() {
        let event = event?;
        let balance = balances.latest("account-7")?.as_ref().map_or(0, amount) + amount(&event);
        let update = [Record::new("account-7", balance.to_string())];
        store.atomic().append(&balances, update).ack(&projection, event.offset).commit()?;
        println!("balance: {balance}");
    }
    Ok(())
}

/// Withdraws `sum` unless that overdraws the account, even with concurrent writers.
fn withdraw(events: &Log, sum: i64) -> Result<bool> {
    let end = events.end_offset();
    let balance: i64 = events.records(..end).map(|it| Ok(amount(&it?))).sum::<Result<_>>()?;
    if balance < sum {
        return Ok(false);
    }
    match events.append_at(end, [Record::unkeyed((-sum).to_string())]) {
        Err(error) if error.kind() == ErrorKind::Conflict => withdraw(events, sum),
        appended => appended.map(|_| true),
    }
}

fn amount(record: &StoredRecord) -> i64 {
    record.value_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}
