//! When segments are uploaded and deleted.

use std::fs;

use alluvium_log_manager::Offset;
use alluvium_tiered::ObjectKind;

use crate::fixture::Fixture;

#[test]
fn total_retention_covers_both_tiers() {
    let it = Fixture::remote(4);
    it.seal(1);
    it.set("retention.bytes", 4 * it.log.size_bytes());
    assert_eq!(it.tiered.expire(&|| false).unwrap(), 0);
    it.run();
    it.assert_committed(10..50);
    // The second segment's newest record is 810 ms old.
    for (limit, start, objects) in [(810, 10, 12), (809, 20, 9), (1, 50, 0)] {
        it.set("retention.ms", limit);
        it.run();
        it.assert_committed(start..50);
        assert_eq!(it.object_count(), objects);
    }
}

#[test]
fn local_retention_waits_for_the_upload_and_the_copy_lag() {
    let it = Fixture::new();
    it.seal(4);
    assert_eq!(it.tiered.apply_local_retention().unwrap(), 0);
    it.set("local.retention.bytes", -1);
    it.set("local.retention.ms", 850);
    it.set("remote.copy.lag.ms", 750);
    it.run();
    assert_eq!((it.object_count(), it.log.local_log_start_offset().get()), (6, 10));
    it.set("remote.copy.lag.bytes", 1);
    it.run();
    assert_eq!(it.object_count(), 9);
}

#[test]
fn local_retention_keeps_a_segment_whose_remote_copy_is_gone() {
    for (key, limit) in [("local.retention.bytes", 0), ("local.retention.ms", 1)] {
        let it = Fixture::new();
        it.set("local.retention.bytes", -1);
        it.seal(3);
        it.run();
        let path = it.path(1, ObjectKind::Log);
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        it.set(key, limit);
        it.seal(1);
        let error = it.tiered.run_leader(&|| true).unwrap_err().to_string();
        assert!(error.contains(path.file_name().unwrap().to_str().unwrap()), "{error}");
        assert_eq!((it.log.local_log_start_offset().get(), it.object_count()), (10, 11));
        it.assert_committed(0..40);

        if limit == 0 {
            fs::write(&path, bytes).unwrap();
        } else {
            it.log.delete_records(Some(Offset::new(20))).unwrap();
            it.log.delete_old_segments().unwrap();
        }
        it.run();
        assert_eq!(it.log.size_bytes(), 0);
        it.assert_committed(20 * limit..40);
    }
}

#[test]
fn an_unchanged_log_has_work_only_at_its_deadlines() {
    for lag in [0, 1000, -1] {
        let it = Fixture::new();
        it.seal(2);
        it.append(1, 10);
        it.set("local.retention.bytes", -1);
        it.set("retention.ms", 1400);
        it.set("local.retention.ms", 1200);
        it.set("remote.copy.lag.ms", lag);
        it.set("remote.copy.lag.bytes", -1);
        let state = || (it.object_count(), it.log.segments(), it.log.log_start_offset());
        let (mut deadline, mut due_times) = (Some(it.log.now()), 0);
        for _ in 0..700 {
            let (now, first) = (it.log.now(), state());
            while {
                let before = state();
                it.run();
                state() != before
            } {}
            if deadline == Some(now) {
                (deadline, due_times) = (it.tiered.next_deadline(now).unwrap(), due_times + 1);
            } else {
                assert_eq!(state(), first, "lag {lag}, at {now:?}, deadline {deadline:?}");
            }
            it.clock.advance_ms(1);
        }
        assert_eq!((deadline, it.log.log_start_offset().get(), it.object_count()), (None, 22, 0));
        assert!(due_times <= 10, "{due_times}");
    }
}

#[test]
fn disabled_copying_leaves_local_segments_to_total_retention() {
    let it = Fixture::remote(1);
    it.set("remote.log.copy.disable", true);
    it.set("retention.ms", 750);
    it.seal(2);
    it.run();
    it.assert_committed(20..30);
    assert_eq!(it.object_count(), 0);
}

#[test]
fn records_that_replace_truncated_ones_are_uploaded_again() {
    let it = Fixture::remote(1);
    it.seal(1);
    assert!(it.tiered.copy_next(&|| true).unwrap());
    it.log.truncate_to(Offset::new(14)).unwrap();
    let it = it.reopen();
    it.append(3, 1);
    let size = it.log.size_bytes();
    it.run();
    assert_eq!(u64::from(it.segment(1).size_bytes), size);
    it.assert_committed(0..20);
}

#[test]
fn expired_segments_are_not_deleted_from_another_bucket() {
    let it = Fixture::remote(2);
    it.log.increment_log_start_offset(it.log.log_end_offset()).unwrap();
    it.log.close().unwrap();
    let Fixture { local, remote, log, tiered, .. } = it;
    drop((log, tiered));
    let other = Fixture::open(local, tempfile::tempdir().unwrap().into());
    let error = other.tiered.run_leader(&|| true).unwrap_err().to_string();
    assert!(error.contains("not the bucket"), "{error}");
    drop((other.log, other.tiered));
    let it = Fixture::open(other.local, remote);
    it.run();
    assert_eq!(it.object_count(), 0);
}

#[test]
fn retention_tolerates_a_growing_active_segment() {
    let it = Fixture::new();
    it.set("retention.bytes", 1);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| it.append(20_000, 1));
        while !writer.is_finished() {
            it.tiered.expire_without_upload().unwrap();
        }
    });
    assert_eq!(it.log.log_start_offset().get(), 0);
}

#[test]
fn a_log_start_inside_a_remote_segment_is_stored_in_its_manifest() {
    let fixture = Fixture::remote(2);
    fixture.log.delete_records(Some(Offset::new(14))).unwrap();
    fixture.run();
    let manifest = std::fs::read_to_string(fixture.path(0, alluvium_tiered::ObjectKind::Manifest));
    assert!(manifest.unwrap().contains(r#""logStartOffset":14"#));
}
