use alluvium_store::{Record, Result, Store};

fn main() -> Result<()> {
    let dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&dir)?;
    let orders = Store::open(&dir)?.log("orders")?;
    let offset = orders.append([Record::new("order-1", "placed")])?;
    for record in orders.records(offset..) {
        println!("{:?}", record?);
    }
    drop(orders);
    Ok(std::fs::remove_dir_all(dir)?)
}
