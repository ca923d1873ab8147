//! Checks what format 4 adds: key indexes, the idle list, raised log start offsets, one-sync atomic
//! writes and backup leases. Each check fails if the fixture lacks its feature.

mod stamps;
pub(super) mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::UNIX_EPOCH;

use alluvium_segment::files::{self, STORE_STATE_TOPIC};
use alluvium_store::{Log, Store, read_partition};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;

use self::workload::{
    EXPIRED_BUCKET, HELD_BUCKET, IDLE_COUNT, LEASE_DIR, MANY, MANY_KILLED, TENTATIVE, TORN, TRIMS,
    WRITERS,
};
use super::format3::workload::{BUCKET, RUNS, STATE};
use super::format3::{check_atomic_write, open_copy};
use super::store_workload::open;
use super::stores::{check_store, describe, restore};
use super::tally::ReleaseTally;
use super::{cli, compare, read, record};
use crate::conformance::Alluvium;

const STORES: [&str; 4] = [MANY, MANY_KILLED, TENTATIVE, TORN];

/// The producer of the marker between two atomic writes of one round.
const SEPARATOR_PRODUCER: i64 = (1 << 62) - 1;

/// Runs the checks. Call this before those of format 3, which change [`STATE`] and [`BUCKET`].
pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    for name in [MANY, MANY_KILLED] {
        tally.check(&format!("{name}, key indexes"), check_key_indexes(work, name));
        tally.check(&format!("{name}, idle list"), check_idle_list(work, name));
    }
    tally.check("raised log start offset", check_raised_start(work));
    tally.check("atomic writes that share a round", check_shared_round(work));
    tally.check("consumer at a deleted marker", check_gap(work));
    for (name, is_committed) in [(TENTATIVE, true), (TORN, false)] {
        tally.check(&format!("{name}, atomic write"), check_tentative(work, name, is_committed));
    }
    tally.check("released lease", check_released_lease(work));
    for (bucket, is_held) in [(HELD_BUCKET, true), (EXPIRED_BUCKET, false)] {
        tally.check(bucket, check_unreleased_lease(work, alluvium, bucket, is_held));
    }
    for name in STORES {
        tally.check(name, check_store(&work.join(name), alluvium));
    }
}

/// Records what the current code finds in each store, and leaves them unchanged.
pub(super) fn record_all(work: &Path) -> Result<()> {
    for name in STORES {
        record(&work.join(name), &describe(&open_copy(work, name, |_| Ok(()))?)?)?;
    }
    Ok(())
}

/// Checks that lookups are correct with stale indexes, and that they use current ones unchanged.
fn check_key_indexes(work: &Path, name: &str) -> Result<()> {
    check_lookups(&open_copy(work, name, |_| Ok(()))?.log("keyed")?).context("stale indexes")?;
    let store = open_copy(work, name, stamps::renew_key_indexes)?;
    check_lookups(&store.log("keyed")?)?;
    let indexes = stamps::key_indexes(store.path())?;
    ensure!(indexes.len() == 2, "the fixture has {} key indexes, expected 2", indexes.len());
    for (_, index) in indexes {
        ensure!(fs::metadata(&index)?.modified()? == UNIX_EPOCH, "{} was rebuilt", index.display());
    }
    Ok(())
}

/// Compares the lookups of every key with a scan.
fn check_lookups(log: &Log) -> Result<()> {
    let mut scanned = BTreeMap::from([("absent".to_owned(), Vec::new())]);
    for record in log.records(..) {
        let record = record?;
        let key = record.key_str().context("a record has no key")?;
        let records = scanned.entry(key.into()).or_default();
        if record.value.is_some() { records.push(record) } else { records.clear() }
    }
    for (key, expected) in scanned {
        let found: Vec<_> = log.key_records(&key).collect::<Result<_, _>>()?;
        ensure!(found == expected, "the records of {key} are {found:?}, expected {expected:?}");
        let latest = log.latest(&key)?;
        ensure!(latest.as_ref() == expected.last(), "the latest record of {key} is {latest:?}");
    }
    Ok(())
}

/// Checks that startup skips the listed logs, and that their first use finds every record.
fn check_idle_list(work: &Path, name: &str) -> Result<()> {
    let loaded = count_open_idle_logs(&open_copy(work, name, |_| Ok(()))?)?;
    ensure!(loaded == IDLE_COUNT, "with a stale list, startup loaded only {loaded} idle logs");
    let store = open_copy(work, name, stamps::renew_idle_list)?;
    let loaded = count_open_idle_logs(&store)?;
    ensure!(loaded == 0, "startup loaded {loaded} logs that the idle list has");
    compare(&work.join(name), &describe(&store)?)
}

/// Counts the `idle-` logs in which this process has an open file.
fn count_open_idle_logs(store: &Store) -> Result<usize> {
    let root = fs::canonicalize(store.path())?;
    let descriptors = workspace::entries(Path::new("/proc/self/fd"))?;
    let dirs = descriptors.iter().filter_map(|it| {
        Some(workspace::name(fs::read_link(it).ok()?.strip_prefix(&root).ok()?.parent()?))
    });
    Ok(dirs.filter(|it| it.starts_with("idle-")).collect::<BTreeSet<_>>().len())
}

/// Checks that the last trim applies, also from the side file alone, and that no checkpoint has it.
fn check_raised_start(work: &Path) -> Result<()> {
    let start_without = |names: &[&str]| {
        let remove =
            |dir: &Path| names.iter().try_for_each(|it| Ok(fs::remove_file(dir.join(it))?));
        anyhow::Ok(open_copy(work, MANY_KILLED, remove)?.log("trimmed")?.start_offset())
    };
    let (start_file, [.., expected]) = (format!("trimmed-0/{}", files::FIRST_SEGMENT), TRIMS);
    for found in [start_without(&[])?, start_without(&[&start_file])?] {
        ensure!(found == expected, "the log starts at {found}, expected {expected}");
    }
    let without = start_without(&[&start_file, files::RAISED_LOG_STARTS])?;
    ensure!(without < expected, "the log also starts at {without} without the side file");
    Ok(())
}

/// Checks that the markers between the writes of a round hide no record.
fn check_shared_round(work: &Path) -> Result<()> {
    let segments = workspace::segments(&work.join(MANY).join("rounds-0"))?;
    let bytes = segments.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?.concat();
    let has_separator = bytes.windows(8).any(|it| it == SEPARATOR_PRODUCER.to_be_bytes());
    ensure!(has_separator, "the fixture has no round with several writes");
    let count = open_copy(work, MANY, |_| Ok(()))?.log("rounds")?.records(..).flatten().count();
    let expected = WRITERS * WRITERS;
    ensure!(count as u64 == expected, "{count} of {expected} atomic writes remain");
    Ok(())
}

/// Checks that a consumer below the start offset continues if a `gap` entry covers its position.
fn check_gap(work: &Path) -> Result<()> {
    ensure!(count_entries(&work.join(MANY), "gap/gap/")? == 1, "the fixture has no `gap` entry");
    let reader = open_copy(work, MANY, |_| Ok(()))?.log("gap")?.consumer("reader")?;
    let next = reader.records().next().transpose()?.map(|it| it.offset);
    ensure!(next == Some(2), "the consumer continues at {next:?}, expected offset 2");
    Ok(())
}

/// Checks that recovery decides an atomic write from its tentative entries.
fn check_tentative(work: &Path, name: &str, is_committed: bool) -> Result<()> {
    let count = count_entries(&work.join(name), "/commit/")?;
    ensure!(count == 3, "the fixture has {count} tentative entries, expected 3");
    check_atomic_write(work, name, is_committed)
}

/// Counts the state log's current entries whose key has this prefix, without opening the store.
fn count_entries(store: &Path, prefix: &str) -> Result<usize> {
    let mut entries = BTreeMap::new();
    for record in read_partition(store.join(format!("{STORE_STATE_TOPIC}-0")), ..)? {
        let record = record?;
        if record.key_str().is_some_and(|key| key.starts_with(prefix)) {
            entries.insert(record.key, record.value);
        }
    }
    Ok(entries.into_values().flatten().count())
}

/// Checks that the bucket to which the checks of format 3 add a run has a released lease.
fn check_released_lease(work: &Path) -> Result<()> {
    ensure!(is_released(&work.join(BUCKET))?, "the lease of {BUCKET} is not released");
    Ok(())
}

/// Checks that a killed backup's lease blocks other backups until it expires, but no restore.
fn check_unreleased_lease(
    work: &Path,
    alluvium: &Alluvium,
    bucket: &str,
    is_held: bool,
) -> Result<()> {
    let dir = work.join(bucket);
    ensure!(!is_released(&dir)?, "the fixture's lease is released");
    cli::verify_bucket(alluvium, &dir)?;
    let output = alluvium.output(work, &["backup", STATE, bucket])?;
    let (status, stderr) = (output.status, String::from_utf8_lossy(&output.stderr));
    if is_held {
        let is_refused = !status.success() && stderr.contains("another backup is running");
        ensure!(is_refused, "the lease did not block a backup ({status}): {stderr}");
    } else {
        let took_over = status.success() && is_released(&dir)?;
        ensure!(took_over, "a backup did not take over the lease ({status}): {stderr}");
    }
    let restored = restore(work, alluvium, &format!("{bucket}.restored"), bucket, "")?;
    compare(&work.join(format!("run-{RUNS}")), &describe(&open(&restored)?)?)
}

fn is_released(bucket: &Path) -> Result<bool> {
    let newest = workspace::entries(&bucket.join(LEASE_DIR))?.pop().context("there is no lease")?;
    let lease: serde_json::Value = read(&newest)?.lines().nth(1).unwrap_or_default().parse()?;
    Ok(lease["expires"] == 0)
}
