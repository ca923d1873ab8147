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
        let key = SegmentKey::random(it.catalog.partition().clone(), Offset::new(10));
        let mut segment = RemoteSegment::new(key, Offset::new(19), 1);
        it.catalog.record(&segment).unwrap();
        segment.state = SegmentState::DeleteFinished;
        it.catalog.record(&segment).unwrap();
    }
    assert!(fs::read_to_string(it.local.path().join("catalog")).unwrap().lines().count() < 20);
    it.reopen().assert_committed(0..10);
}
