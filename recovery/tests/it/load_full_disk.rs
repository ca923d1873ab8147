//! `LoadConfig::defer_writes`: loading and reading while no file can be created or written.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{fs, thread};

use alluvium_platform::reclaim::{Volume, retry_if_full};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{LoadedLog, Warning, offer_deleted_files};
use alluvium_segment::{ActiveSegment, Birth, Io, IoCall, IoHook, IoVerdict};
use testkit::at_offset;
use testkit::one_record;
use testkit::three_batches;

use crate::directory::Disk;
use crate::logs::{L3_INDEX, NOW, snapshots, unclean};

/// Fails the writes that need a block while the flag is set.
pub(crate) struct Full(AtomicBool);

impl IoHook for Full {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if matches!(call, IoCall::Write { .. }) && self.0.load(Ordering::Relaxed) {
            return IoVerdict::Fail(io::Error::from(ErrorKind::StorageFull));
        }
        IoVerdict::Proceed
    }
}

pub(crate) fn full_disk() -> (Disk, Arc<Full>) {
    let full = Arc::new(Full(AtomicBool::new(true)));
    (Disk::with_io(Io::with_hook(Arc::clone(&full) as _)), full)
}

fn load_deferring(disk: &Disk) -> LoadedLog {
    let config = unclean().defer_writes(true);
    let log = disk.try_load(&config).unwrap();
    assert!(log.report.warnings.iter().any(|it| matches!(it, Warning::WritesDeferred(_))));
    log
}

#[test]
fn indexes_stay_in_memory_until_an_append_can_write_them() {
    let (disk, full) = full_disk();
    disk.segment_with_indexes(0, &three_batches());
    let log = load_deferring(&disk);
    assert!(snapshots(&log).is_empty() && log.producers.is_snapshot_due());
    let segment = Arc::clone(&log.segments[0]);
    let mut active = ActiveSegment::reopen(segment, unclean().segment, Birth::at(NOW)).unwrap();
    let segment = Arc::clone(active.segment());
    assert_eq!(segment.index_entry(Offset::new(6)).unwrap().unwrap().position.get(), 118);
    let found = segment.find_by_timestamp(Timestamp::new(1007), Offset::new(0), 1 << 20);
    assert_eq!(found.unwrap().unwrap().offset.get(), 7);
    assert_eq!(segment.largest_timestamp().unwrap().get(), 1008);
    assert_eq!(disk.names(), [format!("{:020}.log", 0)], "no partial file is left");

    let batches = [9, 10].map(|offset| at_offset(one_record(), offset)).concat();
    assert!(active.append(&batches).is_err());
    full.0.store(false, Ordering::Relaxed);
    active.append(&batches).unwrap();
    active.seal().unwrap();
    let index = &disk.files()[&format!("{:020}.index", 0)];
    assert_eq!((&index[..16], index.len()), (&L3_INDEX[..], 24));
}

#[test]
fn a_segment_can_be_sealed_while_its_indexes_cannot_be_written() {
    let (disk, _full) = full_disk();
    disk.segment(0, &three_batches());
    let segment = Arc::clone(&load_deferring(&disk).segments[0]);
    let active = ActiveSegment::reopen(segment, unclean().segment, Birth::at(NOW)).unwrap();
    let segment = active.seal().unwrap();
    segment.flush().unwrap();
    assert_eq!(segment.largest_timestamp().unwrap().get(), 1008);
    assert_eq!(disk.names(), [format!("{:020}.log", 0)]);
}

#[test]
fn a_transaction_index_is_served_from_memory_and_written_by_the_next_flush() {
    let (disk, full) = full_disk();
    disk.copy_golden("recovered/transactions-0");
    let name = format!("{:020}.txnindex", 4);
    let expected = disk.files()[&name].clone();
    std::fs::remove_file(disk.path().join(&name)).unwrap();
    let log = load_deferring(&disk);
    assert!(!disk.has(&name));
    assert_eq!(log.segments[1].aborted().unwrap().len() * 34, expected.len());
    full.0.store(false, Ordering::Relaxed);
    log.segments[1].flush().unwrap();
    assert_eq!(disk.files()[&name], expected);
}

#[test]
fn a_full_disk_fails_the_load_by_default() {
    let (disk, _full) = full_disk();
    disk.segment(0, &three_batches());
    let loaded = disk.try_load(&unclean());
    assert!(loaded.unwrap_err().is_storage_full());
}

/// Removes the name of a `.deleted` file some time before its space is free, as the kernel does.
struct SlowUnlink {
    name_is_gone: Sender<()>,
    is_free: AtomicBool,
}

impl IoHook for SlowUnlink {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if let IoCall::Remove { path, .. } = call
            && path.ends_with("00000000000000000000.log.deleted")
        {
            fs::remove_file(path).unwrap();
            self.name_is_gone.send(()).unwrap();
            thread::sleep(Duration::from_millis(200));
            self.is_free.store(true, Ordering::Relaxed);
        }
        IoVerdict::Proceed
    }
}

#[test]
fn a_write_waits_for_the_space_of_a_file_that_a_load_is_unlinking() {
    let (name_is_gone, gone) = mpsc::channel();
    let hook = Arc::new(SlowUnlink { name_is_gone, is_free: AtomicBool::new(false) });
    let io = Io::with_hook(Arc::clone(&hook) as _);
    let disk = Disk::with_io(io.clone());
    disk.segment_with_indexes(0, &three_batches());
    disk.write("00000000000000000000.log.deleted", &three_batches());
    let path = disk.path();
    let _offer = offer_deleted_files(&io, &disk.path(), move || vec![path.clone()]);
    // The hook's own volume, which no other test shares.
    let volume = io.volumes(&disk.path()).find(|it| matches!(it, Volume::Simulated(_)));
    thread::scope(|scope| {
        scope.spawn(|| disk.load(&unclean()));
        gone.recv().unwrap();
        let is_free = || hook.is_free.load(Ordering::Relaxed);
        let write = || is_free().then_some(()).ok_or(ErrorKind::StorageFull.into());
        retry_if_full(|| volume, write).unwrap();
    });
}
