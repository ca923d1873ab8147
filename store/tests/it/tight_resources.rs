//! Compaction and tiering with little disk space or memory, each in a child process.
#![cfg(target_os = "linux")]

use std::io::Write;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

#[cfg(feature = "tiered")]
use alluvium_record_format::LeaderEpoch;
use alluvium_store::{Config, Durability, Log, Options, Record, Store};

use crate::support::{child, child_argument, eventually, run_child};

pub(crate) fn options() -> Options {
    Store::options()
        .durability(Durability::Buffered)
        .maintenance_interval(Duration::from_secs(3600))
}

/// Reruns the calling test with an 8 MiB tmpfs at `disk`. Returns `true` in that child process.
pub(crate) fn is_on_small_disk() -> bool {
    if child_argument().is_some() {
        return true;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("disk")).unwrap();
    // The test harness names each thread after its test.
    let inner = child(std::thread::current().name().unwrap(), dir.path(), "mounted");
    for flags in ["-m", "-Urm"] {
        let mut command = Command::new("unshare");
        command.args([
            flags,
            "sh",
            "-c",
            "mount -t tmpfs -o size=8m none disk && exec \"$@\"",
            "-",
        ]);
        command.arg(inner.get_program()).args(inner.get_args()).current_dir(&dir);
        command.envs(inner.get_envs().filter_map(|(key, value)| Some((key, value?))));
        if let Ok(output) = command.output()
            && String::from_utf8_lossy(&output.stdout).contains("running 1 test")
        {
            let text = [output.stdout, output.stderr].concat();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
            return false;
        }
    }
    testkit::skip_without("mount", "tmpfs cannot be mounted in a new namespace");
    false
}

/// Takes all free space except `free_bytes`.
pub(crate) fn fill_disk(free_bytes: u64) {
    let mut file = fs::File::options().create(true).append(true).open("disk/filler").unwrap();
    let full = std::iter::repeat_with(|| file.write_all(&[1; 4096])).find_map(Result::err);
    assert_eq!(full.unwrap().kind(), io::ErrorKind::StorageFull);
    file.set_len(file.metadata().unwrap().len() - free_bytes).unwrap();
}

/// Does the work of a log's background flush now. That flush writes the leader epoch checkpoint and
/// frees the preallocation of sealed segments, so it would otherwise change the free space later.
pub(crate) fn settle(log: &Log) {
    log.raw().flush(false).unwrap();
}

fn put(store: &Store, keys: impl IntoIterator<Item = u32>) {
    let table = store.log("table").unwrap();
    for key in keys {
        table.append([Record::new(key.to_be_bytes(), vec![1; 50_000])]).unwrap();
    }
    table.raw().roll().unwrap();
    settle(&table);
}

#[test]
fn compaction_frees_the_space_that_it_needs_and_waits_if_it_cannot() {
    if !is_on_small_disk() {
        return;
    }
    let store = options().open("disk/store").unwrap();
    let table = store.log_with("table", Config::compacted()).unwrap();
    put(&store, (0..30).chain(0..1));
    fill_disk(1 << 20);
    for _ in 0..2 {
        let error = store.run_maintenance().unwrap_err().to_string();
        assert!(error.contains("not enough disk space") && error.contains("table"), "{error}");
        store.log("other").unwrap().append([Record::unkeyed("online")]).unwrap();
    }

    // The first segment fits only once the garbage after it has been removed.
    fs::remove_file("disk/filler").unwrap();
    put(&store, [0; 60]);
    fill_disk(200 << 10);
    store.run_maintenance().unwrap();
    assert_eq!(table.records(..).count(), 30);
}

#[test]
fn an_abort_on_a_full_disk_hides_no_later_record() {
    if !is_on_small_disk() {
        return;
    }
    let store = options().open("disk/store").unwrap();
    let log = store.log("events").unwrap();
    let mut transaction = log.transaction();
    transaction.append([Record::unkeyed("aborted")]).unwrap();
    fill_disk(0);
    // The marker fits in the segment's last block, but the transaction index needs a new one.
    transaction.abort().unwrap();
    fs::remove_file("disk/filler").unwrap();
    let offset = log.append([Record::unkeyed("later")]).unwrap();
    assert_eq!(log.get(offset).unwrap().unwrap().value_str(), Some("later"));
    assert_eq!(log.get(0).unwrap(), None);
}

#[test]
fn a_table_that_has_filled_the_disk_is_compacted() {
    if !is_on_small_disk() {
        return;
    }
    for (segment_bytes, in_background) in [(1 << 20, false), (6 << 20, false), (6 << 20, true)] {
        let store = options().open("disk/store").unwrap();
        let table = store.log_with("table", Config::compacted().segment_bytes(segment_bytes));
        let table = table.unwrap();
        let append = |key: u32| table.append([Record::new((key % 8).to_be_bytes(), [1; 8000])]);
        assert!((0..).find_map(|key| append(key).err()).unwrap().is_storage_full());
        fill_disk(0);
        let store = if in_background {
            drop((table, store));
            fill_disk(0);
            let store = crate::support::open_busy("disk/store");
            eventually(|| store.health().disk.free_bytes > Some(4 << 20));
            store
        } else {
            store.run_maintenance().unwrap();
            store
        };
        assert!(store.health().disk.free_bytes > Some(4 << 20));
        store.delete_log("table").unwrap();
    }
}

#[cfg(feature = "tiered")]
#[test]
fn a_tiered_store_drains_and_deletes_on_a_full_disk() {
    if !is_on_small_disk() {
        return;
    }
    let config = crate::support::small_segments(Config::new()).local_retention_bytes(16 << 10);
    let open = || options().tiered_storage("bucket").open("disk/store").unwrap();
    let store = open();
    let log = store.log_with("log", config).unwrap();
    for _ in 0..20 {
        log.append([Record::unkeyed(vec![1; 12_000])]).unwrap();
    }
    fill_disk(0);
    store.run_maintenance().unwrap();
    assert!(log.raw().segment_count() <= 3);

    fill_disk(0);
    drop(log);
    store.close().unwrap();
    fill_disk(0);
    let store = open();
    assert_eq!(store.log("log").unwrap().records(..).map(Result::unwrap).count(), 20);
    fill_disk(0);
    store.delete_log("log").unwrap();
    fill_disk(0);
    store.run_maintenance().unwrap();
    let topic = fs::read_dir("bucket").unwrap().next().unwrap().unwrap().path();
    assert_eq!(fs::read_dir(topic.join("0")).unwrap().count(), 0);
}

/// The disk can fill before the background flush has written the leader epoch checkpoint. A new
/// epoch on a full disk leaves the checkpoint in that state, whatever the timing.
#[cfg(feature = "tiered")]
#[test]
fn local_retention_frees_a_full_disk_whose_leader_epochs_are_unwritten() {
    if !is_on_small_disk() {
        return;
    }
    let config = crate::support::small_segments(Config::new()).local_retention_bytes(16 << 10);
    let store = options().tiered_storage("bucket").open("disk/store").unwrap();
    let log = store.log_with("log", config).unwrap();
    for _ in 0..20 {
        log.append([Record::unkeyed(vec![1; 12_000])]).unwrap();
    }
    settle(&log);
    let mut batch =
        alluvium_log_manager::BatchBuilder::new(alluvium_log_manager::BatchSettings::default());
    batch.append(&alluvium_log_manager::SimpleRecord::new().value(&vec![1; 100_000])).unwrap();
    fill_disk(0);
    // As in Kafka, an append starts its epoch even if the write fails.
    log.raw()
        .append_as_leader(
            batch.finish_mut().unwrap(),
            alluvium_log_manager::LeaderRequest::new(LeaderEpoch::new(1)),
        )
        .unwrap_err();
    assert_eq!(log.raw().latest_epoch(), Some(LeaderEpoch::new(1)));
    store.run_maintenance().unwrap();
    assert!(log.raw().segment_count() <= 3);
    assert_eq!(log.records(..).map(Result::unwrap).count(), 20);
}

#[cfg(feature = "tiered")]
#[test]
fn a_store_that_gets_its_bucket_on_a_full_disk_opens_and_tiers_later() {
    if !is_on_small_disk() {
        return;
    }
    options()
        .open("disk/store")
        .unwrap()
        .log("log")
        .unwrap()
        .append([Record::unkeyed("v")])
        .unwrap();
    fill_disk(0);
    let store = options().tiered_storage("bucket").open("disk/store").unwrap();
    let log = store.log("log").unwrap();
    assert_eq!(crate::support::values(&log), ["v"]);
    fs::remove_file("disk/filler").unwrap();
    store.run_maintenance().unwrap();
    assert!(log.raw().config().remote_storage());
}

#[test]
fn compacting_a_small_log_needs_little_memory() {
    if child_argument().is_none() {
        let dir = tempfile::tempdir().unwrap();
        run_child("tight_resources::compacting_a_small_log_needs_little_memory", dir.path(), "rss");
        return;
    }
    let peak_kib = || {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
    };
    let store = options().open("store").unwrap();
    let table = store.log_with("table", Config::compacted()).unwrap();
    for _ in 0..2 {
        table.append((0..10_000_u32).map(|key| Record::new(key.to_be_bytes(), "v"))).unwrap();
    }
    table.raw().roll().unwrap();
    let before = peak_kib();
    store.run_maintenance().unwrap();
    assert!(peak_kib() < before + (16 << 10), "{before} KiB before, {} after", peak_kib());
    assert_eq!(table.records(..).count(), 10_000);
}
