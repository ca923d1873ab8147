//! The descriptors and file sizes of many small logs.

use alluvium_store::{Record, Store, set_max_open_files};

#[test]
fn all_stores_of_a_process_share_one_descriptor_budget() {
    if testkit::child::delegate("footprint::all_stores_of_a_process_share_one_descriptor_budget") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    set_max_open_files(20);
    let stores = ["a", "b", "c"].map(|name| Store::open(dir.path().join(name)).unwrap());
    let logs: Vec<_> = (0..60).map(|it| stores[it % 3].log(&format!("l{it}")).unwrap()).collect();
    for log in &logs {
        log.append([Record::unkeyed(log.name())]).unwrap();
    }
    testkit::eventually(|| testkit::open_files(dir.path()) <= 20 + 3 * 5);
    set_max_open_files(2);
    testkit::eventually(|| testkit::open_files(dir.path()) <= 2 + 3 * 5);
    for log in &logs {
        assert_eq!(log.records(..).next().unwrap().unwrap().value_str(), Some(log.name()));
    }
}

#[test]
fn the_indexes_of_a_small_log_take_one_page_each() {
    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("small").unwrap();
    for _ in 0..3 {
        log.append([Record::unkeyed(vec![7; 5000])]).unwrap();
    }
    // XFS needs a length that is a multiple of both the page and the entry.
    let is_on_xfs = alluvium_platform::file::is_on_xfs(&std::fs::File::open(&dir).unwrap());
    for (extension, pages) in [("index", 1), ("timeindex", if is_on_xfs { 3 } else { 1 })] {
        let path = dir.path().join(format!("small-0/{:020}.{extension}", 0));
        let len = path.metadata().unwrap().len();
        assert!((1..=pages * alluvium_platform::cache::page_bytes()).contains(&len), "{len}");
    }
}
