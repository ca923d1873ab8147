//! An event store with optimistic concurrency, and a projection that applies each event once.
#![expect(clippy::print_stdout, reason = "example output")]

use alluvium_store::{Config, ErrorKind, Log, Record, Result, Store, StoredRecord};

pub(crate) fn main() -> Result<()> {
    let store = Store::open("target/example-bank")?;
    let events = store.log("events")?;
    let balances = store.log_with("balances", Config::compacted())?;
    events.append([Record::new("account-7", "100")])?;
    println!("withdrawn: {}", withdraw(&events, "account-7", 30)?);

    // The new balance and the position in `events` are committed together.
    let projection = events.consumer("balances")?;
    for event in projection.records() {
        let event = event?;
        let account = event.key_str().unwrap_or_default();
        let balance = balances.latest(account)?.as_ref().map_or(0, amount) + amount(&event);
        let update = [Record::new(account, balance.to_string())];
        store.atomic().append(&balances, update).ack(&projection, event.offset).commit()?;
        println!("balance: {balance}");
    }
    Ok(())
}

/// Withdraws `sum` unless that overdraws the account, even with concurrent writers.
fn withdraw(events: &Log, account: &str, sum: i64) -> Result<bool> {
    let past = events.key_records(account).collect::<Result<Vec<_>>>()?;
    let is_covered = past.iter().map(amount).sum::<i64>() >= sum;
    let withdrawal = is_covered.then(|| Record::new(account, (-sum).to_string()));
    match events.append_if_latest(account, past.last().map(|it| it.offset), withdrawal) {
        Err(error) if error.kind() == ErrorKind::Conflict => withdraw(events, account, sum),
        appended => appended.map(|_| is_covered),
    }
}

fn amount(record: &StoredRecord) -> i64 {
    record.value_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}
