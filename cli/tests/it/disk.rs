//! Golden disks and writable copies of them.

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord};
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::Io;
use tempfile::TempDir;

/// The disk that Kafka closed cleanly.
pub(crate) fn clean() -> PathBuf {
    golden("disk/clean")
}

/// A folder of the golden files.
pub(crate) fn golden(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/4.4.0").join(folder)
}

/// The files of a directory and its directories, sorted, as paths below it.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    testkit::files_below(dir).iter().map(|path| path.strip_prefix(dir).unwrap().into()).collect()
}

/// Names and bytes of all files of a directory and its directories.
pub(crate) fn state(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    files(dir).into_iter().map(|file| (file.clone(), fs::read(dir.join(file)).unwrap())).collect()
}

/// Like [`state`], without the lock file, which a refused command may create.
pub(crate) fn state_but_lock(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut state = state(dir);
    state.retain(|(name, _)| name.as_os_str() != ".lock");
    state
}

/// Writes `files` into a new directory, with the directories that their names call for.
pub(crate) fn scratch(files: &[(&str, &[u8])]) -> TempDir {
    with_files(testkit::memory_dir(), files)
}

/// Like [`scratch`], on a disk, for the tests of the page cache and of holes.
pub(crate) fn scratch_on_disk(files: &[(&str, &[u8])]) -> TempDir {
    with_files(tempfile::tempdir().unwrap(), files)
}

fn with_files(dir: TempDir, files: &[(&str, &[u8])]) -> TempDir {
    for (name, bytes) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    dir
}

/// Returns a writable copy of a golden folder.
pub(crate) fn copy(folder: &str) -> TempDir {
    let (from, dir) = (golden(folder), testkit::memory_dir());
    for file in files(&from) {
        let path = dir.path().join(&file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, fs::read(from.join(file)).unwrap()).unwrap();
    }
    dir
}

/// Writes `log` as the only segment of a new metadata log in a log directory.
pub(crate) fn write_metadata(dir: &Path, log: &[u8]) {
    let to = dir.join("__cluster_metadata-0");
    fs::create_dir(&to).unwrap();
    fs::write(to.join("00000000000000000000.log"), log).unwrap();
}

/// A metadata log with a topic of each name, and settings.
pub(crate) fn metadata(topics: &[&str], settings: &[(&str, &str, &str)]) -> Vec<u8> {
    let settings = settings.iter().map(|(topic, key, value)| (TOPIC, *topic, *key, *value));
    metadata_of(topics, &settings.collect::<Vec<_>>())
}

/// Config resource types in the metadata log.
pub(crate) const TOPIC: u8 = 2;
pub(crate) const BROKER: u8 = 4;

/// A metadata log with a topic of each name, and settings of topics and brokers.
pub(crate) fn metadata_of(topics: &[&str], settings: &[(u8, &str, &str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len() + 1).unwrap()], text.as_bytes()].concat();
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for (id, topic) in (1..).zip(topics) {
        let golden = PartitionMetadata::read(&Io::new(), &clean().join(format!("{topic}-0")));
        let id = golden.unwrap().map_or([id; 16], |file| file.topic_id.into_bytes());
        let record = [&[1, 2, 0][..], &text(topic), &id, &[0]].concat();
        builder.append(&SimpleRecord::new().value(&record)).unwrap();
    }
    for (kind, name, key, value) in settings {
        let record = [&[1, 4, 0, *kind][..], &text(name), &text(key), &text(value), &[0]].concat();
        builder.append(&SimpleRecord::new().value(&record)).unwrap();
    }
    builder.finish().unwrap().to_vec()
}
