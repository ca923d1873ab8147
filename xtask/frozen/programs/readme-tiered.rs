use alluvium_tiered::log_manager::{Copies, Log, LogConfig, ReadOptions, SimpleRecord};
use alluvium_tiered::{Bucket, LocalCatalog, TieredLog};

let root = std::env::temp_dir().join(format!("example-{}", std::process::id()));
let (dir, remote) = (root.join("disk/orders-0"), root.join("bucket"));
std::fs::create_dir(&root)?;
std::fs::create_dir(&remote)?;

// Keep every record, but no uploaded segment on the disk.
let keys = [("remote.storage.enable", "true"), ("retention.ms", "-1"), ("local.retention.bytes", "0")];
let config = LogConfig::from_properties(keys)?;
let log = Log::options().config(config).copies(Copies::Sole).open(&dir)?;
let (bucket, catalog) = (Bucket::open(&remote.to_string_lossy())?, dir.join(LocalCatalog::FILE_NAME));
let (tiered, _) = TieredLog::standalone(log.clone(), bucket, catalog, None, 0)?;

log.append_records(&[SimpleRecord::new().value(b"hello")])?;
log.roll()?;

// Call this periodically, from a thread that may wait for the bucket.
tiered.run_leader(&|| true)?;

assert_eq!(log.size_bytes(), 0);
let record = tiered.reader(ReadOptions::new()).into_iter().next().unwrap()?;
assert_eq!(record.value.unwrap(), b"hello");
log.close()?;
std::fs::remove_dir_all(root)?;
# Ok::<(), Box<dyn std::error::Error>>(())
