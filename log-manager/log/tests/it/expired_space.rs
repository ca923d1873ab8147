//! A write that finds the disk full takes the space of expired files.

use std::path::Path;
use std::sync::Arc;

use alluvium_log::hosting::{DirHealth, ShortagePolicy};
use alluvium_log::tasks::{SystemClock, TaskQueue};
use alluvium_log::{Log, LogConfig, LogOptions, SimpleRecord};
use alluvium_record_format::{BatchBuilder, BatchSettings, ProducerEpoch, Sequence};
use alluvium_segment::{Io, IoCall, IoVerdict};

use crate::disk::{Disk, append, append_records};
use crate::own_records::{RECORD, open_with_segments};

fn has_expired_files(dir: &Path) -> bool {
    testkit::names(dir).iter().any(|name| name.ends_with(".deleted"))
}

/// Returns options whose background tasks never run. A flush frees blocks, so after the disk is
/// filled, it could let a write succeed without the expired files.
fn options() -> LogOptions {
    Log::options().background(Arc::new(TaskQueue::new(Arc::new(SystemClock))))
}

/// Each write runs on a log that would take its directory offline, and needs another log's files.
#[test]
fn every_kind_of_write_takes_the_expired_files_of_any_log_on_its_file_system() {
    let test =
        "expired_space::every_kind_of_write_takes_the_expired_files_of_any_log_on_its_file_system";
    if testkit::child::delegate_on("tmpfs", "size=2m", test) {
        return;
    }
    let writes: [fn(&Log); 5] = [
        |log| append_records(log, 1),
        |log| assert_eq!(log.roll().unwrap(), log.log_end_offset()),
        |log| log.flush(true).unwrap(),
        |log| log.alter_config([("retention.ms", Some("5"))]).unwrap(),
        |log| {
            drop(Log::open(log.dir().path().join("../../new/a-0"), LogConfig::default()).unwrap());
        },
    ];
    for (index, write) in writes.into_iter().enumerate() {
        let root = tempfile::tempdir().unwrap();
        let config = LogConfig::builder().retention_bytes(Some(0)).build().unwrap();
        let expired = options().config(config).open(root.path().join("other/old-0")).unwrap();
        append_large(&expired);
        assert_eq!(expired.delete_old_segments().unwrap(), 1);

        let health = DirHealth::with_policy(root.path().join("own"), ShortagePolicy::FailOver);
        let log = options().health(health.clone()).open(root.path().join("own/new-0")).unwrap();
        if index > 0 {
            append_large(&log);
        }
        testkit::fill_disk(&root.path().join("filler"));

        write(&log);
        assert!(!has_expired_files(&expired.dir().path()), "write {index}");
        assert!(health.failure().is_none(), "write {index}");
    }
}

fn append_large(log: &Log) {
    let settings = BatchSettings::default();
    let first = Some(Sequence::new(0));
    let mut batch = BatchBuilder::new(settings.producer(7.into(), ProducerEpoch::new(0), first));
    batch.append(&SimpleRecord::new().timestamp(log.now()).value(&vec![7; 300_000])).unwrap();
    append(log, batch.finish().unwrap());
    log.advance_high_watermark().unwrap();
}

#[test]
fn a_reader_keeps_its_file_and_another_disk_keeps_its_delay() {
    let [(disk, log), (other_disk, other)] = [(); 2].map(|()| {
        let disk = Disk::with(|it| it.retention_bytes(Some(1)));
        let log = open_with_segments(&disk, 2);
        (disk, log)
    });
    let slices = log.read_range(..).unwrap();
    assert!(log.delete_old_segments().unwrap() > 0 && other.delete_old_segments().unwrap() > 0);
    let dir = disk.dir();
    disk.faults.set(move |call| match call {
        IoCall::Write { .. } if has_expired_files(&dir) => {
            IoVerdict::Fail(std::io::ErrorKind::StorageFull.into())
        }
        _ => IoVerdict::Proceed,
    });
    log.append_records(&[RECORD]).unwrap();
    assert!(has_expired_files(&other_disk.dir()));
    let mut bytes = Vec::new();
    slices[0].read_to(&mut bytes).unwrap();
    assert!(!bytes.is_empty());

    // The timer finds nothing left, which is no failure.
    disk.clock.advance_ms(1000);
    disk.tasks.run_due();
    assert!(log.tasks().all().iter().all(|it| it.failing.is_empty()));
}

#[test]
fn a_close_on_a_full_disk_is_clean() {
    let test = "expired_space::a_close_on_a_full_disk_is_clean";
    if testkit::child::delegate_on("tmpfs", "size=2m", test) {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let config = LogConfig::builder().retention_bytes(Some(0)).build().unwrap();
    let log = options().config(config).open(root.path().join("orders-0")).unwrap();
    append_large(&log);
    assert_eq!(log.delete_old_segments().unwrap(), 1);
    append_records(&log, 1);
    testkit::fill_disk(&root.path().join("filler"));
    assert!(log.close().unwrap().clean);
    assert!(!testkit::names(log.dir().path()).iter().any(|name| name.ends_with(".log.deleted")));
}

/// A copy-on-write file system needs space even to overwrite the state file.
#[test]
fn an_open_on_a_full_disk_takes_the_files_that_a_crash_left() {
    let disk = Disk::with(|it| it.retention_ms(None));
    let log = open_with_segments(&disk, 2);
    log.advance_high_watermark().unwrap();
    log.flush(true).unwrap();
    log.hosting().abandon();
    drop(log);
    // A deletion by offset was interrupted. Without a start file, only the suffix tells it from a
    // lost segment.
    std::fs::remove_file(disk.dir().join(alluvium_segment::files::FIRST_SEGMENT)).unwrap();
    let first = disk.dir().join("00000000000000000000");
    for kind in ["log", "index", "timeindex"] {
        let deleted = first.with_extension(format!("{kind}.deleted"));
        Io::new().rename(&first.with_extension(kind), &deleted).unwrap();
    }
    disk.faults.set(move |call| match call {
        IoCall::Write { .. } if first.with_extension("log.deleted").exists() => {
            IoVerdict::Fail(std::io::ErrorKind::StorageFull.into())
        }
        _ => IoVerdict::Proceed,
    });
    let log = disk.options().open(disk.dir()).unwrap();
    assert_eq!((log.log_start_offset().get(), log.log_end_offset().get()), (2, 4));
    assert_eq!(log.missing_offsets().unwrap(), []);
    assert!(!has_expired_files(&disk.dir()));
}

/// XFS refuses the roll's new files, and ext4 can refuse a longer name.
#[test]
fn retention_frees_a_full_disk_that_refuses_its_roll_or_a_later_rename() {
    for refuses_roll in [true, false] {
        let disk = Disk::with(|it| it.retention_ms(Some(1000)));
        let health = DirHealth::with_policy(disk.dir(), ShortagePolicy::FailOver);
        let log = disk.options().health(health.clone()).open(disk.dir()).unwrap();
        for index in 0..3 {
            if index > 0 {
                log.roll().unwrap();
            }
            append_records(&log, 1);
        }
        log.advance_high_watermark().unwrap();
        disk.clock.advance_ms(2000);
        let is = |path: &Path, name: &str| path.ends_with(format!("0000000000000000000{name}"));
        disk.faults.fail_all(std::io::ErrorKind::StorageFull, move |call| match call {
            IoCall::Open { path, create: true, .. } => refuses_roll && is(path, "3.log"),
            IoCall::Rename { from, .. } => !refuses_roll && is(from, "2.log"),
            _ => false,
        });
        log.delete_old_segments().unwrap_err();
        assert!(health.failure().is_none());
        assert_eq!(crate::disk::bases(&log)[0], 2);

        disk.faults.clear();
        log.delete_old_segments().unwrap();
        assert_eq!(crate::disk::bases(&log), [3]);
    }
}
