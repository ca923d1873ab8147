//! Compares the library's record reader with a consumer's view, at both isolation levels.

use std::fs;
use std::path::Path;

use alluvium_log_manager::{Copies, Isolation, Log, OwnedRecord, ReadOptions, RecordReader};
use alluvium_record_format::{LeaderEpoch, Timestamp, TimestampType, crc32c};
use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use xtask::workspace::{empty_dir, entries, name, scratch};
use xtask_rig::kafka::copy_tree;
use xtask_rig::tally::Tally;

const LEVELS: [(&str, Isolation); 2] =
    [("read_uncommitted", Isolation::HighWatermark), ("read_committed", Isolation::TxnCommitted)];

/// Reads each partition that has a view, both as a directory and as an open log in a copy.
pub(super) fn check(disk: &Path, views: &Path, tally: &mut Tally) -> Result<()> {
    let copy = scratch().join(format!("reader-{}", std::process::id()));
    empty_dir(&copy)?;
    copy_tree(disk, &copy)?;
    for view in entries(views)? {
        for (level, isolation) in LEVELS {
            let file = name(&view);
            let Some(partition) = file.strip_suffix(&format!(".{level}.jsonl")) else { continue };
            let result = compare(&disk.join(partition), &copy.join(partition), isolation, &view);
            tally.check(&format!("{} records of {partition}, {level}", name(disk)), result);
        }
    }
    Ok(fs::remove_dir_all(copy)?)
}

fn compare(dir: &Path, copy: &Path, isolation: Isolation, view: &Path) -> Result<()> {
    let text = fs::read_to_string(view)?;
    // The first line holds the offset range.
    let theirs = text.lines().skip(1).map(serde_json::from_str);
    let theirs: Vec<Value> = theirs.collect::<Result<_, _>>()?;
    let log = Log::options().copies(Copies::Replicated).open(copy)?;
    // The checkpoint can lag. A sole replica commits its whole log when it becomes the leader.
    log.increment_high_watermark(log.log_end_offset())?;
    for fetch_bytes in [1, 1 << 20] {
        let options = ReadOptions::new().isolation(isolation).fetch_bytes(fetch_bytes);
        let directory = RecordReader::open(dir, options.clone())?;
        for (source, reader) in [("directory", directory), ("log", log.reader(options))] {
            let ours = reader.into_iter().collect::<Result<Vec<_>, _>>()?;
            for (ours, theirs) in ours.iter().map(to_json).zip(&theirs) {
                ensure!(ours == *theirs, "the {source} has {ours}, but Kafka has {theirs}");
            }
            let (ours, theirs) = (ours.len(), theirs.len());
            ensure!(ours == theirs, "the {source} has {ours} records, but Kafka has {theirs}");
        }
    }
    log.close()?;
    Ok(())
}

fn to_json(record: &OwnedRecord) -> Value {
    let base64 = |bytes: &Vec<u8>| BASE64_STANDARD.encode(bytes);
    let headers = record.headers.iter().map(|it| (base64(&it.0), it.1.as_ref().map(base64)));
    json!({
        "offset": record.offset.get(),
        "timestamp": record.timestamp.map_or(-1, Timestamp::get),
        "timestamp_type": record.batch.timestamp_type.map(TimestampType::name),
        "epoch": record.batch.leader_epoch.map_or(-1, LeaderEpoch::get),
        "key": record.key.as_ref().map(base64),
        "value": record.value.as_ref().map(|it| json!({ "len": it.len(), "crc32c": crc32c(it) })),
        "headers": headers.collect::<Vec<_>>(),
    })
}
