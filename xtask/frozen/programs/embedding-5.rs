use std::collections::HashMap;
use alluvium_store::{Config, Record, Result, Store};

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let users = Store::open(&dir)?.log_with("users", Config::compacted())?;
    users.append([Record::new("a", "1"), Record::new("b", "2"), Record::tombstone("a")])?;

    let (mut rows, mut next) = (HashMap::new(), users.start_offset());
    loop {
        let page = users.records(next..).take(1000).collect::<Result<Vec<_>>>()?;
        let Some(last) = page.last() else { break };
        next = last.offset + 1;
        rows.extend(page.into_iter().map(|record| (record.key, record.value)));
    }
    assert_eq!(rows.values().flatten().count(), 1);
    Ok(())
}
