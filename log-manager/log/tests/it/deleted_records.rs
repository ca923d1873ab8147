//! Time lookups and truncations at offsets inside a segment or batch.

use alluvium_log::{Copies, OffsetQuery};
use alluvium_record_format::{Offset, Timestamp};

use crate::batches::{NOW, batch};
use crate::disk::{Disk, append, append_records, read};

#[test]
fn time_lookups_match_a_scan_of_the_remaining_records() {
    let times = [1, 9, 2, 3, 8, 3, 4, 7, 5, 2, 6, 1, 6, 0, 4, 4, 3, 1].map(|it| NOW.get() + it);
    let log_dir = Disk::with(|it| it.index_interval_bytes(1));
    let log = log_dir.open_clean();
    for segment in times.chunks(6) {
        for times in segment.chunks(3) {
            append(&log, &batch(&times.iter().map(|it| (None, *it)).collect::<Vec<_>>()));
        }
        log.roll().unwrap();
    }
    log.update_high_watermark(log.log_end_offset()).unwrap();
    let find = |query| log.offset_for(query).unwrap().map(|it| it.offset.get());
    for start in 0..=18 {
        log.increment_log_start_offset(Offset::new(start)).unwrap();
        let left = || (0..).zip(times).filter(|it| it.0 >= start);
        let first = |time| left().find(|it| it.1 >= time).map(|it| it.0);
        for time in times {
            assert_eq!(find(OffsetQuery::AtOrAfter(Timestamp::new(time))), first(time), "{start}");
        }
        let newest = left().map(|it| it.1).max().and_then(first);
        assert_eq!(find(OffsetQuery::MaxTimestamp), newest, "{start}");
    }
}

#[test]
fn a_truncation_inside_a_batch_leaves_a_gap_only_in_a_replica() {
    for (copies, start, end) in
        [(Copies::Sole, 0, 2), (Copies::Sole, 4, 4), (Copies::Replicated, 0, 7)]
    {
        let disk = Disk::new();
        let log = disk.options().copies(copies).open(disk.dir()).unwrap();
        append_records(&log, 2);
        append(&log, &batch(&[(None, NOW.get()); 10]));
        log.roll().unwrap();
        log.flush(true).unwrap();
        log.advance_high_watermark().unwrap();
        log.increment_log_start_offset(Offset::new(start)).unwrap();
        assert!(log.truncate_to(Offset::new(7)).unwrap());
        assert_eq!((log.log_start_offset().get(), log.log_end_offset().get()), (start, end));
        append_records(&log, 1);
        drop(log);
        let log = disk.open_unclean();
        assert_eq!(read(&log, end).unwrap(), [(end, end)]);
        assert_eq!(log.log_end_offset().get(), end + 1);
    }
}
