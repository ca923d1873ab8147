//! `read_range` returns the whole range or an error.

use std::fs::{self, File};
use std::ops::Bound::{Excluded, Included};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};

use alluvium_log::{Log, LogError, Offset, SegmentSlice};
use alluvium_record_format::{Entries, Position};
use alluvium_segment::{FileKind, SegmentFileName};

use crate::batches::l3;
use crate::disk::{Disk, append};
use crate::own_records::{RECORD, open, open_with_segments};

/// Returns the last offset of each batch.
pub(crate) fn batches(slices: &[SegmentSlice]) -> Vec<i64> {
    let mut bytes = Vec::new();
    for slice in slices {
        slice.read_to(&mut bytes).unwrap();
    }
    Entries::new(&bytes, Position::new(0)).map(|it| it.unwrap().last_offset().get()).collect()
}

fn read(log: &Log, offsets: impl RangeBounds<i64>) -> Result<Vec<i64>, LogError> {
    let bounds =
        [offsets.start_bound(), offsets.end_bound()].map(|it| it.map(|it| Offset::new(*it)));
    log.read_range((bounds[0], bounds[1])).map(|slices| batches(&slices))
}

pub(crate) fn shorten(path: &Path, len: u64) {
    File::options().write(true).open(path).unwrap().set_len(len).unwrap();
}

pub(crate) fn log_file(disk: &Disk, base: i64) -> PathBuf {
    disk.dir().join(SegmentFileName::new(base.into(), FileKind::Log).to_string())
}

#[test]
fn every_range_has_exactly_the_batches_that_overlap_it() {
    let disk = Disk::new();
    let (log, mut all) = (open(&disk), Vec::new());
    for (index, count) in [1, 3, 2, 1, 4, 1, 2].into_iter().enumerate() {
        let appended = log.append_records(&vec![RECORD; count]).unwrap();
        all.push(appended.first_offset.unwrap().get()..=appended.last_offset.unwrap().get());
        if index % 3 == 1 {
            log.roll().unwrap();
        }
    }
    for (start, end) in (0..=14).flat_map(|start| (start..=14).map(move |end| (start, end))) {
        let overlapping = all.iter().filter(|it| start.max(*it.start()) < end.min(it.end() + 1));
        let expected: Vec<_> = overlapping.map(|it| *it.end()).collect();
        assert_eq!(read(&log, start..end).unwrap(), expected, "{start}..{end}");
    }
    assert_eq!(read(&log, ..).unwrap().len(), 7);
    assert_eq!(read(&log, 4..=6).unwrap(), [5, 6]);
}

#[test]
fn a_range_outside_the_visible_log_is_refused() {
    let disk = Disk::new();
    let log = open_with_segments(&disk, 3);
    let earlier = log.read_range(..).unwrap();
    // The host has not committed this batch yet.
    append(&log.serving().deferring_syncs(), &l3()[0]);
    log.delete_records(Some(3.into())).and_then(|_| log.delete_old_segments()).unwrap();
    log.hosting().delete_pending_files().unwrap();
    assert_eq!(read(&log, ..).unwrap(), [3, 4, 5]);
    for (start, end) in [(2, 5), (3, 7), (7, 7), (-1, 4), (3, i64::MAX)] {
        let refused = read(&log, start..end);
        assert!(matches!(refused, Err(LogError::OffsetOutOfRange { .. })), "{start}..{end}");
    }
    let reversed = read(&log, (Included(5), Excluded(4)));
    assert!(matches!(reversed, Err(LogError::IllegalOffset { .. })));
    log.close().unwrap();
    assert!(matches!(read(&log, ..), Err(LogError::Closed { .. })));
    assert_eq!(batches(&earlier), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn lost_records_fail_a_range_until_they_are_accepted() {
    let batch_bytes = |disk: &Disk| fs::metadata(log_file(disk, 2)).unwrap().len() / 2;
    for kept in [None, Some(0), Some(10)] {
        let disk = Disk::new();
        open_with_segments(&disk, 3).close().unwrap();
        match kept {
            None => fs::remove_file(log_file(&disk, 2)).unwrap(),
            Some(bytes) => shorten(&log_file(&disk, 2), batch_bytes(&disk) + bytes),
        }
        let log = open(&disk);
        for (start, end) in [(0, 6), (3, 6), (0, 4), (3, 4)] {
            assert!(read(&log, start..end).is_err(), "{kept:?}: {start}..{end}");
        }
        assert_eq!((read(&log, ..2).unwrap(), read(&log, 4..).unwrap()), (vec![0, 1], vec![4, 5]));

        log.accept_missing(log.missing_offsets().unwrap().remove(0).offsets).unwrap();
        let rest: &[i64] = if kept.is_none() { &[0, 1, 4, 5] } else { &[0, 1, 2, 4, 5] };
        assert_eq!(read(&log, ..).unwrap(), rest, "{kept:?}");
        assert_eq!(read(&log, 3..).unwrap(), [4, 5], "{kept:?}");
    }
}

/// Opens a log of five synced single-record batches, with a flipped bit in the one at offset 2.
pub(crate) fn open_with_corrupt_batch(disk: &Disk) -> Log {
    let log = open(disk);
    (0..5).for_each(|_| _ = log.append_records(&[RECORD]).unwrap());
    log.commit_all().unwrap();
    let batch_bytes = usize::try_from(log.size_bytes()).unwrap() / 5;
    drop(log);
    testkit::flip(&log_file(disk, 0), 3 * batch_bytes - 2, 1);
    open(disk)
}

#[test]
fn known_corruption_fails_only_the_ranges_that_contain_it() {
    let disk = Disk::new();
    let log = open_with_corrupt_batch(&disk);
    for (start, end) in [(0, 5), (2, 5), (0, 3), (2, 3)] {
        assert!(read(&log, start..end).is_err(), "{start}..{end}");
    }
    assert_eq!((read(&log, ..2).unwrap(), read(&log, 3..).unwrap()), (vec![0, 1], vec![3, 4]));
    log.accept_missing(2.into()..3.into()).unwrap();
    assert_eq!(read(&log, ..).unwrap(), [0, 1, 3, 4]);
}

#[test]
fn a_segment_that_changes_under_an_open_log_fails_the_range() {
    let changes: [fn(&Path); 2] = [|path| shorten(path, 0), |path| testkit::flip(path, 6, 1)];
    for change in changes {
        let disk = Disk::new();
        let log = open_with_segments(&disk, 3);
        assert_eq!(read(&log, ..).unwrap().len(), 6);
        change(&log_file(&disk, 2));
        assert!(read(&log, ..3).is_err() && read(&log, 2..3).is_err());
        assert_eq!(read(&log, 4..).unwrap(), [4, 5]);
    }
}
