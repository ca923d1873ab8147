let store = Store::options().tiered_storage("s3://my-bucket/logs").open("data")?;
let log = store.log_with("events", Config::new().local_retention_bytes(256 << 20))?;
