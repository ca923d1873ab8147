//! Recovery quarantines every valid batch that it removes.

use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt;

use alluvium_recovery::{LoadError, QuarantineName, list_quarantine, plan};
use testkit::at_offset;
use testkit::three_batches;

use crate::directory::Disk;
use crate::load_full_disk::full_disk;
use crate::logs::{flip, l3, segments, unclean};

#[test]
fn no_flipped_bit_loses_a_later_batch_or_moves_an_offset() {
    let next = at_offset(l3(2), 9);
    for at in (0..354).filter(|at| at % 118 < 30) {
        for mask in [1, 4, 0x80] {
            let corrupt = flip(three_batches(), at, mask);
            let disk = Disk::without_indexes(&corrupt);
            disk.segment(9, &next);
            let log = disk.load(&unclean());
            if (12..16).contains(&(at % 118)) {
                assert_eq!(log.log_end_offset.get(), 12, "a leader epoch costs no record");
                continue;
            }
            let start = at - at % 118;
            assert_eq!(segments(&log), [(0, u32::try_from(start).unwrap())], "{at} {mask}");
            let mut expected = vec![next.clone()];
            if at < 236 + 8 {
                expected.insert(0, corrupt[start..].to_vec());
            }
            assert_eq!(disk.quarantined(), expected, "{at} {mask}");
            let reported: Vec<_> = log.report.quarantined().collect();
            assert_eq!(reported, list_quarantine(&disk.path()).unwrap());
        }
    }
}

#[test]
fn a_torn_tail_is_not_quarantined() {
    for len in 237..354 {
        let disk = Disk::new();
        disk.segment(0, &[&three_batches()[..len], &vec![0; len % 2 * 500]].concat());
        disk.segment(9, b"");
        disk.load(&unclean());
        assert_eq!(disk.quarantined().len(), 0, "{len}");
    }
}

#[test]
fn a_batch_after_a_hole_is_found_across_read_boundaries() {
    for hole in (65_518..65_538).chain([300_000]) {
        let tail = [vec![0; hole], l3(2)].concat();
        let disk = Disk::without_indexes(&[l3(0), tail.clone()].concat());
        disk.load(&unclean());
        assert!(disk.quarantined() == [tail], "{hole}");
    }
}

#[test]
fn a_later_recovery_keeps_earlier_quarantine_files() {
    let disk = Disk::new();
    let logs = [flip(three_batches(), 100, 1), flip(three_batches(), 100, 2)];
    for log in [&logs[0], &logs[1], &logs[1]] {
        disk.segment(0, log);
        assert_eq!(disk.load(&unclean()).report.quarantined().count(), 1);
    }
    assert_eq!(disk.load(&unclean()).report.warnings, []);
    assert_eq!(disk.quarantined(), logs);
}

#[test]
fn an_applied_plan_quarantines_with_the_mode_of_the_segment() {
    let (disk, corrupt) = (Disk::new(), flip(three_batches(), 100, 1));
    disk.segment(0, &corrupt);
    let source = disk.path().join("00000000000000000000.log");
    std::fs::set_permissions(source, PermissionsExt::from_mode(0o600)).unwrap();
    let planned = || plan(disk.dir(), &unclean(), &mut |_| ControlFlow::Continue(())).unwrap();
    let stale = planned();
    disk.write("quarantine-00000000000000000000-0-0.bin", b"older");
    assert!(matches!(stale.apply(disk.dir()), Err(LoadError::Changed { .. })));

    disk.write("quarantine-00000000000000000000-0-1.bin.tmp", b"torn");
    planned().apply(disk.dir()).unwrap();
    assert_eq!(disk.quarantined(), [b"older".to_vec(), corrupt]);
    let copy = disk.path().join("quarantine-00000000000000000000-0-1.bin");
    assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_full_disk_fails_the_load_before_anything_is_removed() {
    let (disk, _full) = full_disk();
    disk.segment_with_indexes(0, &flip(three_batches(), 100, 1));
    disk.segment_with_indexes(9, &at_offset(l3(2), 9));
    let before = disk.files();
    let error = disk.try_load(&unclean()).unwrap_err();
    assert!(error.is_storage_full(), "{error:?}");
    assert_eq!(disk.files(), before);
}

#[test]
fn only_canonical_names_are_quarantine_files() {
    for end in ["0-0.bin.tmp", "0.bin", "0-0-0.bin", "+0-0.bin", "4294967296-0.bin"] {
        assert_eq!(QuarantineName::parse(&format!("quarantine-{:020}-{end}", 3)), None, "{end}");
    }
}
