//! Idle logs with remote segments, which tiering visits only when they have work.

use std::fs;
use std::time::Duration;

use alluvium_segment::files;
use alluvium_store::{Config, Log, Store, TaskKind};
use tempfile::TempDir;

use crate::idle::is_idle;
use crate::support::{eventually, first_segment, numbered, offsets};

/// Long enough for a log to become idle first.
const AGE: Duration = Duration::from_secs(5);

fn open(dir: &TempDir) -> Store {
    (Store::options().maintenance_interval(Duration::from_millis(50)))
        .tiered_storage(dir.path().join("bucket").to_str().unwrap())
        .open(dir.path().join("store"))
        .unwrap()
}

/// Creates a log with one sealed segment and an empty active one.
fn sealed(store: &Store, config: Config) -> Log {
    let log = store.log_with("log", config).unwrap();
    log.append(numbered(0..4)).unwrap();
    log.raw().roll().unwrap();
    log
}

fn remote_segments(dir: &TempDir) -> usize {
    let objects = testkit::files_below(&dir.path().join("bucket"));
    objects.iter().filter(|it| it.extension().is_some_and(|it| it == "log")).count()
}

/// Waits until tiering has left every log alone for 20 maintenance intervals.
fn wait_until_unvisited(store: &Store) {
    let visits = || store.health().task(TaskKind::Tiering).map(|it| it.successes + it.failures);
    eventually(|| {
        let before = visits();
        std::thread::sleep(Duration::from_secs(1));
        before.is_some() && visits() == before
    });
}

#[test]
fn an_idle_log_has_no_descriptor_and_is_not_visited_until_it_changes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let log = store.log_with("log", Config::new().local_retention_bytes(0)).unwrap();
    for round in 1..=2 {
        log.append(numbered(0..4)).unwrap();
        log.raw().roll().unwrap();
        eventually(|| log.raw().segment_count() == 1 && is_idle(&log));
        wait_until_unvisited(&store);
        assert_eq!(remote_segments(&dir), round);
    }
    assert_eq!(offsets(log.records(..)).len(), 8);
    eventually(|| is_idle(&log));
    wait_until_unvisited(&store);
    log.trim(4).unwrap();
    eventually(|| remote_segments(&dir) == 1);
    eventually(|| is_idle(&log));
    store.delete_log("log").unwrap();
    eventually(|| remote_segments(&dir) == 0);
}

#[test]
fn remote_retention_expires_each_segment_of_an_idle_log_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let log = sealed(&store, Config::new().local_retention_bytes(0).retention(2 * AGE));
    eventually(|| log.raw().segment_count() == 1 && is_idle(&log));
    log.append(numbered(4..8)).unwrap();
    log.raw().roll().unwrap();
    eventually(|| log.raw().segment_count() == 1);
    drop(log);
    store.close().unwrap();
    let store = open(&dir);
    eventually(|| remote_segments(&dir) == 0);
    assert_eq!(store.existing_log("log").unwrap().unwrap().start_offset(), 8);
}

#[test]
fn local_retention_rolls_uploads_and_frees_an_idle_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let log = store.log_with("log", Config::new().local_retention(AGE)).unwrap();
    log.append(numbered(0..4)).unwrap();
    eventually(|| log.raw().size_bytes() == 0);
    assert_eq!((remote_segments(&dir), offsets(log.records(..)).len()), (1, 4));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "simulates unmounting")]
fn health_reports_an_unmounted_bucket_while_all_logs_are_idle() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let log = sealed(&store, Config::new().local_retention_bytes(0));
    eventually(|| log.raw().segment_count() == 1 && is_idle(&log));
    wait_until_unvisited(&store);
    let [bucket, away] = ["bucket", "away"].map(|it| dir.path().join(it));
    fs::rename(&bucket, &away).unwrap();
    eventually(|| store.health().to_string().contains("is unavailable"));
    fs::rename(&away, &bucket).unwrap();
    eventually(|| store.health().is_healthy());
    wait_until_unvisited(&store);
}

#[test]
fn a_deleted_catalog_is_written_again_by_the_next_pass_or_the_close() {
    let dir = tempfile::tempdir().unwrap();
    let (store, catalog) = (open(&dir), dir.path().join("store/log-0").join(files::REMOTE_CATALOG));
    let log = sealed(&store, Config::new().local_retention_bytes(0));
    let delete_while_idle = || {
        eventually(|| log.raw().segment_count() == 1 && is_idle(&log));
        wait_until_unvisited(&store);
        fs::remove_file(&catalog).unwrap();
    };
    delete_while_idle();
    log.append(numbered(4..8)).unwrap();
    log.raw().roll().unwrap();
    delete_while_idle();
    drop(log);
    store.close().unwrap();
    assert_eq!(offsets(open(&dir).log("log").unwrap().records(..)).len(), 8);
}

#[test]
fn uploads_stop_at_a_shortened_segment_until_the_advised_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let log = store.log("log").unwrap();
    log.append(numbered(0..4)).unwrap();
    log.append(numbered(4..8)).unwrap();
    eventually(|| is_idle(&log));
    let path = first_segment(&dir.path().join("store"), "log");
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_len(log.size_bytes() - 10).unwrap();
    log.raw().roll().unwrap();
    log.append(numbered(8..12)).unwrap();
    log.raw().roll().unwrap();
    eventually(|| store.health().to_string().contains("reopen the log to resume uploads"));
    log.accept_missing(4..8).unwrap();
    drop(log);
    store.close().unwrap();
    let store = open(&dir);
    eventually(|| remote_segments(&dir) == 2);
    assert_eq!(offsets(store.log("log").unwrap().records(..)), [0, 1, 2, 3, 8, 9, 10, 11]);
}
