//! A `.swap` file replaces segments only after validation.

use alluvium_recovery::{LoadedLog, Warning};
use testkit::at_offset;
use testkit::three_batches;

use crate::directory::Disk;
use crate::logs::{L3_INDEX, batches, clean, flip, l3, segments, unclean};

/// Writes segments 0, 6 and 9.
pub(crate) fn three_segments(disk: &Disk) {
    disk.segment_with_indexes(0, &three_batches()[..236]);
    disk.segment_with_indexes(6, &l3(2));
    disk.segment_with_indexes(9, &at_offset(l3(2), 9));
}

pub(crate) fn swap(disk: &Disk, base: i64, log: &[u8], index: Option<&[u8]>) {
    disk.write(&format!("{base:020}.log.swap"), log);
    if let Some(index) = index {
        disk.write(&format!("{base:020}.index.swap"), index);
        disk.write(&format!("{base:020}.timeindex.swap"), b"");
    }
}

fn is_rejected(log: &LoadedLog) -> bool {
    log.report.warnings.iter().any(|it| matches!(it, Warning::InvalidSwap { .. }))
}

#[test]
fn an_invalid_swap_replaces_nothing() {
    let empty = Some(&[][..]);
    let cases = [
        ("empty", 0, vec![], None),
        ("empty, over the active segment", 9, vec![], empty),
        ("empty, past the log end", 50, vec![], None),
        ("zeros", 0, vec![0; 354], empty),
        ("torn", 0, three_batches()[..300].to_vec(), empty),
        ("torn between batches", 0, l3(0), None),
        ("shorter than its index", 0, l3(0), Some(&L3_INDEX[..])),
        ("bad CRC", 0, flip(three_batches(), 100, 1), empty),
        ("below its base", 6, l3(0), empty),
        ("out of order", 0, [l3(1), l3(0)].concat(), empty),
        ("past the log end", 0, flip(three_batches(), 236 + 6, 1), empty),
        ("at the last offset", 0, at_offset(l3(0), i64::MAX - 2), empty),
        ("other records", 0, at_offset(l3(0), 6), empty),
        ("inside a segment", 3, l3(1), None),
    ];
    for (case, base, bytes, index) in cases {
        for config in [clean(12), unclean()] {
            let disk = Disk::new();
            three_segments(&disk);
            swap(&disk, base, &bytes, index);
            let log = disk.load(&config);
            assert_eq!(segments(&log), [(0, 236), (6, 118), (9, 118)], "{case}");
            assert!(is_rejected(&log), "{case}");
            assert!(disk.names().iter().all(|name| !name.contains(".swap")), "{case}");
        }
    }
}

#[test]
fn the_output_of_a_compaction_is_swapped_in() {
    let disk = Disk::new();
    three_segments(&disk);
    swap(&disk, 0, b"", Some(b""));
    swap(&disk, 3, &three_batches()[118..], Some(b""));
    let log = disk.load(&unclean());
    assert_eq!(batches(&log), [(3, 5), (6, 8), (9, 11)]);
    assert!(!is_rejected(&log) && disk.quarantined().is_empty());
}

#[test]
fn a_swap_that_cannot_be_confirmed_quarantines_the_segment_it_replaces() {
    for (bytes, index) in [(vec![], Some(&[][..])), (l3(1), None)] {
        let disk = Disk::new();
        three_segments(&disk);
        swap(&disk, 0, &bytes, index);
        assert!(!is_rejected(&disk.load(&unclean())));
        assert_eq!(disk.files()["00000000000000000000.log"], bytes);
        assert_eq!(disk.quarantined(), [&three_batches()[..236]]);
    }
}

#[test]
fn a_torn_swap_still_supplies_the_batches_of_a_deleted_segment() {
    let disk = Disk::new();
    disk.write("00000000000000000000.log.deleted", &three_batches()[..236]);
    disk.segment_with_indexes(6, &l3(2));
    swap(&disk, 0, &three_batches()[..300], Some(&L3_INDEX));
    let log = disk.load(&clean(9));
    assert!(is_rejected(&log));
    assert_eq!(batches(&log), [(0, 2), (3, 5), (6, 8)]);
    assert_eq!(disk.quarantined(), [&three_batches()[..236]]);
}

#[test]
fn a_stray_cleaned_file_does_not_delete_the_only_copy() {
    let disk = Disk::new();
    disk.write("00000000000000000000.log.cleaned", b"");
    swap(&disk, 3, &l3(1), Some(b""));
    disk.segment_with_indexes(6, &l3(2));
    disk.load(&unclean());
    assert_eq!(disk.quarantined(), [l3(1)]);
}

#[test]
fn a_rewrite_completes_once_its_first_source_is_retired() {
    let disk = Disk::new();
    three_segments(&disk);
    std::fs::remove_file(disk.path().join("00000000000000000000.log")).unwrap();
    swap(&disk, 0, &[l3(0), at_offset(l3(0), 6)].concat(), Some(b""));
    assert_eq!(segments(&disk.load(&unclean())), [(0, 236), (9, 118)]);
    assert_eq!(disk.quarantined(), [l3(2)]);
}
