//! Compaction on a disk with little free space, and the size of the offset map.

use std::fs;
use std::path::PathBuf;

use alluvium_cleaner::{
    CleanError, CleanHost, CleanOptions, CleanReport, Cleaner, CleanerConfig, DiskSpace, LeaveOld,
    Progress, Replacement,
};
use alluvium_platform::file::disk_space;
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, TxnOutcome};
use alluvium_segment::platform::Shortage;

use crate::invalid_batches::with_crc;
use crate::support::{
    Fixture, NOW, RETENTION, aborted, batch, marker, offsets, options, options_at, transactional,
};

const KIB: u64 = 1024;

/// A disk of a fixed size that holds only the partition. Replaced files stay until reclaimed.
struct Disk {
    dir: PathBuf,
    total_bytes: u64,
    free_files: u64,
    /// Bytes that appends take once a `.cleaned` file has data.
    appended_bytes: u64,
    /// Whether retention expires those bytes at once.
    do_appends_expire: bool,
    least_free_bytes: u64,
    written_bytes: u64,
}

impl Disk {
    fn with_free(fixture: &Fixture, bytes: u64) -> Self {
        let mut disk = Self {
            dir: fixture.dir.path(),
            total_bytes: 0,
            free_files: 100,
            appended_bytes: 0,
            do_appends_expire: false,
            least_free_bytes: bytes,
            written_bytes: 0,
        };
        disk.total_bytes = disk.size_of(".log") + bytes;
        disk
    }

    fn files(&self, infix: &str) -> Vec<PathBuf> {
        let paths = fs::read_dir(&self.dir).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.file_name().unwrap().to_str().unwrap().contains(infix)).collect()
    }

    fn size_of(&self, infix: &str) -> u64 {
        self.files(infix).iter().map(|path| path.metadata().unwrap().len()).sum()
    }

    fn free_bytes(&mut self) -> u64 {
        let appended = if self.size_of(".log.cleaned") > 0 { self.appended_bytes } else { 0 };
        let free = self.total_bytes.saturating_sub(self.size_of(".log") + appended);
        self.least_free_bytes = self.least_free_bytes.min(free);
        free
    }

    fn clean(&mut self, log: &Fixture, options: &CleanOptions) -> Result<CleanReport, CleanError> {
        let result = Cleaner::new(CleanerConfig::new()).clean(&log.segments(), options, self);
        assert_eq!(self.files(".cleaned").len(), 0);
        self.reclaim_space();
        result
    }
}

impl CleanHost for Disk {
    fn progress(&mut self, progress: Progress) -> Result<(), CleanError> {
        self.written_bytes += progress.written;
        Ok(())
    }

    fn replace(&mut self, replacement: Replacement) -> Result<(), CleanError> {
        self.written_bytes = self.written_bytes.max(self.size_of(".log.cleaned"));
        self.free_bytes();
        LeaveOld.replace(replacement)
    }

    fn disk_space(&mut self) -> Result<Option<DiskSpace>, CleanError> {
        let mut space = disk_space(&self.dir).unwrap();
        (space.total_bytes, space.free_bytes) = (self.total_bytes, self.free_bytes());
        (space.total_files, space.free_files) = (1000, self.free_files);
        Ok(Some(space))
    }

    fn reclaim_space(&mut self) {
        if self.do_appends_expire && self.size_of(".log.cleaned") > 0 {
            self.appended_bytes = 0;
        }
        self.files(".deleted").iter().for_each(|path| fs::remove_file(path).unwrap());
    }
}

/// Builds a log of one segment per string. A letter is a key with a value of 10 KiB, or a tombstone
/// for that key if it is uppercase. Returns the log and its end offset.
fn log_of(segments: &[&str]) -> (Fixture, i64) {
    let (log, value, mut end) = (Fixture::new(), "v".repeat(10 << 10), 0);
    for keys in segments {
        let record = |(offset, key): (i64, char)| {
            batch(
                offset,
                &[(&key.to_lowercase().to_string(), key.is_lowercase().then_some(&value))],
            )
        };
        let batches: Vec<_> = (end..).zip(keys.chars()).map(record).collect();
        log.sealed(end, &batches);
        end += i64::try_from(batches.len()).unwrap();
    }
    log.sealed(end, &[]);
    (log, end)
}

fn assert_no_room(result: Result<CleanReport, CleanError>) {
    let error = result.unwrap_err();
    assert!(matches!(error, CleanError::NoRoom { .. }), "{error:?}");
    assert_eq!(Shortage::of(&error), Some(Shortage::Space));
}

#[test]
fn garbage_on_a_nearly_full_disk_is_compacted_as_on_an_empty_one() {
    let segments = ["abababababababababab"; 10];
    let ((tight, end), (roomy, _)) = (log_of(&segments), log_of(&segments));
    let report = Disk::with_free(&tight, 50 * KIB).clean(&tight, &options(0, end)).unwrap();
    assert_eq!(report, roomy.clean(&options(0, end)).unwrap());
    assert_eq!(tight.files(), roomy.files());
}

#[test]
fn a_group_that_does_not_fit_is_compacted_one_segment_at_a_time() {
    let (log, end) = log_of(&["aab", "ccd", "eef", "ggh", "ij"]);
    let (values, mut disk) = (log.values(), Disk::with_free(&log, 45 * KIB));
    let report = disk.clean(&log, &options(0, end)).unwrap();
    assert_eq!((report.next_dirty_offset.get(), report.groups.len()), (end, 4));
    assert_eq!((log.values(), log.records().len()), (values, 10));
    assert!(disk.least_free_bytes >= disk.total_bytes / 20, "{}", disk.least_free_bytes);
}

#[test]
fn a_segment_that_does_not_fit_is_refused_without_writing() {
    let (log, end) = log_of(&["xy", "aabcdefgh"]);
    let (before, mut disk) = (log.files(), Disk::with_free(&log, 70 * KIB));
    assert_no_room(disk.clean(&log, &options(0, end)));
    assert_eq!((disk.written_bytes, log.files()), (0, before));
}

#[test]
fn a_skipped_segment_keeps_the_tombstones_that_hide_its_records() {
    let (log, end) = log_of(&["abcdefgh", "Axxxx"]);
    let values = log.values();
    for pass in 0..3 {
        let options = options_at(0, end, NOW + pass * 2 * RETENTION);
        assert_no_room(Disk::with_free(&log, 30 * KIB).clean(&log, &options));
        assert_eq!((log.values(), log.records().len()), (values.clone(), 10));
    }
    // The tombstone's retention starts only now that the record is removed.
    log.clean(&options_at(0, end, NOW + 10 * RETENTION)).unwrap();
    assert_eq!(offsets(&log.records()), [1, 2, 3, 4, 5, 6, 7, 8, 12]);
}

#[test]
fn a_skipped_segment_keeps_the_marker_that_aborts_its_records() {
    let (log, value) = (Fixture::new(), "v".repeat(50 << 10));
    let large = |offset, key| batch(offset, &[(key, Some(&value))]);
    log.sealed(0, &[large(0, "a"), transactional(1, 7, &[("b", Some("aborted"))])]);
    let small = |offset| batch(offset, &[("c", Some("1"))]);
    let second = log.sealed(2, &[marker(2, 7, TxnOutcome::Abort), small(3), small(4)]);
    second.append_aborted(aborted(7, 1, 2, 3)).unwrap();
    drop((second, log.sealed(5, &[])));
    for pass in 0..3 {
        let options = options_at(0, 5, NOW + pass * 2 * RETENTION);
        Disk::with_free(&log, 20 * KIB).clean(&log, &options).unwrap();
        assert_eq!(offsets(&log.records()), [0, 1, 2, 4]);
        assert_eq!(offsets(&log.committed()), [0, 4]);
    }
}

#[test]
fn a_group_is_given_up_when_appends_reach_the_headroom_and_none_has_expired() {
    let keys: String = ('a'..='z').chain('α'..='ω').chain('а'..='я').collect();
    let (log, end) = log_of(&[&(keys + "a")]);
    let (before, mut disk) = (log.files(), Disk::with_free(&log, 1000 * KIB));
    disk.appended_bytes = 700 * KIB;
    assert_no_room(disk.clean(&log, &options(0, end)));
    assert_eq!(log.files(), before);
    assert!(disk.least_free_bytes > 0);

    disk.do_appends_expire = true;
    assert_eq!(disk.clean(&log, &options(0, end)).unwrap().next_dirty_offset.get(), end);
    assert_eq!(disk.appended_bytes, 0);
}

#[test]
fn the_last_inodes_are_left_for_appends() {
    let (log, end) = log_of(&["aaa"]);
    let mut disk = Disk::with_free(&log, 1000 * KIB);
    disk.free_files = 6;
    assert_no_room(disk.clean(&log, &options(0, end)));
}

/// The configured map is larger than the machine's memory.
#[test]
fn the_map_is_sized_to_the_dirty_range() {
    let (log, end) = log_of(&["abab"]);
    let report = log.clean_with(CleanerConfig::new().map_bytes(1 << 47), &options(0, end)).unwrap();
    assert_eq!((report.key_count, report.is_map_full), (2, false));
    assert_eq!(offsets(&log.records()), [2, 3]);
}

#[test]
fn a_range_with_more_keys_than_offsets_is_mapped_whole() {
    let log = Fixture::new();
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for key in [b"a", b"b", b"c", b"d"] {
        builder.append(&SimpleRecord::new().key(key).value(b"v")).unwrap();
    }
    // Set each record's offset delta and the batch's last offset delta to 0.
    let mut bytes = builder.finish().unwrap().to_vec();
    let record_bytes = (bytes.len() - 61) / 4;
    (0..4).for_each(|index| bytes[61 + index * record_bytes + 3] = 0);
    bytes[23..27].fill(0);
    log.sealed(0, &[with_crc(bytes)]);
    log.sealed(1, &[]);
    let report = log.clean(&options(0, 1).dry_run(true)).unwrap();
    assert_eq!((report.key_count, report.is_map_full), (4, false));
}
