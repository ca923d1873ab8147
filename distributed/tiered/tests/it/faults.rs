//! Failing, slow and corrupt buckets.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use alluvium_log_manager::{Isolation, Offset, ReadOptions};
use alluvium_tiered::{
    Bucket, Catalog, LocalCatalog, ObjectKind, RemoteSegment, Result, SegmentSet, TieredError,
    TieredLog,
};

use crate::faulty_store::{Fault, FaultyStore};
use crate::fixture::Fixture;

const HANG: Fault = Fault::Delay(Duration::from_secs(3600));

/// Counts catalog writes as requests, so that they fail too.
#[derive(Debug)]
struct FaultyCatalog(Arc<LocalCatalog>, FaultyStore);

impl Catalog for FaultyCatalog {
    fn segments(&self) -> Result<SegmentSet> {
        self.0.segments()
    }

    fn record(&self, segment: &RemoteSegment) -> Result<()> {
        match self.1.next_fault() {
            None => self.0.record(segment),
            Some(Fault::LoseReply) => self.0.record(segment).and(Err(TieredError::NotReady)),
            Some(_) => Err(TieredError::NotReady),
        }
    }
}

/// Fails a pass from each step on, restarts, and calls `check`. Returns the number of steps.
fn fail_each_step(fault: Fault, prepare: fn() -> Fixture, check: fn(&Fixture)) -> usize {
    let succeeds = |step: &usize| {
        let it = prepare();
        let catalog = Arc::new(FaultyCatalog(Arc::clone(&it.catalog), it.store.clone()));
        let (log, partition) = (it.log.clone(), it.catalog.partition().clone());
        it.store.inject(fault, *step..usize::MAX);
        let result =
            TieredLog::new(log, it.bucket.clone(), partition, catalog, 1).run_leader(&|| true);
        let it = it.reopen();
        check(&it);
        it.run();
        check(&it);
        let segments = it.catalog.segments().unwrap().iter().len();
        assert_eq!((segments, it.object_count(), it.log.size_bytes()), (1, 3, 0), "step {step}");
        result.is_ok()
    };
    (0..20).find(succeeds).unwrap()
}

#[test]
fn a_failure_at_each_step_of_an_upload_loses_and_leaks_nothing() {
    let prepare = || {
        let it = Fixture::new();
        it.append(6, 450_000);
        it
    };
    for fault in [Fault::Refuse, Fault::LoseReply] {
        // Two catalog writes, the indexes, the manifest, and a multipart upload of two parts.
        assert_eq!(fail_each_step(fault, prepare, |it| it.assert_committed(0..12)), 8);
    }
}

#[test]
fn a_failure_at_each_step_of_a_deletion_loses_and_leaks_nothing() {
    let prepare = || {
        let it = Fixture::remote(2);
        it.log.delete_records(Some(Offset::new(13))).unwrap();
        it
    };
    for fault in [Fault::Refuse, Fault::LoseReply] {
        // The bucket check, two catalog writes, three objects, and a manifest's new log start.
        assert_eq!(fail_each_step(fault, prepare, |it| it.assert_committed(13..20)), 8);
    }
}

#[test]
fn an_outage_keeps_local_segments_and_does_not_grow_the_catalog() {
    let it = Fixture::new();
    it.seal(2);
    it.store.inject(Fault::Refuse, 0..usize::MAX);
    for _ in 0..5 {
        it.tiered.run_leader(&|| true).unwrap_err();
    }
    it.assert_committed(0..20);
    assert_eq!(it.catalog.segments().unwrap().iter().len(), 1);
}

#[test]
fn an_unmounted_bucket_receives_no_uploads() {
    let it = Fixture::remote(1);
    it.seal(1);
    let topic = it.path(0, ObjectKind::Log).ancestors().nth(2).unwrap().to_owned();
    let moved = it.remote.path().join("unmounted");
    #[expect(clippy::disallowed_methods, reason = "simulates unmounting")]
    let rename = |from, to| fs::rename(from, to).unwrap();
    rename(&topic, &moved);
    assert!(matches!(it.tiered.run_leader(&|| true), Err(TieredError::WrongBucket { .. })));
    assert!(it.log.size_bytes() > 0 && !topic.exists());
    rename(&moved, &topic);
    it.run();
    it.assert_committed(0..20);
}

#[test]
fn a_hung_bucket_blocks_neither_appends_nor_local_reads_nor_close() {
    let it = Fixture::remote(1);
    it.seal(1);
    // The bucket check succeeds, and the upload's two requests hang.
    it.store.inject(HANG, 1..usize::MAX);
    thread::scope(|scope| {
        let upload = scope.spawn(|| it.tiered.run_leader(&|| true));
        let wait_for = |requests| {
            while it.store.requests() < requests && !upload.is_finished() {
                thread::yield_now();
            }
        };
        wait_for(3);
        let read = scope.spawn(|| it.read_error());
        wait_for(4);
        it.seal(1);
        assert_eq!(
            it.read(ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(10)..))
                .unwrap()
                .len(),
            20
        );
        it.log.close().unwrap();
        it.bucket.close();
        assert!(matches!(upload.join().unwrap(), Err(TieredError::Closed)));
        assert!(read.join().unwrap().contains("closed"));
    });
    it.reopen().assert_committed(0..30);
}

#[test]
fn a_timeout_names_the_object() {
    let it = Fixture::remote(1);
    it.store.inject(HANG, 0..1);
    let options = Bucket::options().timeout(Duration::from_millis(5));
    let bucket = options.with_store("slow", Arc::new(it.store.clone())).unwrap();
    let error = bucket.manifest(&it.segment(0).key).unwrap_err().to_string();
    assert!(error.ends_with(".rsm-manifest timed out after 5ms"), "{error}");
}

#[test]
fn a_short_or_failed_read_names_the_object_and_can_be_retried() {
    let mut it = Fixture::remote(1);
    for fault in [Fault::ShortRead, Fault::Refuse] {
        for (step, name) in [".rsm-manifest", ".indexes", ".log"].into_iter().enumerate() {
            it = it.reopen();
            it.store.inject(fault, step..step + 1);
            assert!(it.read_error().contains(&format!("{name} failed")));
            it.assert_committed(0..10);
        }
    }
}

#[test]
fn a_missing_or_corrupt_object_is_named() {
    let mut it = Fixture::remote(2);
    for kind in [ObjectKind::Log, ObjectKind::Indexes, ObjectKind::Manifest] {
        let path = it.path(0, kind);
        let (valid, other) = (fs::read(&path).unwrap(), fs::read(it.path(1, kind)).unwrap());
        let mut flipped = valid.clone();
        flipped[valid.len() / 2] ^= 0x80;
        for bytes in
            [None, Some(&valid[..valid.len() / 5]), Some(&flipped), Some(&other), Some(&[])]
        {
            it = it.reopen();
            bytes.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            let error = it.read_error();
            assert!(error.contains(path.to_str().unwrap()), "{error}");
            fs::write(&path, &valid).unwrap();
            it.assert_committed(0..20);
        }
    }
}

/// The CRC covers neither the base offset nor the length.
#[test]
fn a_flipped_offset_or_length_never_yields_a_wrong_batch() {
    let it = Fixture::remote(2);
    let (segment, path) = (it.segment(1), it.path(1, ObjectKind::Log));
    let valid = fs::read(&path).unwrap();
    for (batch, offset) in (10..20).step_by(2).enumerate() {
        for bit in 0..96 {
            let mut bytes = valid.clone();
            bytes[batch * valid.len() / 5 + bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, bytes).unwrap();
            for offset in [offset, offset + 1] {
                let read = it.bucket.read(&segment, Offset::new(offset), 1);
                assert!(matches!(read, Err(TieredError::Corrupt { .. })), "{offset}, bit {bit}");
            }
        }
    }
}
