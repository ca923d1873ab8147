//! A time index that lost its last entries hides no records from lookups or retention.

use alluvium_log::hosting::LogState;
use alluvium_log::{Isolation, Log, OffsetQuery, ReadOptions, RecordReader};
use alluvium_record_format::{BatchHeader, Timestamp, crc32c};
use alluvium_recovery::ResumePoint;

use crate::batches::{NOW, batch};
use crate::disk::{Disk, append};

const SEGMENT: &str = "00000000000000000000.log";
const INDEX: &str = "00000000000000000000.timeindex";
const EXPIRED: i64 = NOW.get() - 10_000;

/// Returns a log with one batch for each time, whose time index has only its first entry.
fn shortened(times: &[i64], is_sealed: bool) -> (Disk, Log) {
    let disk = Disk::with(|config| config.retention_ms(Some(1000)).segment_ms(u64::MAX >> 1));
    let log = disk.open_clean();
    for time in times {
        append(&log, &batch(&[(Some(&[7; 5000]), *time)]));
    }
    if is_sealed {
        log.roll().unwrap();
        append(&log, &batch(&[(None, times[0])]));
    }
    let index = disk.file(INDEX);
    let log = disk.reopen_with(log, &[(INDEX, &index[..12])]);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    (disk, log)
}

/// Returns 100 expired times, except for a current one at offset 10.
fn one_current() -> Vec<i64> {
    (0..100).map(|offset| if offset == 10 { NOW.get() } else { EXPIRED }).collect()
}

#[test]
fn lookups_find_the_records_after_the_last_entry() {
    // The newest record is far from the end, and the last one is late.
    let times: Vec<_> = (0..10).chain([500]).chain(11..99).chain([0]).map(|n| 2000 + n).collect();
    for is_sealed in [true, false] {
        let (_disk, log) = shortened(&times, is_sealed);
        let at = |query| log.offset_for(query).unwrap().map(|found| found.offset.get());
        for (time, offset) in [(2005, Some(5)), (2500, Some(10)), (2501, None)] {
            assert_eq!(at(OffsetQuery::AtOrAfter(Timestamp::new(time))), offset, "{time}");
        }
        assert_eq!(at(OffsetQuery::MaxTimestamp), Some(10));
    }
}

#[test]
fn lookups_find_a_newer_record_that_is_followed_by_many_older_ones() {
    for is_sealed in [true, false] {
        for query in [OffsetQuery::AtOrAfter(NOW), OffsetQuery::MaxTimestamp] {
            let (_disk, log) = shortened(&one_current(), is_sealed);
            let found = log.offset_for(query).unwrap();
            assert_eq!(found.map(|it| it.offset.get()), Some(10), "{is_sealed} {query:?}");
        }
    }
}

#[test]
fn a_directory_reader_finds_the_records_after_the_last_entry() {
    let (disk, _log) = shortened(&one_current(), true);
    let reader =
        RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd).since(NOW))
            .unwrap();
    assert_eq!(reader.into_iter().next().unwrap().unwrap().offset.get(), 10);
}

#[test]
fn retention_keeps_a_current_record_after_the_last_entry() {
    for is_sealed in [true, false] {
        let (_disk, log) = shortened(&one_current(), is_sealed);
        assert_eq!(log.delete_old_segments().unwrap(), 0);
    }
}

#[test]
fn an_append_does_not_index_a_maximum_below_an_earlier_record() {
    let (disk, log) = shortened(&one_current(), false);
    append(&log, &batch(&[(None, EXPIRED + 1)]));
    let log = disk.reopen(log);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    assert_eq!(log.delete_old_segments().unwrap(), 0);
    assert_eq!(log.offset_for(OffsetQuery::AtOrAfter(NOW)).unwrap().unwrap().offset.get(), 10);
}

#[test]
fn a_lookup_passes_an_older_segment_whose_log_file_is_missing() {
    let (disk, log) = shortened(&[EXPIRED], true);
    append(&log, &batch(&[(None, NOW.get())]));
    std::fs::remove_file(disk.dir().join(SEGMENT)).unwrap();
    assert_eq!(log.offset_for(OffsetQuery::AtOrAfter(NOW)).unwrap().unwrap().offset.get(), 2);
}

#[test]
fn a_corrupt_timestamp_after_the_last_entry_does_not_block_retention() {
    let (disk, log) = shortened(&[EXPIRED; 4], true);
    let mut bytes = disk.file(SEGMENT);
    let max_timestamp = bytes.len() / 2 + 35;
    bytes[max_timestamp] = 1;
    let log = disk.reopen_with(log, &[(SEGMENT, &bytes)]);
    log.update_high_watermark(log.log_end_offset()).unwrap();
    assert_eq!(log.delete_old_segments().unwrap(), 2);
}

#[test]
fn corruption_hides_no_later_record_from_retention() {
    let zeroed = (0, [0; 61].as_slice());
    let (too_long, past_the_record) = ((9, [0x7f].as_slice()), (9, [1].as_slice()));
    for (at, corruption) in [zeroed, too_long, past_the_record] {
        for (batch, index_len) in [(0, 12), (5, 12), (5, 0)] {
            let (disk, log) = shortened(&one_current(), true);
            let (mut bytes, index) = (disk.file(SEGMENT), disk.file(INDEX));
            let start = bytes.len() / 100 * batch + at;
            bytes[start..][..corruption.len()].copy_from_slice(corruption);
            let log = disk.reopen_with(log, &[(SEGMENT, &bytes), (INDEX, &index[..index_len])]);
            log.update_high_watermark(log.log_end_offset()).unwrap();
            assert_eq!(log.delete_old_segments().unwrap(), 0, "byte {start}, {index_len}");
        }
    }
}

#[test]
fn a_directory_reader_reports_corruption_before_a_matching_record() {
    let (disk, log) = shortened(&one_current(), true);
    let mut bytes = disk.file(SEGMENT);
    let start = bytes.len() / 100 * 5;
    bytes[start..][..61].fill(0);
    let _log = disk.reopen_with(log, &[(SEGMENT, &bytes)]);
    let reader =
        RecordReader::open(disk.dir(), ReadOptions::new().isolation(Isolation::LogEnd).since(NOW))
            .unwrap();
    assert!(matches!(reader.into_iter().next(), Some(Err(_))));
}

#[test]
fn a_corrupt_offset_index_entry_hides_no_record_from_a_lookup() {
    let (disk, log) = shortened(&(2000..2100).collect::<Vec<_>>(), true);
    let name = "00000000000000000000.index";
    let mut offsets = disk.file(name);
    let first_recent = offsets.len() - 16 * 8;
    offsets[first_recent] = 1;
    let log = disk.reopen_with(log, &[(name, &offsets)]);
    let found = log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(2050))).unwrap();
    assert_eq!(found.map(|it| it.offset.get()), Some(50));
}

/// Returns the resume point that format 6 stores for a closed log of 100 batches. It takes the
/// largest timestamp from the first time index entry.
fn unconfirmed_point(disk: &Disk) -> String {
    let [log, times, offsets, snapshot] =
        [SEGMENT, INDEX, "00000000000000000000.index", "00000000000000000100.snapshot"]
            .map(|it| disk.file(it));
    let last_header = &log[log.len() / 100 * 99..][..BatchHeader::LEN];
    let fingerprint = crc32c(&[&snapshot, &offsets, &times[..12], last_header].concat());
    let text = format!(
        "version=1\nbase=0\noffset=100\nposition={}\nindexes={} 12 0\ntimestamp={EXPIRED} 0\n\
         fingerprint={fingerprint}\n",
        log.len(),
        offsets.len()
    );
    format!("{text}crc={:010}\n", crc32c(text.as_bytes()))
}

#[test]
fn a_resume_point_does_not_make_retention_delete_a_current_record() {
    for (times, is_old_format) in
        [(one_current(), false), (one_current(), true), (vec![EXPIRED; 100], true)]
    {
        let (disk, log) = shortened(&times, false);
        log.hosting().advance_resume_point().unwrap();
        let point = unconfirmed_point(&disk);
        let files = is_old_format.then_some((ResumePoint::FILE_NAME, point.as_bytes()));
        let log = disk.reopen_with(log, files.as_slice());
        append(&log, &batch(&[(None, EXPIRED + 1)]));
        log.hosting().abandon();
        drop(log);
        let log = disk
            .options()
            .state(LogState { recovery_point: 1.into(), ..LogState::default() })
            .open(disk.dir())
            .unwrap();
        log.advance_high_watermark().unwrap();
        let is_expired = !times.contains(&NOW.get());
        if is_old_format {
            assert_eq!(log.load_report().recovered[0].skipped_bytes > 0, is_expired);
        }
        assert_eq!(log.delete_old_segments().unwrap(), usize::from(is_expired));
    }
}
