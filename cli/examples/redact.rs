//! Replaces the values of one key in a copy of a Kafka partition: `redact DIR KEY`.

use std::error::Error;
use std::fs;
use std::path::Path;

use alluvium_record_format::{Entries, Entry, Position, SimpleRecord};

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [dir, key] = &args[..] else { return Err("usage: redact DIR KEY".into()) };
    redact(dir.as_ref(), key.as_bytes())
}

pub(crate) fn redact(dir: &Path, key: &[u8]) -> Result<(), Box<dyn Error>> {
    let mut paths: Vec<_> =
        fs::read_dir(dir)?.map(|it| Ok(it?.path())).collect::<std::io::Result<_>>()?;
    paths.retain(|it| it.extension().is_some_and(|it| it == "log"));
    paths.first().ok_or("not a partition directory")?;
    for path in &paths {
        let mut segment = Vec::new();
        for entry in Entries::new(&fs::read(path)?, Position::new(0)) {
            let Entry::Batch(batch) = entry? else { return Err("magic 0 or 1".into()) };
            segment.extend(batch.rewrite(|record, out| {
                // A tombstone must stay one.
                if record.key() == Some(key) && record.value().is_some() {
                    out.append(&SimpleRecord::from(record).value(b"****")).map(drop)
                } else {
                    out.append_record(record)
                }
            })?);
        }
        fs::write(path, segment)?;
    }
    Ok(())
}
