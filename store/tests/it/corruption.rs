//! Corruption in synced data: no offset is reused, and the valid records stay readable.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use alluvium_recovery::{DurableOffset, Io, Warning, journal};
use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Store};
use tempfile::TempDir;

use crate::gaps::{reopen, segment};
use crate::support::edit;

const COUNT: u64 = 30;

/// The size of each batch that [`fill`] appends. Twelve fit in a segment.
const BATCH: usize = 670;

/// The first offset that a change makes unreadable, and the change.
type Fault<'a, T> = (u64, &'a dyn Fn(&mut T));

/// A store's directory, as a kill or a clean shutdown left it.
struct Image(TempDir);

impl Image {
    fn empty() -> Self {
        Self(TempDir::new_in("/dev/shm").unwrap_or_else(|_| TempDir::new().unwrap()))
    }

    /// Copies a directory. If its store is open and idle, the copy is what a kill leaves after a
    /// checkpoint. Before that, the journal would repair any corruption.
    fn of(dir: &Path) -> Self {
        let image = Self::empty();
        testkit::copy_dir(dir, image.0.path(), |_| true);
        journal::replay(&Io::new(), image.0.path()).unwrap();
        image
    }

    /// Runs `write` on a new log. Returns the images after a kill and after a clean shutdown.
    fn written(options: (Durability, Config), write: impl Fn(&Log)) -> [Self; 2] {
        let closed = Self::empty();
        let store = Store::options().durability(options.0).open(&closed.0).unwrap();
        write(&store.log_with("log", options.1).unwrap());
        let killed = Self::of(store.path());
        store.close().unwrap();
        [killed, closed]
    }

    fn copy(&self) -> Self {
        Self::of(self.0.path())
    }

    fn open(&self) -> (Store, Log) {
        reopen(&self.0)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join("log-0").join(name)
    }

    fn edit(&self, base: u64, change: impl FnOnce(&mut Vec<u8>)) {
        edit(segment(&self.0, base), change);
    }

    /// Flips bits in the batch at `offset` of a log that [`fill`] wrote.
    fn flip(&self, offset: u64, at: usize, mask: u8) {
        let start = usize::try_from(offset % 12).unwrap() * BATCH;
        self.edit(offset - offset % 12, |bytes| bytes[start + at] ^= mask);
    }

    fn remove(&self, suffix: &str) {
        for entry in fs::read_dir(self.file("")).unwrap().map(Result::unwrap) {
            if entry.file_name().to_str().unwrap().ends_with(suffix) {
                fs::remove_file(entry.path()).unwrap();
            }
        }
    }
}

fn config() -> Config {
    let sizes = Config::new().set("internal.segment.bytes", 8192).set("segment.index.bytes", 4096);
    sizes.set("index.interval.bytes", 2000).flush_interval(Duration::from_secs(3600))
}

fn synced() -> (Durability, Config) {
    (Durability::Synced, config())
}

fn time(offset: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000 + offset)
}

fn value(offset: u64) -> String {
    format!("{offset:x>600}")
}

fn fill(log: &Log) {
    for offset in 0..COUNT {
        log.append([Record::unkeyed(value(offset)).timestamp(time(offset))]).unwrap();
    }
}

fn unreadable(store: &Store) -> Vec<(u64, u64)> {
    let reports = store.recovery_report().dirs.iter().flat_map(|dir| &dir.loaded);
    let number = |offset: alluvium_recovery::Offset| u64::try_from(offset.get()).unwrap();
    let ranges = reports.flat_map(|(_, report)| report.unreadable());
    ranges.map(|range| (number(range.start), number(range.end))).collect()
}

fn warnings(store: &Store) -> Vec<Warning> {
    let reports = store.recovery_report().dirs.iter().flat_map(|dir| &dir.loaded);
    reports.flat_map(|(_, report)| report.warnings.clone()).collect()
}

/// Checks that exactly the records in `lost` are corrupt.
fn check_records(log: &Log, lost: &Range<u64>, case: &str) {
    for offset in 0..COUNT {
        match log.get(offset) {
            Err(error) if lost.contains(&offset) => assert_eq!(error.kind(), ErrorKind::Corrupt),
            Ok(Some(record)) if !lost.contains(&offset) => {
                assert_eq!(record.value_str(), Some(&*value(offset)), "{case}: {offset}");
            }
            other => panic!("{case}: offset {offset} gives {other:?}"),
        }
    }
    let resumed: Vec<_> = log.records(lost.end..COUNT).map(|it| it.unwrap().offset).collect();
    assert!(resumed.into_iter().eq(lost.end..COUNT), "{case}");
    for offset in (lost.end..COUNT).take(3) {
        assert_eq!(log.offset_at(time(offset)).unwrap(), offset, "{case}");
    }
}

/// Opens the image, appends, and repeats the checks after a kill and after a clean shutdown.
fn check(image: &Image, lost: &Range<u64>, case: &str) {
    let (store, log) = image.open();
    check_records(&log, lost, case);
    assert_eq!(log.append([Record::unkeyed("new")]).unwrap(), COUNT, "{case}");
    let (reported, killed) = (unreadable(&store), Image::of(store.path()));
    assert!(reported.is_empty() || reported == [(lost.start, lost.end)], "{case}: {reported:?}");
    drop((store, log));
    for image in [&killed, image] {
        let (store, log) = image.open();
        check_records(&log, lost, case);
        assert!(reported.is_empty() || unreadable(&store) == reported, "{case}");
        assert_eq!(store.recovery_report().quarantined().count(), 0, "{case}");
        assert_eq!(log.get(COUNT).unwrap().unwrap().value_str(), Some("new"), "{case}");
        assert_eq!(log.end_offset(), COUNT + 1, "{case}");
    }
}

const FIELDS: [(&str, usize, u8); 9] = [
    ("huge base offset", 1, 1),
    ("base offset", 7, 2),
    ("huge length", 9, 1),
    ("length", 11, 2),
    ("magic", 16, 2),
    ("CRC", 18, 1),
    ("last offset delta", 26, 2),
    ("record count", 60, 4),
    ("payload", 300, 1),
];

#[test]
fn a_corrupt_field_costs_only_its_batch() {
    let images = Image::written(synced(), fill);
    // In a sealed segment, at the start of the active one, in its middle, and the last batch.
    for (number, offset) in [5, 11, 24, 26, 29].into_iter().enumerate() {
        for (index, (field, at, mask)) in FIELDS.into_iter().enumerate() {
            let is_clean = (number + index) % 2;
            let image = images[is_clean].copy();
            image.flip(offset, at, mask);
            check(&image, &(offset..offset + 1), &format!("{field} of {offset}, {is_clean}"));
        }
    }
}

#[test]
fn appends_continue_after_corruption_that_a_clean_startup_does_not_scan() {
    let [_, closed] = Image::written(synced(), fill);
    for (field, at, mask) in FIELDS {
        let image = closed.copy();
        image.flip(24, at, mask);
        let (_store, log) = image.open();
        assert_eq!(log.append([Record::unkeyed("new")]).unwrap(), COUNT, "{field}");
        check_records(&log, &(24..25), field);
    }
}

#[test]
fn a_zeroed_sector_is_skipped_even_without_indexes() {
    for image in Image::written(synced(), fill) {
        for (base, sector, lost) in [(12, 2, 13..15), (24, 2, 25..27), (24, 0, 24..25)] {
            let image = image.copy();
            image.edit(base, |bytes| bytes[sector * 512..][..512].fill(0));
            image.remove("index");
            assert_eq!(unreadable(&image.copy().open().0), [(lost.start, lost.end)]);
            check(&image, &lost, &format!("sector {sector} of segment {base}"));
        }
    }
}

#[test]
fn flipped_bits_are_kept_without_any_stored_offset() {
    let [killed, _] = Image::written((Durability::Buffered, config()), fill);
    killed.remove(DurableOffset::FILE_NAME);
    for (offset, (field, at, mask)) in [26, 29].into_iter().cycle().zip(FIELDS) {
        let image = killed.copy();
        image.flip(offset, at, mask);
        // Nothing can contradict a small change to the base offset of the last batch.
        if (offset, field) != (29, "base offset") {
            check(&image, &(offset..offset + 1), field);
        }
    }
}

/// No sync follows the truncation, so it must store the durable offset itself.
#[test]
fn a_truncation_keeps_the_evidence_that_the_remaining_records_are_synced() {
    // With index entries, the truncation would roll and advance the recovery point.
    let config = Config::new().set("index.interval.bytes", 1 << 20);
    let images = Image::written((Durability::Synced, config), |log| {
        fill(log);
        log.append([Record::unkeyed("truncated").timestamp(time(0))]).unwrap();
        log.truncate(COUNT).unwrap();
    });
    for image in images {
        assert_eq!(unreadable(&image.copy().open().0), []);
        image.edit(0, |bytes| bytes.truncate(27 * BATCH));
        check(&image, &(27..COUNT), "a lost end");
    }
}

#[test]
fn a_log_that_lost_its_end_resumes_at_the_old_end_offset() {
    let last = format!("{:020}.log", 24);
    let losses: [Fault<Image>; 5] = [
        (27, &|image| image.edit(24, |bytes| bytes.truncate(3 * BATCH))),
        (27, &|image| image.edit(24, |bytes| bytes.truncate(3 * BATCH + 100))),
        (24, &|image| image.edit(24, Vec::clear)),
        (24, &|image| image.remove(&last)),
        (0, &|image| image.remove(".log")),
    ];
    let [killed, closed] = Image::written(synced(), fill);
    let only_snapshot = closed.copy();
    for name in ["recovery-point-offset-checkpoint", ".kafka_cleanshutdown"] {
        fs::remove_file(only_snapshot.0.path().join(name)).unwrap();
    }
    for image in [killed, closed, only_snapshot] {
        for (from, lose) in losses {
            let mut image = image.copy();
            lose(&mut image);
            for next in [COUNT, COUNT + 1] {
                let (store, log) = image.open();
                assert_eq!(unreadable(&store), [(from, COUNT)]);
                assert_eq!(log.records(..from).map(Result::unwrap).count() as u64, from);
                assert_eq!(log.append([Record::unkeyed("new")]).unwrap(), next);
                assert_eq!(log.records(COUNT..).next().unwrap().unwrap().offset, COUNT);
                let killed = Image::of(store.path());
                drop((store, log));
                image = killed;
            }
        }
    }
}

#[test]
fn unsynced_writes_that_a_power_failure_tore_are_truncated() {
    let [killed, _] = Image::written((Durability::Buffered, config()), fill);
    let tears: [Fault<Vec<u8>>; 6] = [
        (29, &|bytes| bytes.truncate(6 * BATCH - 1)),
        (27, &|bytes| bytes.truncate(3 * BATCH + 10)),
        (27, &|bytes| bytes[2560..].fill(0)),
        (25, &|bytes| bytes[1024..1536].fill(0)),
        (26, &|bytes| bytes[2 * BATCH + 100..3 * BATCH].fill(0)),
        (30, &|bytes| bytes.extend([0xa5; 300])),
    ];
    for (end, tear) in tears {
        let image = killed.copy();
        image.edit(24, tear);
        let (store, log) = image.open();
        assert_eq!(warnings(&store), []);
        assert_eq!(log.records(..).map(Result::unwrap).count() as u64, end);
        assert_eq!(log.append([Record::unkeyed("new")]).unwrap(), end);
    }
    // The new segment's directory entry reached the disk before the old segment's last batches.
    fs::write(killed.file(&format!("{:020}.log", 33)), []).unwrap();
    let (store, log) = killed.open();
    assert_eq!((warnings(&store), log.end_offset()), (vec![], COUNT));
}

#[test]
fn a_batch_inside_a_record_value_does_not_pass_for_a_record() {
    let [_, source] = Image::written(synced(), fill);
    let inner = fs::read(source.file(&format!("{:020}.log", 0))).unwrap();
    let [killed, _] = Image::written(synced(), |log| {
        log.append([Record::unkeyed("first")]).unwrap();
        log.append([Record::unkeyed(&inner[BATCH..5 * BATCH])]).unwrap();
        log.append([Record::unkeyed("third")]).unwrap();
    });
    for corrupt in [81..82, 83..84, 73..134] {
        let image = killed.copy();
        image.edit(0, |bytes| bytes[corrupt].iter_mut().for_each(|byte| *byte ^= 0x11));
        let (store, log) = image.open();
        assert_eq!((unreadable(&store), log.end_offset()), (vec![(1, 2)], 3));
        assert_eq!(log.get(2).unwrap().unwrap().value_str(), Some("third"));
    }
}

#[test]
fn transactions_keep_their_outcome_around_a_corrupt_marker() {
    // Each transaction is a 69-byte batch and a 78-byte marker, all from one producer.
    let [killed, closed] = Image::written(synced(), |log| {
        for number in 0..5 {
            let mut transaction = log.transaction();
            transaction.append([Record::unkeyed(number.to_string())]).unwrap();
            if number % 2 == 0 { transaction.commit() } else { transaction.abort() }.unwrap();
        }
    });
    closed.remove(".snapshot");
    closed.remove("index");
    for image in [killed, closed] {
        // The length, CRC, attributes, producer ID and type of a commit, an abort and the last one.
        for (marker, at) in
            [0, 1, 4].into_iter().flat_map(|it| [11, 18, 22, 50, 69].map(|at| (it, at)))
        {
            let image = image.copy();
            image.edit(0, |bytes| bytes[marker * 147 + 69 + at] ^= 1);
            let (store, log) = image.open();
            let is_visible = |number: &u64| log.get(2 * number).is_ok_and(|it| it.is_some());
            assert_eq!((0..5).filter(is_visible).collect::<Vec<_>>(), [0, 2, 4], "{marker} {at}");
            let offset = 2 * marker as u64 + 1;
            assert_eq!((unreadable(&store), log.end_offset()), (vec![(offset, offset + 1)], 10));
        }
    }
}

#[test]
fn the_gaps_of_a_compacted_log_are_not_taken_for_corruption() {
    let image = Image::empty();
    let store = Store::open(&image.0).unwrap();
    let config = Config::compacted().set("internal.segment.bytes", 4096);
    let log = store.log_with("log", config.set("min.cleanable.dirty.ratio", 0)).unwrap();
    for batch in 0..60 {
        // Compaction removes every other batch, and two records of each remaining one.
        let key = |at| if at == 1 && batch % 2 == 0 { batch.to_string() } else { "hot".into() };
        log.append((0..3).map(|at| Record::new(key(at), "v".repeat(40)))).unwrap();
    }
    store.run_maintenance().unwrap();
    let offsets = |log: &Log, from| log.records(from..).map(|it| it.unwrap().offset).collect();
    let all: Vec<u64> = offsets(&log, 0);
    assert_eq!(all[..3], [1, 7, 13]);
    drop((store, log));
    let second = image.copy();
    let (store, log) = image.open();
    assert_eq!(warnings(&store), []);
    for from in 0..40 {
        assert_eq!(offsets(&log, from), all[all.partition_point(|it| *it < from)..]);
    }
    // The length of the second batch, whose offsets are 6..9.
    second.edit(0, |bytes| {
        let first_bytes = 12 + usize::from(bytes[11]);
        bytes[first_bytes + 9] ^= 1;
    });
    let (_store, log) = second.open();
    assert_eq!(log.get(7).unwrap_err().kind(), ErrorKind::Corrupt);
    assert_eq!(offsets(&log, 12), all[2..]);
}

#[test]
fn backup_refuses_a_corrupt_log_and_retention_deletes_the_corruption() {
    let [image, _] = Image::written(synced(), fill);
    image.flip(26, 9, 1);
    let (store, log) = image.open();
    let target = Image::empty();
    assert_eq!(store.backup(target.0.path().join("copy")).unwrap_err().kind(), ErrorKind::Corrupt);
    fill(&log);
    store.log_with("log", config().retention_bytes(10_000)).unwrap();
    store.run_maintenance().unwrap();
    assert!(log.start_offset() >= COUNT);
    store.backup(target.0.path().join("copy")).unwrap();
    drop(log);
    store.close().unwrap();
    assert_eq!(warnings(&image.open().0), []);
    assert!(!image.file(&format!("alluvium-corrupt-{:020}", 24)).exists());
}

#[test]
fn every_active_segment_is_preallocated_and_its_zeros_are_not_corruption() {
    let length = |image: &Image, base| fs::metadata(segment(&image.0, base)).unwrap().len();
    let options = || (Durability::Synced, config().set("preallocate", true));
    let [new, _] = Image::written(options(), |_| {});
    assert_eq!(length(&new, 0), 8192);
    let [killed, closed] = Image::written(options(), fill);
    let corrupt = killed.copy();
    for image in [killed, closed] {
        let (store, log) = image.open();
        let (_, report) = &store.recovery_report().dirs[0].loaded[0];
        assert!(report.warnings.is_empty() && report.cut_bytes() == 0, "{report:?}");
        assert!(report.recovered.iter().all(|segment| segment.damage.is_none()), "{report:?}");
        assert_eq!((log.end_offset(), length(&image, 24)), (COUNT, 8192));
    }
    corrupt.flip(29, 300, 1);
    check(&corrupt, &(29..COUNT), "before a zero tail");
    assert_eq!(length(&corrupt, 24), 6 * BATCH as u64);
}
