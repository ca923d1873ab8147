//! Segment rolling.

use alluvium_log::Copies;
use alluvium_log::Isolation;
use alluvium_log::hosting::LogState;
use alluvium_record_format::Offset;
use testkit::at_offset;
use testkit::one_record;

use crate::batches::{NOW, batch, l3};
use crate::disk::{Disk, append, bases, follow, read, read_as};

/// Time-based rolling compares the incoming timestamp with that of the segment's first batch.
#[test]
fn old_and_mixed_times_do_not_roll_once_for_each() {
    let disk = Disk::with(|config| {
        config.segment_ms(1000).message_timestamp_before_max_ms(i64::MAX as u64)
    });
    let log = disk.open_clean();
    for time in [5000, 10, 5001, 20, 6001] {
        append(&log, &batch(&[(None, time)]));
    }
    assert_eq!(bases(&log), [0, 4]);
}

/// Without timestamps, `segment.ms` is measured on the wall clock.
#[test]
fn records_without_times_roll_by_the_age_of_the_segment() {
    let disk = Disk::with(|config| config.segment_ms(1000));
    let log = disk.open_clean();
    append(&log, &batch(&[(None, -1)]));
    disk.clock.advance_ms(1000);
    append(&log, &batch(&[(None, -1)]));
    assert_eq!(bases(&log), [0]);
    disk.clock.advance_ms(1);
    append(&log, &batch(&[(None, -1)]));
    assert_eq!(bases(&log), [0, 2]);
}

#[test]
fn a_segment_that_is_active_again_after_a_truncation_keeps_its_age_while_it_is_not_empty() {
    for (target, expected) in [(1, vec![0, 1]), (0, vec![0])] {
        let disk = Disk::with(|config| config.segment_ms(1000));
        let log = disk.open_clean();
        append(&log, &batch(&[(None, -1)]));
        append(&log, &batch(&[(None, -1)]));
        log.roll().unwrap();
        append(&log, &batch(&[(None, -1)]));
        disk.clock.advance_ms(900);
        assert!(log.truncate_to(Offset::new(target)).unwrap());
        assert_eq!(bases(&log), [0]);
        disk.clock.advance_ms(200);
        if target == 0 {
            append(&log, &batch(&[(None, -1)]));
        }
        append(&log, &batch(&[(None, -1)]));
        assert_eq!(bases(&log), expected);
    }
}

/// A follower's offset gap overflows the segment's relative offsets.
#[test]
fn an_offset_that_does_not_fit_begins_a_segment_of_its_own() {
    let (disk, log) = Disk::with_log();
    follow(&log, &batch(&[(None, 1); 11]));
    let [three, ..] = l3();
    follow(&log, &at_offset(three, 2_147_483_700));
    assert_eq!(bases(&log), [0, 2_147_483_700]);
    assert!(disk.names().contains(&"00000000002147483700.log".to_owned()));
}

/// The largest relative offset is `i32::MAX`.
#[test]
fn the_largest_relative_offset_fits_and_one_more_rolls() {
    for (base, expected) in [(2_147_483_647, vec![0]), (2_147_483_648, vec![0, 2_147_483_648])] {
        let (_disk, log) = Disk::with_log();
        let [three, ..] = l3();
        follow(&log, &three);
        follow(&log, &at_offset(one_record(), base));
        assert_eq!(bases(&log), expected);
        assert_eq!(read(&log, 5).unwrap(), [(base, base)]);
    }
}

/// A zero-length index must not be treated as full.
#[test]
fn empty_index_files_of_an_empty_log_do_not_roll_it() {
    let disk = Disk::new();
    for kind in ["log", "index", "timeindex"] {
        disk.put(&[(&format!("00000000000000000000.{kind}"), &[])]);
    }
    let log = disk.open_clean();
    append(&log, &batch(&[(None, NOW.get())]));
    assert_eq!((log.log_end_offset(), bases(&log)), (Offset::new(1), vec![0]));
}

/// A crash during a roll can leave a segment without indexes.
#[test]
fn an_empty_last_segment_without_indexes_opens_with_the_end_of_the_one_before() {
    let (disk, log) = Disk::with_log();
    let [three, ..] = l3();
    follow(&log, &three);
    let log = disk.reopen_with(log, &[("00000000000000000003.log", &[])]);
    assert_eq!(log.log_end_offset(), Offset::new(3));
    append(&log, &batch(&[(None, NOW.get()), (None, NOW.get())]));
    append(&log, &batch(&[(None, NOW.get())]));
    let log = disk.reopen(log);
    assert_eq!(disk.file("00000000000000000003.index").len(), 8);
    assert_eq!(read(&log, 3).unwrap(), [(3, 4), (5, 5)]);
}

#[test]
fn a_segment_that_an_append_fills_exactly_does_not_roll() {
    let disk = Disk::with(|config| config.internal_segment_bytes(Some(236)));
    let log = disk.open_clean();
    let [one, two, three] = l3();
    follow(&log, &one);
    follow(&log, &two);
    assert_eq!(bases(&log), [0]);
    follow(&log, &three);
    assert_eq!(bases(&log), [0, 6]);
}

#[test]
fn an_empty_active_segment_is_rolled_into_itself() {
    let (_disk, log) = Disk::with_log();
    assert_eq!(log.roll().unwrap(), Offset::new(0));
    assert_eq!(log.roll().unwrap(), Offset::new(0));
    append(&log, &batch(&[(None, NOW.get())]));
    assert_eq!(log.roll().unwrap(), Offset::new(1));
    assert_eq!(bases(&log), [0, 1]);
}

/// Old Kafka cleaners wrote such segments. Kafka does not split them after a clean shutdown.
#[test]
fn a_segment_that_spans_too_many_offsets_is_split_when_it_is_opened() {
    const FAR: i64 = 2_147_483_648;
    let [three, ..] = l3();
    let two = batch(&[(None, 1000), (None, 1000)]);
    let wide = [three, at_offset(one_record(), FAR), at_offset(two, FAR + 1)].concat();
    for clean in [false, true] {
        let disk = Disk::new();
        disk.put(&[("00000000000000000000.log", &wide)]);
        let log = disk
            .options()
            .state(LogState { clean, ..LogState::default() })
            .open(disk.dir())
            .unwrap();
        assert_eq!(bases(&log), [0, FAR], "clean: {clean}");
        assert_eq!(log.log_end_offset(), Offset::new(FAR + 3));
        // The directory has no evidence of the compaction that left this gap.
        let rest = read_as(&log, 5, Isolation::LogEnd.skip_missing());
        assert_eq!(rest.unwrap(), [(FAR, FAR), (FAR + 1, FAR + 2)]);
    }
}

/// No batch remains under the original base offset.
#[test]
fn a_segment_whose_only_batch_does_not_fit_moves_the_log_start() {
    const FAR: i64 = 2_147_483_648;
    let disk = Disk::new();
    disk.put(&[("00000000000000000000.log", &at_offset(one_record(), FAR))]);
    let log = disk.open_unclean();
    assert_eq!((bases(&log), log.log_start_offset()), (vec![FAR], Offset::new(FAR)));
}

/// A symbolic link occupies the next segment's path.
#[test]
fn a_roll_onto_the_name_of_a_device_or_pipe_makes_a_file() {
    for target in ["/dev/zero", "/dev/null", "/nowhere"] {
        let (disk, log) = Disk::with_log();
        follow(&log, &l3()[0]);
        let path = disk.dir().join("00000000000000000003.log");
        std::os::unix::fs::symlink(target, &path).unwrap();
        log.roll().unwrap();
        assert!(path.symlink_metadata().unwrap().is_file(), "{target}");
        follow(&log, &l3()[1]);
        assert_eq!(disk.file("00000000000000000003.log"), l3()[1]);
    }
}

/// The roll adds the last time index entry, on which retention and lookups by time rely.
#[test]
fn a_roll_syncs_the_indexes_of_a_segment_that_was_already_flushed() {
    let (disk, log) = Disk::with_three_batches();
    log.flush(false).unwrap();
    disk.faults.take_calls();
    log.roll().unwrap();
    append(&log, &one_record());
    log.flush(false).unwrap();
    let calls = disk.faults.take_calls();
    for kind in ["index", "timeindex"] {
        let sync = format!("sync {:020}.{kind}", 0);
        assert_eq!(calls.iter().filter(|it| **it == sync).count(), 1, "{sync} in {calls:?}");
    }
}

#[test]
fn only_the_first_roll_of_a_log_without_a_replica_fsyncs_the_directory() {
    for (is_sole, expected) in [(true, [1, 0]), (false, [0, 0])] {
        let disk = Disk::new();
        let copies = if is_sole { Copies::Sole } else { Copies::Replicated };
        let log = disk.options().assuming(copies).open(disk.dir()).unwrap();
        let syncs = [(); 2].map(|()| {
            append(&log, &batch(&[(None, NOW.get())]));
            disk.faults.take_calls();
            log.roll().unwrap();
            disk.faults.take_calls().iter().filter(|call| *call == "sync-dir").count()
        });
        assert_eq!(syncs, expected);
    }
}

/// A jitter above the roll time would make every append roll.
#[test]
fn jitter_stays_below_the_roll_time_in_effect() {
    let keys = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000000")];
    for is_lowered_later in [false, true] {
        let disk = Disk::with(|it| it.segment_ms(u64::MAX >> 1).segment_jitter_ms(1 << 31));
        let log = disk.open_clean();
        log.alter_config(keys.map(|(key, value)| (key, Some(value)))).unwrap();
        if !is_lowered_later {
            log.roll().unwrap();
        }
        // With one timestamp, the segment has no age, and no jitter below the limit rolls it.
        for _ in 0..3 {
            append(&log, &batch(&[(Some(b"key"), NOW.get())]));
        }
        assert_eq!(log.segment_count(), 1, "lowered later: {is_lowered_later}");
    }
}
