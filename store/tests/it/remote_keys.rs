//! The key indexes of remote segments.

use std::fs;

use alluvium_store::{Log, Record, Store};

use crate::support::{key_indexes, offsets};
use crate::tiered::{Disk, config};

/// Returns a store whose 500 keys, which start with `prefix`, are mostly in the bucket.
fn uploaded(prefix: &str, is_read_first: bool) -> (Disk, Store, Log) {
    let disk = Disk(tempfile::tempdir().unwrap());
    let store = disk.open("bucket").unwrap();
    let log = store.log_with("log", config()).unwrap();
    assert!(!is_read_first || log.latest("absent").unwrap().is_none());
    for number in 0..500 {
        log.append([Record::new(format!("{prefix}{number}"), [7; 200])]).unwrap();
    }
    store.run_maintenance().unwrap();
    assert!(log.raw().local_log_start_offset().get() > 300);
    (disk, store, log)
}

#[test]
fn a_new_key_reads_no_remote_segment_that_was_indexed_before_or_after_its_upload() {
    for is_read_first in [true, false] {
        let (disk, store, log) = uploaded("a", is_read_first);
        assert!(is_read_first || log.latest("absent").unwrap().is_none());
        drop((store, log));
        for object in disk.objects().iter().filter(|it| it.extension().unwrap() == "log") {
            fs::write(object, "unreadable").unwrap();
        }
        let log = disk.open("bucket").unwrap().log("log").unwrap();
        for key in (0..20).map(|it| format!("new{it}")) {
            log.append_if_latest(&key, None, [Record::new(&key, "")]).unwrap();
        }
        log.latest("a7").unwrap_err();
        testkit::block_on(log.append_if_latest_async("a7", None, [])).unwrap_err();
    }
}

#[test]
fn the_index_of_a_remote_segment_expires_with_it() {
    let (disk, store, log) = uploaded("a", true);
    let oldest = key_indexes(&disk.path("store")).remove(0);
    log.trim(200).unwrap();
    store.run_maintenance().unwrap();
    assert!(!oldest.exists());
    assert_eq!(log.latest("a199").unwrap(), None);
    assert_eq!(offsets(log.key_records("a200")), [200]);
}

#[test]
fn the_index_of_another_upload_with_equal_offsets_and_size_is_not_used() {
    let [ours, theirs] = ["a", "b"].map(|it| uploaded(it, true).0);
    for path in key_indexes(&theirs.path("store")) {
        fs::copy(&path, ours.path("store/log-0").join(path.file_name().unwrap())).unwrap();
    }
    let log = ours.open("bucket").unwrap().log("log").unwrap();
    (0..500).for_each(|it| assert_eq!(offsets(log.key_records(format!("a{it}"))), [it]));
}
