//! An only copy that loses files returns every synced record or an error, and retention deletes
//! nothing. `docs/format/gaps.md#losses-without-evidence` lists the exceptions.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogManager, NewLog, ReadError, ReadOptions, RecordReader,
    SimpleRecord, TopicPartition,
};
use alluvium_record_format::{Entries, Offset, Position, Timestamp};
use alluvium_segment::{FileKind, SegmentFileName, files};
use tempfile::TempDir;

type Outcome<T> = Result<T, Box<dyn Error>>;

const WRITTEN: Timestamp = Timestamp::new(1_700_000_000_000);
/// Past Kafka's default retention, and within that of the logs.
const REOPENED: Timestamp = Timestamp::new(WRITTEN.get() + 10 * 86_400_000);
const POLICIES: [&str; 3] = ["delete", "compact", "compact,delete"];
/// The keys of each segment. Compaction leaves gaps at the start, in the middle and at the end.
const SEGMENTS: [&str; 4] = ["abcd", "aec", "fg", "hi"];
/// The base offset of the sealed segment that compaction has not reached.
const DIRTY_BASE: i64 = 7;
const ACTIVE_BASE: i64 = 9;
const PARTITION: &str = "stock-0";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Host {
    Standalone,
    Managed,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Close,
    Drop,
    Kill,
}

fn open(host: Host, root: &Path, now: Timestamp) -> Outcome<(Log, Option<LogManager>)> {
    let clock = Arc::new(ManualClock::new(now));
    let queue = Arc::new(TaskQueue::new(Arc::<ManualClock>::clone(&clock)));
    if host == Host::Standalone {
        let options = Log::options().copies(Copies::Sole).clock(clock).background(queue);
        return Ok((options.open(root.join(PARTITION))?, None));
    }
    let config = BrokerConfig::from_properties([("log.dirs", root.to_str().unwrap())])?.0;
    let options = LogManager::options(config).copies(Copies::Sole).clock(clock).background(queue);
    let manager = options.start()?.0;
    let log = manager.get_or_create(&TopicPartition::new("stock", 0), &NewLog::new())?;
    Ok((log, Some(manager)))
}

/// Thousands of opens would otherwise wait for the disk.
fn scratch() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Returns the log directory as `ending` leaves it, and the offsets of its records.
fn write(host: Host, policy: &str, ending: Ending) -> (TempDir, Vec<i64>) {
    // Compaction on tmpfs would turn off uncached I/O for the other tests of this process.
    let (root, killed) = (tempfile::tempdir().unwrap(), scratch());
    let (log, manager) = open(host, root.path(), WRITTEN).unwrap();
    let config = [("cleanup.policy", policy), ("retention.ms", "-1"), ("segment.bytes", "1048576")];
    log.alter_config(config.map(|(key, value)| (key, Some(value)))).unwrap();
    for (index, keys) in SEGMENTS.into_iter().enumerate() {
        for key in keys.as_bytes().chunks(1) {
            log.append_records(&[SimpleRecord::new().key(key).value(b"1")]).unwrap();
        }
        if index + 1 < SEGMENTS.len() {
            log.roll().unwrap();
        }
        if index == 1 && policy != "delete" {
            clean_log(&log).unwrap();
        }
    }
    log.commit_all().unwrap();
    log.hosting().delete_pending_files().unwrap();
    let expected = offsets(log.reader(ReadOptions::new().isolation(Isolation::LogEnd))).unwrap();
    match (ending, &manager) {
        (Ending::Close, None) => drop(log.close().unwrap()),
        (Ending::Close, Some(manager)) => assert!(manager.stop(None).unwrap().dirs[0].is_clean),
        (Ending::Drop, _) => {}
        (Ending::Kill, _) => testkit::copy_dir(root.path(), killed.path(), |_| true),
    }
    drop((log, manager));
    (if ending == Ending::Kill { killed } else { root }, expected)
}

fn offsets(reader: RecordReader) -> Result<Vec<i64>, ReadError> {
    reader.into_iter().map(|it| Ok(it?.offset.get())).collect()
}

fn ranged(log: &Log) -> Outcome<Vec<i64>> {
    let mut bytes = Vec::new();
    log.read_range(..)?.iter().try_for_each(|it| it.read_to(&mut bytes))?;
    Entries::new(&bytes, Position::new(0)).map(|it| Ok(it?.last_offset().get())).collect()
}

/// Returns each file, each pair, and the files of each run of first or last segments.
fn losses(root: &Path) -> Vec<Vec<PathBuf>> {
    let all = testkit::files_below(root);
    let all: Vec<_> = all.iter().map(|it| it.strip_prefix(root).unwrap().to_owned()).collect();
    let offset = |it: &Path| Some(SegmentFileName::parse(it.file_name()?.to_str()?)?.offset.get());
    let within = |range: Range<i64>| {
        let found = all.iter().filter(|it| offset(it).is_some_and(|it| range.contains(&it)));
        found.cloned().collect::<Vec<_>>()
    };
    let mut losses = Vec::new();
    for (index, file) in all.iter().enumerate() {
        losses.push(vec![file.clone()]);
        losses.extend(all[index + 1..].iter().map(|other| vec![file.clone(), other.clone()]));
    }
    for base in all.iter().filter_map(|it| offset(it)).collect::<BTreeSet<_>>() {
        for run in [within(0..base), within(base..i64::MAX)] {
            let logs = run.iter().filter(|it| it.extension() == Some("log".as_ref()));
            losses.extend([logs.cloned().collect(), run]);
        }
    }
    losses
}

/// Returns the calls that hide a loss or delete records, and whether any call has failed.
fn check(host: Host, root: &Path, expected: &[i64]) -> (Vec<&'static str>, bool) {
    let closed =
        RecordReader::open(root.join(PARTITION), ReadOptions::new().isolation(Isolation::LogEnd));
    let mut reads = vec![("directory", closed.and_then(offsets).ok())];
    let (mut faults, mut has_error) = (Vec::new(), true);
    if let Ok((log, _manager)) = open(host, root, REOPENED) {
        reads.push((
            "reader",
            offsets(log.reader(ReadOptions::new().isolation(Isolation::LogEnd))).ok(),
        ));
        reads.push(("range", ranged(&log).ok()));
        has_error = !log.missing_offsets().unwrap().is_empty();
        if !has_error && reads[1].1.is_none() {
            faults.push("missing_offsets");
        }
        let (size, tail) = (log.size_bytes(), log.tail(log.log_start_offset()));
        log.delete_old_segments().unwrap();
        let is_kept = log.size_bytes() == size;
        log.close().unwrap();
        let tailed = tail.map(|it| Some(it.ok()?.offset.get())).collect();
        if is_kept { reads.push(("tail", tailed)) } else { faults.push("retention") }
    }
    has_error |= reads.iter().any(|it| it.1.is_none());
    let is_short = |it: &&(_, Option<Vec<i64>>)| it.1.as_ref().is_some_and(|it| it != expected);
    faults.extend(reads.iter().filter(is_short).map(|it| it.0));
    (faults, has_error)
}

/// Returns the calls that go wrong because no file is left that shows the loss.
fn without_evidence(policy: &str, ending: Ending, lost: &[PathBuf]) -> &'static [&'static str] {
    let has = |name: &str| lost.iter().any(|it| *it == Path::new(PARTITION).join(name));
    let has_segment =
        |base| has(&SegmentFileName::new(Offset::new(base), FileKind::Log).to_string());
    let compacts = policy != "delete";
    if (has_segment(ACTIVE_BASE) && has(files::DURABLE_OFFSET) && ending != Ending::Close)
        || (has_segment(DIRTY_BASE)
            && compacts
            && (has(files::GAP_LEDGER) || has(files::FIRST_SEGMENT)))
    {
        &["directory", "reader", "range", "tail"]
    } else {
        &[]
    }
}

fn sweep(host: Host, ending: Ending) {
    let mut wrong = Vec::new();
    for policy in POLICIES {
        let (original, expected) = write(host, policy, ending);
        for lost in losses(original.path()) {
            let root = scratch();
            testkit::copy_dir(original.path(), root.path(), |_| true);
            for file in &lost {
                fs::remove_file(root.path().join(file)).unwrap();
            }
            let (faults, has_error) = check(host, root.path(), &expected);
            let keeps_records = lost.iter().all(|it| it.extension() != Some("log".as_ref()));
            if keeps_records && has_error {
                wrong.push(format!("{policy}: {lost:?}: a false alarm"));
            } else if faults != without_evidence(policy, ending, &lost) {
                wrong.push(format!("{policy}: {lost:?}: {faults:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} results differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_closed_standalone_log_hides_no_loss() {
    sweep(Host::Standalone, Ending::Close);
}

#[test]
fn a_dropped_standalone_log_hides_no_loss() {
    sweep(Host::Standalone, Ending::Drop);
}

#[test]
fn a_killed_standalone_log_hides_no_loss() {
    sweep(Host::Standalone, Ending::Kill);
}

#[test]
fn a_stopped_manager_hides_no_loss() {
    sweep(Host::Managed, Ending::Close);
}

#[test]
fn a_dropped_manager_hides_no_loss() {
    sweep(Host::Managed, Ending::Drop);
}

#[test]
fn a_killed_manager_hides_no_loss() {
    sweep(Host::Managed, Ending::Kill);
}
