//! The local catalog file.

use std::fs;

use alluvium_log_manager::Offset;
use alluvium_tiered::{Catalog, LocalCatalog, RemoteSegment, SegmentKey, SegmentState};

use crate::fixture::Fixture;

#[test]
fn a_torn_line_is_ignored_and_a_corrupt_one_is_refused() {
    let it = Fixture::remote(2);
    let (path, last) = (it.local.path().join("catalog"), it.segment(1));
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replace(":19,", ":18,")).unwrap();
    assert!(LocalCatalog::open(&path).unwrap_err().to_string().ends_with("invalid line 4"));

    fs::write(&path, &text[..text.len() - 9]).unwrap();
    let it = it.reopen();
    it.run();
    assert_eq!(it.object_count(), 6, "the unfinished upload is the only copy");
    it.catalog.record(&last).unwrap();
    it.reopen().assert_committed(0..20);
}

#[test]
fn the_journal_is_compacted() {
    let it = Fixture::remote(1);
    for _ in 0..40 {
        let mut segment = next_upload(&it);
        it.catalog.record(&segment).unwrap();
        segment.state = SegmentState::DeleteFinished;
        it.catalog.record(&segment).unwrap();
    }
    assert!(fs::read_to_string(it.local.path().join("catalog")).unwrap().lines().count() < 20);
    it.reopen().assert_committed(0..10);
}

/// Returns an upload that follows the first segment.
fn next_upload(it: &Fixture) -> RemoteSegment {
    let key = SegmentKey::random(it.catalog.partition().clone(), Offset::new(10));
    RemoteSegment::new(key, Offset::new(19), 1)
}

#[test]
fn a_closed_catalog_refuses_changes_until_its_file_is_back() {
    let it = Fixture::remote(1);
    let (path, upload) = (it.local.path().join("catalog"), next_upload(&it));
    let text = fs::read(&path).unwrap();
    it.catalog.close_file();
    fs::remove_file(&path).unwrap();
    let error = it.catalog.record(&upload).unwrap_err().to_string();
    assert!(error.contains(path.to_str().unwrap()), "{error}");
    assert!(!path.exists());
    assert!(it.catalog.segments().unwrap().get(upload.key.id).is_none());

    fs::write(&path, text).unwrap();
    it.catalog.record(&upload).unwrap();
    let stored = LocalCatalog::open(&path).unwrap().unwrap().segments().unwrap();
    assert_eq!(stored.iter().len(), 2);
}

#[test]
fn a_closed_catalog_leaves_the_file_of_another_partition_alone() {
    let it = Fixture::remote(1);
    let path = it.local.path().join("catalog");
    it.catalog.close_file();
    fs::remove_file(&path).unwrap();
    let mut other = it.catalog.partition().clone();
    other.partition += 1;
    LocalCatalog::create(&path, other).unwrap();
    let text = fs::read(&path).unwrap();
    it.catalog.record(&next_upload(&it)).unwrap_err();
    assert_eq!(fs::read(&path).unwrap(), text);
}

#[test]
fn a_closed_catalog_that_has_lost_lines_is_rewritten() {
    let it = Fixture::remote(1);
    let path = it.local.path().join("catalog");
    it.catalog.close_file();
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.split_inclusive('\n').next().unwrap()).unwrap();
    it.catalog.record(&next_upload(&it)).unwrap();
    it.reopen().assert_committed(0..10);
}
