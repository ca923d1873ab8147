//! Compares a recovery from a resume point with a full scan of the same files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{BrokerConfig, Copies, Isolation, Log, LogManager, OffsetQuery};
use alluvium_record_format::{Entries, Entry, Offset, Position, Timestamp};
use anyhow::{Result, ensure};

use super::workload::NOW;

/// The number of compared states in which recovery skipped part of a segment.
static RESUMED: AtomicU64 = AtomicU64::new(0);

/// Returns whether any compared state has resumed.
pub(super) fn is_covered() -> bool {
    RESUMED.load(Ordering::Relaxed) > 0
}

/// Prints how many states resumed. Fails if none did.
pub(super) fn report() -> Result<()> {
    let count = RESUMED.load(Ordering::Relaxed);
    ensure!(count > 0, "no state recovered from a resume point; explore more traces");
    println!("  {count} states recovered from a resume point, and each equals a full scan");
    Ok(())
}

pub(crate) fn has_resumed(log: &Log) -> bool {
    log.load_report().recovered.iter().any(|it| it.skipped_bytes > 0)
}

/// Recovers a log directory without any background work, and returns its logs.
pub(crate) fn recover(dir: &Path, full_scan: bool) -> Result<(LogManager, Vec<Log>)> {
    let properties = [
        ("log.dirs", &*dir.to_string_lossy()),
        ("alluvium.recovery.full.scan", &full_scan.to_string()),
        ("alluvium.recovery.budget.bytes", "-1"),
        ("log.index.size.max.bytes", "4096"),
        ("transaction.partition.verification.enable", "false"),
    ];
    let clock = Arc::new(ManualClock::new(Timestamp::new(NOW)));
    let options = LogManager::options(BrokerConfig::from_properties(properties)?.0)
        .copies(Copies::of_log_dir(dir)?.unwrap_or(Copies::Replicated));
    let options = options.clock(Arc::<ManualClock>::clone(&clock));
    let (manager, _) = options.background(Arc::new(TaskQueue::new(clock))).start()?;
    let logs = manager.partitions().iter().map(|it| manager.log(it)).collect::<Result<_, _>>()?;
    Ok((manager, logs))
}

/// Checks that `logs` answer every query as the fully `scanned` logs do.
pub(crate) fn compare(logs: &[Log], scanned: &[Log]) -> Result<()> {
    ensure!(!scanned.iter().any(has_resumed), "a full scan skipped part of a segment");
    let [ours, expected] = [logs, scanned].map(|logs| {
        let mut all = BTreeSet::new();
        for log in logs {
            all.extend(facts(log)?.iter().map(|fact| format!("{}: {fact}", log.name())));
        }
        anyhow::Ok(all)
    });
    let (ours, expected) = (ours?, expected?);
    let (extra, missing) = (&ours - &expected, &expected - &ours);
    ensure!(ours == expected, "recovery finds {extra:#?}, but a full scan finds {missing:#?}");
    RESUMED.fetch_add(logs.iter().any(has_resumed).into(), Ordering::Relaxed);
    Ok(())
}

/// Describes the records, lookups, producers, aborted transactions and leader epochs of a log.
///
/// A scan cannot rebuild the state that only deleted batches imply, and a snapshot keeps it. A log
/// that lacks offsets is therefore described by the state that applies to its remaining batches.
fn facts(log: &Log) -> Result<Vec<String>> {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    let mut facts = vec![format!("offsets {start}..{end}")];
    let (producers, mut aborts) = (log.active_producers()?, Vec::new());
    for segment in log.serving().segment_list().1 {
        aborts.extend(segment.aborted()?.iter().copied());
    }
    let (mut times, mut present) = (BTreeSet::from([0]), 0);
    for offset in (start.get()..end.get()).map(Offset::new) {
        let mut bytes = Vec::new();
        match log.read(offset, 1, Isolation::LogEnd, true) {
            Ok(read) => _ = read.slice.map(|it| it.read_to(&mut bytes)).transpose()?,
            Err(error) => facts.push(format!("offset {offset} fails with {:?}", error.code())),
        }
        facts.push(format!("offset {offset} reads CRC {}", crc32c::crc32c(&bytes)));
        let Some(Ok(Entry::Batch(batch))) = Entries::new(&bytes, Position::new(0)).next() else {
            continue;
        };
        let header = batch.header();
        let (last, id) = (header.last_offset(), header.producer_id());
        present += i64::from(header.base_offset() <= offset);
        times.extend(header.max_timestamp().iter().flat_map(|it| [it.get(), it.get() + 1]));
        facts.push(format!("batch {last} has epoch {:?}", log.serving().epoch_for_offset(last)));
        if header.attributes().is_control() {
            continue;
        }
        let mut own = aborts.iter().filter(|it| Some(it.producer_id) == id);
        let is_aborted = own.any(|it| (it.first_offset..=it.last_offset).contains(&last));
        let producer = producers.iter().find(|it| Some(it.producer_id) == id).map(|it| {
            let is_open = it.current_txn_first_offset.is_some_and(|first| first <= last);
            (it.producer_epoch, it.last_batch(), is_open)
        });
        facts.push(format!("batch {last} has producer {producer:?}, aborted: {is_aborted}"));
    }
    let queries = times.into_iter().map(|it| OffsetQuery::AtOrAfter(Timestamp::new(it)));
    for query in queries.chain([OffsetQuery::MaxTimestamp]) {
        facts.push(format!("{query:?} is {:?}", log.offset_for(query).map_err(|it| it.code())));
    }
    if present == end.get() {
        facts.extend(producers.iter().map(|it| format!("{it:?}")));
        facts.extend([format!("aborts {aborts:?}"), format!("epochs {:?}", log.leader_epochs())]);
    }
    Ok(facts)
}
