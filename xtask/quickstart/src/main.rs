//! Takes a log through its life on the seven core crates, and checks each step.
#![expect(clippy::print_stdout, reason = "an example")]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::{Log, LogConfig, OffsetQuery, ReadOptions};
use alluvium_record_format::{Entries, Offset, Position, SimpleRecord, Timestamp};
use alluvium_recovery::LoadReport;
use alluvium_segment::{FileKind, Listing, SegmentFileName};
use alluvium_sparse_index::OffsetIndex;
use alluvium_zerocopy_net::{Response, SendPath, SocketSender};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The time of the first record. Each later record is one second newer.
const START_MS: i64 = 1_700_000_000_000;

fn main() -> Result {
    let disk = tempfile::tempdir()?;
    let dir = disk.path().join("orders-0");
    let log = open(&dir)?;
    append(&log)?;
    list_files(&dir)?;
    find_by_offset(&log, &dir)?;
    find_by_time(&log)?;
    let log = crash_and_recover(log, &dir)?;
    compact(&log)?;
    apply_retention(&log)?;
    serve(&log)?;
    log.close()?;
    Ok(())
}

fn open(dir: &Path) -> Result<Log> {
    let config = LogConfig::from_properties([
        ("segment.bytes", "1048576"),
        ("cleanup.policy", "compact,delete"),
        ("retention.bytes", "1048576"),
        ("retention.ms", "-1"),
    ])?;
    Ok(Log::open(dir, config)?)
}

/// Appends 2,000 orders, each of which is placed and then shipped.
fn append(log: &Log) -> Result {
    for number in 0..4000 {
        let key = format!("order-{}", number / 2);
        let value = format!("{:1000}", if number % 2 == 0 { "placed" } else { "shipped" });
        let record = SimpleRecord::new().key(key.as_bytes()).value(value.as_bytes());
        log.append_records(&[record.timestamp(Timestamp::new(START_MS + number * 1000))])?;
    }
    let (records, segments) = (log.high_watermark().get(), log.segments().len());
    assert!(records == 4000 && segments > 1);
    println!("append     {records} records in {segments} segments");
    Ok(())
}

/// Lists the segments. Kafka names each after its first offset.
fn list_files(dir: &Path) -> Result {
    let listing = Listing::read(dir)?;
    let mut bases: Vec<_> = listing.names(FileKind::Log).map(|name| name.offset.get()).collect();
    bases.sort_unstable();
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        assert_eq!(listing.names(kind).count(), bases.len());
    }
    println!("files      a .log, an .index and a .timeindex at each of {bases:?}");
    Ok(())
}

/// Reads one record, and shows the sparse index entry from which the log scans for it.
fn find_by_offset(log: &Log, dir: &Path) -> Result {
    let offset = Offset::new(742);
    let mut records = log.reader(ReadOptions::new().offsets(offset..)).into_iter();
    let key = String::from_utf8(records.next().ok_or("no record")??.key.unwrap_or_default())?;
    let index = fs::read(file(dir, Offset::new(0), FileKind::OffsetIndex))?;
    let entry = OffsetIndex::new(Offset::new(0), &index).lookup(offset);
    assert!(key == "order-371" && entry.offset <= offset);
    println!(
        "by offset  {offset} is {key}; the index has {} at byte {}",
        entry.offset, entry.position
    );
    Ok(())
}

fn find_by_time(log: &Log) -> Result {
    let query = OffsetQuery::AtOrAfter(Timestamp::new(START_MS + 3_600_000));
    let offset = log.offset_for(query)?.ok_or("no record")?.offset;
    assert_eq!(offset.get(), 3600);
    println!("by time    the second hour starts at offset {offset}");
    Ok(())
}

/// Leaves what a crash during a write leaves: a log that is not closed, and part of a batch.
fn crash_and_recover(log: Log, dir: &Path) -> Result<Log> {
    let (base, _) = log.segments().pop().ok_or("no segment")?;
    drop(log);
    let path = file(dir, base, FileKind::Log);
    let torn = &fs::read(&path)?[..500];
    File::options().append(true).open(&path)?.write_all(torn)?;

    let log = open(dir)?;
    let report: &LoadReport = log.load_report();
    let (removed, records) = (report.cut_bytes(), log.high_watermark().get());
    assert_eq!((removed, records), (500, 4000));
    println!("recover    truncated {removed} bytes of a torn batch, kept {records} records");
    Ok(log)
}

fn compact(log: &Log) -> Result {
    log.roll()?; // Compaction leaves the active segment alone.
    clean_log(log)?;
    let records = log.reader(ReadOptions::new()).into_iter();
    let records = records.collect::<std::result::Result<Vec<_>, _>>()?;
    let is_shipped = |value: &Vec<u8>| value.starts_with(b"shipped");
    assert!(records.len() == 2000 && records.iter().flat_map(|it| &it.value).all(is_shipped));
    println!("compact    kept the latest record of {} keys", records.len());
    Ok(())
}

/// Deletes whole segments down to `retention.bytes`. `retain_in_background` does this on a timer.
fn apply_retention(log: &Log) -> Result {
    let (deleted, start) = (log.delete_old_segments()?, log.log_start_offset());
    assert!(start.get() > 0 && log.size_bytes() >= 1 << 20);
    println!("retain     deleted {deleted} of the segments; the log starts at offset {start}");
    Ok(())
}

/// Sends a range from the page cache to a socket, and checks the batches at the other end.
fn serve(log: &Log) -> Result {
    let (socket, mut client) = UnixStream::pair()?;
    let client = thread::spawn(move || {
        let mut bytes = Vec::new();
        client.read_to_end(&mut bytes).map(|_| bytes)
    });
    let (offsets, mut sender) = (Offset::new(2500)..Offset::new(3500), SocketSender::new());
    let slices = log.read_range(offsets.clone())?;
    sender.send(socket, &mut slices.into_iter().fold(Response::new(), Response::slice))?;

    let (bytes, mut batches) = (client.join().expect("the client does not panic")?, 0);
    for batch in Entries::new(&bytes, Position::new(0)) {
        batch?.verify_crc()?;
        batches += 1;
    }
    assert_eq!(batches, 500);
    let path = if sender.path() == SendPath::ZeroCopy { "sendfile" } else { "a copy" };
    println!("serve      sent {batches} batches of {}..{} with {path}", offsets.start, offsets.end);
    Ok(())
}

fn file(dir: &Path, base: Offset, kind: FileKind) -> PathBuf {
    dir.join(SegmentFileName::new(base, kind).to_string())
}
