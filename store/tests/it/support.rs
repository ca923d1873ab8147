//! Shared fixtures.

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Result, Store, StoredRecord};
use tempfile::TempDir;

const CHILD: &str = "ALLUVIUM_TEST_CHILD";

pub(crate) fn open() -> (TempDir, Store, Log) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log("log").unwrap();
    (dir, store, log)
}

/// Opens a buffered store with frequent maintenance.
pub(crate) fn open_busy(dir: impl AsRef<Path>) -> Store {
    let options = Store::options().maintenance_interval(Duration::from_millis(5));
    options.durability(Durability::Buffered).open(dir).unwrap()
}

pub(crate) fn small_segments(config: Config) -> Config {
    config.set("internal.segment.bytes", 16 << 10).set("file.delete.delay.ms", 0)
}

pub(crate) fn values(log: &Log) -> Vec<String> {
    log.records(..).map(|record| record.unwrap().value_str().unwrap_or("-").to_owned()).collect()
}

/// Returns a command that reruns `test` alone in `dir`, where [`child_argument`] returns
/// `argument`. It is also the first command-line argument, a filter that matches no test.
pub(crate) fn child(test: &str, dir: &Path, argument: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([argument, test, "--exact", "--nocapture", "--quiet"]);
    command.env(CHILD, argument).current_dir(dir);
    command
}

pub(crate) fn child_argument() -> Option<String> {
    env::var(CHILD).ok()
}

pub(crate) fn run_child(test: &str, dir: &Path, argument: &str) -> String {
    let output = child(test, dir, argument).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("1 passed"), "{stdout}");
    stdout
}

#[track_caller]
pub(crate) fn eventually(condition: impl FnMut() -> bool) {
    testkit::within::<120>(condition);
}

/// Returns one record per number, with that number as its value.
pub(crate) fn numbered(numbers: Range<u64>) -> impl Iterator<Item = Record<'static>> {
    numbers.map(|number| Record::unkeyed(number.to_string()))
}

pub(crate) fn offsets(records: impl Iterator<Item = Result<StoredRecord>>) -> Vec<u64> {
    records.map(|record| record.unwrap().offset).collect()
}

#[track_caller]
pub(crate) fn kind<T: std::fmt::Debug>(result: Result<T>) -> ErrorKind {
    result.unwrap_err().kind()
}

/// Returns the space that the files of the log `name` occupy.
pub(crate) fn disk_bytes(store: &Store, name: &str) -> u64 {
    let files = fs::read_dir(store.path().join(format!("{name}-0"))).unwrap();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks() * 512)).sum()
}

pub(crate) fn first_segment(store: &Path, name: &str) -> PathBuf {
    store.join(format!("{name}-0/{:020}.log", 0))
}

pub(crate) fn edit(path: impl AsRef<Path>, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Copies an idle store's files, which is what a kill leaves.
pub(crate) fn killed(store: &Store) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    testkit::copy_dir(store.path(), copy.path(), |name| name != ".lock");
    copy
}

/// Returns the bytes that `work` reads (`rchar`) or writes (`wchar`) on this thread.
pub(crate) fn io_bytes(counter: &str, work: impl FnOnce()) -> u64 {
    let count = || -> u64 {
        let text = fs::read_to_string("/proc/thread-self/io").unwrap();
        text.lines().find_map(|it| it.strip_prefix(counter)).unwrap()[2..].parse().unwrap()
    };
    let before = count();
    work();
    count() - before
}

pub(crate) fn key_indexes(store: &Path) -> Vec<PathBuf> {
    let prefix = format!("{}-", alluvium_segment::files::KEY_INDEX);
    let names = testkit::names(store.join("log-0")).into_iter();
    names.filter(|it| it.starts_with(&prefix)).map(|it| store.join("log-0").join(it)).collect()
}
