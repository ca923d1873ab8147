//! A directory bucket that is unmounted in the middle of an operation.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_tiered::{
    Bucket, Catalog, LocalCatalog, ObjectKind, RemoteSegment, Result, SegmentKey, SegmentSet,
    SegmentState, TieredError,
};

use crate::fixture::{Fixture, count_objects};

/// Leaves an empty mount point at `root`.
#[expect(clippy::disallowed_methods, reason = "simulates unmounting")]
fn unmount(root: &Path) {
    fs::rename(root, format!("{}.away", root.display())).unwrap();
    fs::create_dir(root).unwrap();
}

/// Fails unless the mount point is still empty.
#[expect(clippy::disallowed_methods, reason = "simulates mounting")]
fn mount(root: &Path) {
    fs::rename(format!("{}.away", root.display()), root).unwrap();
}

fn open(it: &Fixture) -> Bucket {
    Bucket::open(it.remote.path().to_str().unwrap()).unwrap()
}

/// Unmounts the bucket after a number of catalog writes.
#[derive(Debug)]
struct Unmounting<'a>(&'a Arc<LocalCatalog>, &'a Path, AtomicUsize);

impl Catalog for Unmounting<'_> {
    fn segments(&self) -> Result<SegmentSet> {
        self.0.segments()
    }

    fn record(&self, segment: &RemoteSegment) -> Result<()> {
        if self.2.fetch_sub(1, Ordering::Relaxed) == 1 {
            unmount(self.1);
        }
        self.0.record(segment)
    }
}

#[test]
fn a_deletion_that_is_interrupted_by_an_unmount_stays_pending() {
    for writes in 1..=3 {
        let it = Fixture::remote(2);
        let (bucket, root) = (open(&it), it.remote.path());
        let interrupted = bucket.delete_all(&Unmounting(&it.catalog, root, writes.into()));
        let after_restart = open(&it).delete_all(&*it.catalog);
        mount(root);
        for result in [interrupted, after_restart] {
            assert!(matches!(result, Err(TieredError::Unavailable { .. })), "{result:?}");
        }
        bucket.delete_all(&*it.catalog).unwrap();
        assert_eq!((count_objects(&bucket), it.catalog.segments().unwrap().iter().len()), (0, 0));
    }
}

#[test]
fn an_upload_that_is_interrupted_by_an_unmount_fails_and_leaves_the_mount_point_empty() {
    let it = Fixture::remote(1);
    let (bucket, root, mut segment) = (open(&it), it.remote.path(), (*it.segment(0)).clone());
    let indexes = bucket.indexes(&segment).unwrap();
    let log = fs::File::open(it.path(0, ObjectKind::Log)).unwrap();
    segment.key = SegmentKey::random(segment.key.partition.clone(), segment.key.start_offset);
    bucket.expect_segments(&it.catalog.segments().unwrap());

    let uploaded = bucket.upload(&segment, &log, &indexes, &mut |_| unmount(root));
    let read = bucket.manifest(&segment.key).map(drop);
    mount(root);
    for result in [uploaded, read] {
        assert!(matches!(result, Err(TieredError::Unavailable { .. })), "{result:?}");
    }
    bucket.upload(&segment, &log, &indexes, &mut drop).unwrap();
}

#[test]
fn a_moved_catalog_keeps_its_later_changes_when_it_is_moved_back() {
    let it = Fixture::remote(1);
    let [original, moved] = ["catalog", "moved"].map(|name| it.local.path().join(name));
    for is_linked in [true, false] {
        if !is_linked {
            fs::write(&moved, "prevents the hard link").unwrap();
        }
        it.catalog.move_to(&moved).unwrap();
        it.seal(1);
        it.run();
        it.catalog.move_back(&original).unwrap();
        it.seal(1);
        it.run();
        assert!(!moved.exists());
    }
    it.reopen().assert_committed(0..50);
}

#[test]
fn deleting_a_first_upload_that_wrote_nothing_leaves_the_bucket_available() {
    let (it, mut segment) = (Fixture::new(), (*Fixture::remote(1).segment(0)).clone());
    let (bucket, mut seen_by_reader) = (open(&it), SegmentSet::default());
    (segment.key.partition, segment.state) =
        (it.catalog.partition().clone(), SegmentState::CopyStarted);
    it.catalog.record(&segment).unwrap();
    bucket.delete_all(&*it.catalog).unwrap();

    assert!(seen_by_reader.apply(segment.clone()));
    assert!(seen_by_reader.set_state(segment.key.id, SegmentState::DeleteStarted));
    bucket.expect_segments(&seen_by_reader);
    bucket.check_available().unwrap();
}
