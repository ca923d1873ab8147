//! Compaction keeps what the readers and consumers of a table still need.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Io;
use alluvium_store::log_manager::tasks::ManualClock;
use alluvium_store::log_manager::{Offset, Timestamp};
use alluvium_store::{
    Config, Durability, ErrorKind, Log, Record, Result, Store, StoredRecord, TaskKind,
};

use crate::support::{killed, kind, small_segments};

const DAY_MS: i64 = 86_400_000;
const ROWS: u8 = 100;

struct Table {
    clock: Arc<ManualClock>,
    store: Store,
    log: Log,
}

impl Table {
    fn open(dir: &Path, config: Config) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp::new(DAY_MS)));
        let options =
            Store::options().durability(Durability::Buffered).clock(Arc::clone(&clock) as _);
        let store = options.maintenance_interval(Duration::MAX).open(dir).unwrap();
        let log = store.log_with("log", config.set("min.cleanable.dirty.ratio", 0)).unwrap();
        Self { clock, store, log }
    }

    fn small(dir: &Path) -> Self {
        Self::open(dir, small_segments(Config::compacted()))
    }

    fn update_all(&self) {
        for key in 0..ROWS {
            self.log.append([Record::new([key], [0; 1000])]).unwrap();
        }
    }

    /// Returns the number of compactions in the next `days`, each of which begins with `write`.
    fn compactions_in(&self, days: u8, write: impl Fn()) -> u64 {
        let count = || self.log.raw().tasks().status(TaskKind::Compaction).successes;
        let before = count();
        for _ in 0..days {
            write();
            self.clock.advance_ms(DAY_MS + 1);
            self.store.run_maintenance().unwrap();
        }
        count() - before
    }

    /// Compacts twice, so that the tombstones expire.
    fn compact(&self) {
        for _ in 0..2 {
            self.clock.advance_ms(2 * DAY_MS);
            self.log.append([Record::new("busy", "")]).unwrap();
            self.log.raw().roll().unwrap();
            self.store.run_maintenance().unwrap();
        }
    }
}

fn tombstones(records: impl Iterator<Item = Result<StoredRecord>>) -> usize {
    records.filter(|it| it.as_ref().unwrap().value.is_none()).count()
}

#[test]
fn every_kind_of_scan_lists_each_row_of_a_table_that_is_rewritten() {
    for way in ["forward", "backward", "visitor", "consumer"] {
        let dir = tempfile::tempdir().unwrap();
        let (table, mut keys) = (Table::small(dir.path()), BTreeSet::new());
        table.update_all();
        let mut visit = |key: Option<&[u8]>| {
            if keys.is_empty() {
                table.update_all();
                table.compact();
            }
            keys.insert(key.unwrap()[0]);
        };
        let each = |it: Result<StoredRecord>| visit(it.unwrap().key.as_deref());
        match way {
            "forward" => table.log.records(..).for_each(each),
            "backward" => table.log.records(..).rev().for_each(each),
            "consumer" => table.log.consumer("mirror").unwrap().records().for_each(each),
            _ => table.log.scan(.., |it| visit(it.key)).unwrap(),
        }
        assert_eq!(keys.len(), usize::from(ROWS), "{way}");
        table.compact();
        assert_eq!(table.log.records(..).count(), keys.len() + 1, "{way}");
    }
}

#[test]
fn a_read_only_scan_lists_each_row_or_fails() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.update_all();
    let log = Store::open_read_only(&dir).unwrap().log("log").unwrap();
    let (mut forward, mut backward) =
        (log.records(..).peekable(), log.records(..).rev().peekable());
    assert!(forward.peek().is_some() && backward.peek().is_some());
    table.update_all();
    table.compact();
    assert_eq!(
        forward.map(|it| it.unwrap().key).collect::<BTreeSet<_>>().len(),
        usize::from(ROWS) + 1
    );
    assert_eq!(kind(backward.last().unwrap()), ErrorKind::OutOfRange);
}

#[test]
fn a_tombstone_stays_until_each_consumer_and_tail_has_passed_it() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.update_all();
    table.log.consumer("mirror").unwrap().ack(0).unwrap();
    let offset = table.log.append([Record::tombstone([0])]).unwrap();
    drop(table);
    let table = Table::small(dir.path());
    table.compact();
    let (mirror, mut tail) = (table.log.consumer("mirror").unwrap(), table.log.tail(offset));
    assert_eq!(tombstones(mirror.records()), 1);
    mirror.ack(offset).unwrap();
    table.compact();
    assert_eq!(tombstones(tail.by_ref().take(1)), 1);
    table.compact();
    assert_eq!(tombstones(table.log.records(..)), 0);
    assert!(table.store.health().is_healthy());
}

#[test]
fn forgotten_readers_fail_at_the_bound() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::open(dir.path(), Config::compacted().segment_bytes(16 << 20));
    table.update_all();
    let (mut scan, mirror) = (table.log.records(..), table.log.consumer("mirror").unwrap());
    for key in 0..70 {
        table.log.append([Record::tombstone(vec![key; 4 << 20])]).unwrap();
    }
    table.compact();
    assert_eq!(kind(scan.next().unwrap()), ErrorKind::OutOfRange);
    drop((scan, mirror, table));
    let table = Table::open(dir.path(), Config::compacted());
    let mirror = table.log.consumer("mirror").unwrap();
    assert!(table.log.size_bytes() < 257 << 20);
    assert_eq!(kind(mirror.records().next().unwrap()), ErrorKind::OutOfRange);
    assert_eq!(kind(mirror.tail().next().unwrap()), ErrorKind::OutOfRange);
    assert!(table.store.health().to_string().contains("consumer `mirror` has lost records"));
    mirror.seek(0).unwrap();
    assert!(mirror.records().next().unwrap().is_ok() && table.store.health().is_healthy());
}

#[test]
fn health_reports_a_consumer_that_retention_has_overtaken() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::open(dir.path(), Config::compacted().retention(Duration::from_secs(1)));
    let mirror = table.log.consumer("mirror").unwrap();
    table.compact();
    assert!(table.store.health().logs[0].consumers[0].has_lost_records);
    mirror.seek(table.log.start_offset()).unwrap();
    assert!(table.store.health().is_healthy());
}

#[test]
fn a_trim_fails_the_scans_of_a_table_instead_of_shortening_them() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.update_all();
    let (mut forward, mut backward) = (table.log.records(..), table.log.records(..).rev());
    backward.next().unwrap().unwrap();
    table.update_all();
    table.log.trim(ROWS.into()).unwrap();
    assert_eq!(kind(forward.next().unwrap()), ErrorKind::OutOfRange);
    assert_eq!(kind(backward.last().unwrap()), ErrorKind::OutOfRange);
}

#[cfg(target_os = "linux")]
#[test]
fn tombstones_that_a_consumer_has_passed_do_not_count_toward_its_bound() {
    if !crate::tight_resources::is_on_small_disk() {
        return;
    }
    let table = Table::open(Path::new("disk"), Config::compacted().segment_bytes(1 << 20));
    let mirror = table.log.consumer("mirror").unwrap();
    for key in 0..20 {
        let offset = table.log.append([Record::tombstone(vec![key; 500_000])]).unwrap();
        table.compact();
        assert_eq!(tombstones(mirror.records()), 1);
        mirror.ack(offset).unwrap();
    }
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn an_async_listing_has_each_row_of_a_table_that_is_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.update_all();
    let mut rows = table.log.records_async(..).await.unwrap();
    table.update_all();
    table.compact();
    for offset in 0..ROWS {
        assert_eq!(rows.next().await.unwrap().unwrap().offset, u64::from(offset));
    }
    assert!(rows.next().await.is_none());
    table.compact();
    assert_eq!(table.log.records(..).count(), usize::from(ROWS) + 1);
}

#[test]
fn a_seek_fails_only_between_the_start_and_a_removed_tombstone() {
    let (dir, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let table = Table::small(dir.path());
    table.update_all();
    let deleted = table.log.append([Record::tombstone("gone")]).unwrap();
    table.update_all();
    table.compact();
    table.store.backup(&backup).unwrap();
    let crashed = killed(&table.store);
    let copies = [&backup, &crashed].map(|it| Table::small(it.path()));
    for table in copies.iter().chain([&table]) {
        let mirror = table.log.consumer("mirror").unwrap();
        for valid in [deleted + 1, 0] {
            mirror.seek(valid).unwrap();
            assert_eq!([1, deleted].map(|it| kind(mirror.seek(it))), [ErrorKind::OutOfRange; 2]);
            assert_eq!(mirror.position(), valid);
            table.compact();
        }
        mirror.ack(4).and_then(|()| mirror.seek(5)).unwrap();
        table.log.restart_at(0).unwrap();
        table.update_all();
        mirror.seek(1).unwrap();
    }
}

#[test]
fn another_programs_compaction_may_have_removed_any_tombstone() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.update_all();
    table.compact();
    table.log.consumer("mirror").unwrap().seek(1).unwrap();
    drop(table);
    allow_untracked_compaction(dir.path(), 0);
    let table = Table::small(dir.path());
    let (mirror, end) = (table.log.consumer("mirror").unwrap(), table.log.end_offset());
    table.compact();
    assert_eq!(kind(mirror.seek(end - 1)), ErrorKind::OutOfRange);
    mirror.seek(end).unwrap();
}

/// Changes the ledger as a restore or another cleaner does.
pub(crate) fn allow_untracked_compaction(store: &Path, end: u64) {
    let (io, path) = (Io::new(), store.join("log-0"));
    let mut ledger = Ledger::read(&io, &path).unwrap();
    ledger.allow_compaction(Offset::new(end.cast_signed()));
    ledger.write(&io, &path).unwrap();
}

#[test]
fn a_seek_succeeds_wherever_no_later_offset_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    let row = |key| Record::new(key, "");
    table.log.append([row("a"), Record::tombstone("b"), row("c"), row("d")]).unwrap();
    table.compact();
    let refused = |log: &Log| -> Vec<u64> {
        let mirror = log.consumer("mirror").unwrap();
        let is_refused = |it: &u64| {
            mirror.seek(*it).inspect_err(|it| assert_eq!(it.kind(), ErrorKind::OutOfRange)).is_err()
        };
        (0..=log.end_offset()).filter(is_refused).collect()
    };
    assert_eq!(refused(&table.log), [1]);
    // Markers, aborted records and kept tombstones have their offsets.
    let mut aborted = table.log.transaction();
    aborted.append([row("e")]).unwrap();
    aborted.abort().unwrap();
    let last = table.log.append([Record::tombstone("a")]).unwrap();
    drop(table);
    allow_untracked_compaction(dir.path(), last + 1);
    // Nothing shows that offset 4 held a superseded value.
    assert_eq!(refused(&Table::small(dir.path()).log), [1, 2, 3, 4]);
}

#[test]
fn a_seek_fails_before_a_tombstone_that_the_cleaner_is_removing() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.log.append([Record::new("a", ""), Record::tombstone("a")]).unwrap();
    assert!(
        table
            .log
            .raw()
            .cleaning()
            .compaction_guard()
            .unwrap()
            .may_remove_tombstones(Offset::new(1), 1)
    );
    assert_eq!(kind(table.log.consumer("mirror").unwrap().seek(1)), ErrorKind::OutOfRange);
}

#[test]
fn deleted_values_leave_an_idle_table_after_seven_days_in_one_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.store.log_with("log", Config::compacted()).unwrap();
    table.update_all();
    assert_eq!(table.compactions_in(30, || {}), 1);
    table.log.append((0..ROWS).map(|it| Record::tombstone([it]))).unwrap();
    assert_eq!([6, 1, 30].map(|days| table.compactions_in(days, || {})), [0, 1, 0]);
    assert!(table.log.size_bytes() < 2000);
}

#[test]
fn old_timestamps_do_not_shorten_the_compaction_lag() {
    let dir = tempfile::tempdir().unwrap();
    let table = Table::small(dir.path());
    table.store.log_with("log", Config::compacted()).unwrap();
    table.update_all();
    table.compactions_in(7, || {});
    let import = || {
        let record = || [Record::new("old", "").timestamp(UNIX_EPOCH + Duration::from_secs(1))];
        table.log.append(record()).unwrap();
        table.log.raw().roll().unwrap();
        table.log.append(record()).unwrap();
    };
    assert_eq!(table.compactions_in(21, import), 3);
}

#[test]
fn reopening_does_not_shorten_the_compaction_lag() {
    let dir = tempfile::tempdir().unwrap();
    let has_birth_time = dir.path().metadata().unwrap().created().is_ok();
    for count in 1..=2 {
        let store = Store::open(&dir).unwrap();
        let log = store.log_with("log", Config::compacted()).unwrap();
        log.append([Record::new("old", "").timestamp(UNIX_EPOCH + Duration::from_secs(1))])
            .unwrap();
        store.run_maintenance().unwrap();
        assert_eq!(log.records(..).count(), if has_birth_time { count } else { 1 });
    }
}
