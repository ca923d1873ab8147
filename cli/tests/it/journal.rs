//! A store whose newest records are only in its commit journal.

use std::fs;

use alluvium_log_manager::{ReadOptions, RecordReader};
use alluvium_store::{Record, Store};
use alluvium_tiered::Bucket;
use alluvium_tiered::archive::Backup;

use crate::fixture::Host;

#[test]
fn readers_report_pending_records_and_recover_restores_them() {
    let host = Host::on_disk();
    let store = Store::open(host.path("live")).unwrap();
    for name in ["short", "short", "lost"] {
        store.log(name).unwrap().append([Record::unkeyed("acknowledged")]).unwrap();
    }
    testkit::copy_dir(store.path(), &host.path("crashed"), |name| name != ".lock");
    host.exits(0, "verify live");
    host.write("crashed/short-0/00000000000000000000.log", "");
    fs::remove_dir_all(host.path("crashed/lost-0")).unwrap();
    fs::create_dir(host.path("links")).unwrap();
    std::os::unix::fs::symlink("../crashed/short-0", host.path("links/short-0")).unwrap();
    for command in [
        "verify links",
        "dump links/short-0",
        "stat crashed",
        "dump crashed/short-0",
        "backup crashed bucket",
        "recover --dry-run crashed",
    ] {
        assert!(host.exits(1, command).stderr.contains("offsets 0..2 of short-0"));
    }
    assert!(!host.path("bucket").exists());
    let (short, bucket) = (host.path("links/short-0"), tempfile::tempdir().unwrap());
    let bucket = Bucket::open(bucket.path().to_str().unwrap()).unwrap();
    let read = RecordReader::open(&short, ReadOptions::new()).unwrap_err();
    let copied = Backup::default().run(&bucket, &short, None, &mut |_| ()).unwrap_err();
    for error in [read.to_string(), copied.to_string()] {
        assert!(error.contains("offsets 0..2 of short-0"), "{error}");
    }
    fs::remove_dir_all(host.path("crashed/short-0")).unwrap();
    assert!(host.exits(0, "recover crashed").stderr.contains("offsets 0..1 of lost-0"));
    host.exits(0, "verify crashed");
    assert_eq!(host.offsets("crashed/short-0"), [0, 1]);
}

#[test]
fn a_store_with_consumers_is_backed_up_only_while_it_is_closed() {
    let host = Host::on_disk();
    let log = Store::open(host.path("store")).unwrap().log("log").unwrap();
    log.append(["a", "b", "c", "d"].map(Record::unkeyed)).unwrap();
    log.consumer("c").unwrap().ack(1).unwrap();
    log.trim(1).and_then(|()| log.truncate(3)).unwrap();
    assert!(host.exits(2, "backup store bucket").stderr.contains("`Store::backup`"));
    drop(log);
    for command in ["verify store", "backup store bucket", "restore bucket copy", "verify copy"] {
        host.exits(0, command);
    }
    let log = Store::open(host.path("copy")).unwrap().log("log").unwrap();
    assert_eq!(
        (log.start_offset()..log.end_offset(), log.consumers()),
        (1..3, vec![("c".into(), 2)])
    );
}
