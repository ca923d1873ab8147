//! Gives a store with one corrupt batch to every entry point, and expects each to keep the rest.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use alluvium_log_manager::node::PartitionPath;
use alluvium_log_manager::{Copies, Log, LogManager};
use alluvium_recovery::TopicPartition;
use alluvium_segment::files;
use alluvium_store::{Config, Record, Store};

use super::SEGMENT;
use crate::{Args, Settings};

const RECORDS: u8 = 30;

#[derive(Clone, Copy, Debug)]
enum Origin {
    New,
    /// Release 3, which wrote no marker.
    Format3,
    /// Release 2, which wrote only stored configs.
    Format2,
    Backup,
    /// `alluvium backup`, then `alluvium restore`.
    Restored,
}

type EntryPoint = fn(&Path);

const ENTRY_POINTS: [(&str, EntryPoint); 4] = [
    ("Log", |dir| check(&Log::options().open(dir.join("t-0")).unwrap())),
    ("LogManager, as the standalone broker starts it", |dir| check(&managed(dir).1)),
    ("store", |dir| check(Store::open(dir).unwrap().log("t").unwrap().raw())),
    ("CLI", |dir| assert_eq!(cli("recover", &[dir]), ExitCode::from(1))),
];

#[test]
fn every_entry_point_keeps_the_records_after_corruption_in_a_store() {
    use Origin::{Backup, Format3, New, Restored};
    for origin in [New, Format3, Backup, Restored] {
        for (name, open) in ENTRY_POINTS {
            let root = corrupt_store(origin, Config::new());
            let dir = root.path().join("data");
            assert_eq!(copies(&dir), Some(Copies::Sole), "{origin:?}");
            open(&dir);
            assert_eq!(readable(&dir), usize::from(RECORDS - 1), "{origin:?}, {name}");
        }
    }
}

#[test]
fn a_store_without_a_marker_keeps_its_records_while_it_is_undeclared() {
    let alone: fn(&Path) -> Log = |dir| Log::options().open(dir.join("t-0")).unwrap();
    for open in [alone, |dir| managed(dir).1] {
        let root = corrupt_store(Origin::Format2, Config::new());
        let dir = root.path().join("data");
        assert_eq!((copies(&dir), open(&dir).copies()), (None, Copies::Undeclared));
        check(Store::open(&dir).unwrap().log("t").unwrap().raw());
        assert_eq!(readable(&dir), usize::from(RECORDS - 1));
    }
}

#[test]
fn recovery_asks_before_it_truncates_a_log_whose_owner_is_unclear() {
    for (kind, expected) in [("sole", RECORDS - 1), ("replicated", 0)] {
        let config = Config::new().set("flush.ms", 5).set("max.message.bytes", 1 << 20);
        let root = corrupt_store(Origin::Format2, config.set("segment.bytes", 1 << 20));
        let dir = root.path().join("data");
        let content = || fs::read(dir.join("t-0").join(SEGMENT)).unwrap();
        let before = content();
        assert_eq!((copies(&dir), cli("recover", &[&dir])), (None, ExitCode::from(2)));
        assert_eq!(content(), before);
        assert_eq!(cli(&format!("recover --copies {kind}"), &[&dir]), ExitCode::from(1));
        assert_eq!(readable(&dir), usize::from(expected));
    }
}

#[test]
fn a_store_that_has_joined_a_cluster_is_replicated() {
    let root = corrupt_store(Origin::New, Config::new());
    let dir = root.path().join("data");
    fs::write(dir.join(files::META_PROPERTIES), "version=1\nnode.id=1\ncluster.id=c").unwrap();
    // A `LogManager` with an identity has this file too.
    assert_eq!(copies(&dir), Some(Copies::Sole));
    fs::create_dir(dir.join(files::METADATA_LOG)).unwrap();
    assert_eq!(copies(&dir), Some(Copies::Replicated));
}

fn managed(dir: &Path) -> (LogManager, Log) {
    let server = dir.with_file_name("server.properties");
    fs::write(&server, format!("log.dirs={}", dir.display())).unwrap();
    let settings = Settings::read(&Args { config: Some(server), ..Args::default() }).unwrap();
    let (manager, _) = LogManager::options(settings.logs).store_configs(false).start().unwrap();
    let log = manager.log(&TopicPartition::new("t", 0)).unwrap();
    (manager, log)
}

fn check(log: &Log) {
    assert_eq!((log.copies(), log.high_watermark().get()), (Copies::Sole, RECORDS.into()));
}

fn copies(dir: &Path) -> Option<Copies> {
    PartitionPath::resolve(&dir.join("t-0")).unwrap().copies().unwrap()
}

fn readable(dir: &Path) -> usize {
    Store::open(dir).unwrap().log("t").unwrap().records(..).skip_corrupt().flatten().count()
}

fn cli(words: &str, paths: &[&Path]) -> ExitCode {
    let words = ["alluvium"].into_iter().chain(words.split(' ')).map(Into::into);
    alluvium::run(words.chain(paths.iter().map(Into::into)))
}

/// Creates the store `data`, with a corrupt first batch and no clean-shutdown marker.
fn corrupt_store(origin: Origin, config: Config) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let [source, bucket, dir] = ["source", "bucket", "data"].map(|name| root.path().join(name));
    let store = Store::open(&source).unwrap();
    let log = store.log_with("t", config).unwrap();
    for number in 1..=RECORDS {
        log.append([Record::unkeyed(vec![number; 100])]).unwrap();
    }
    drop((log, store));
    match origin {
        Origin::New => testkit::copy_dir(&source, &dir, |name| name != files::RESERVE),
        Origin::Format3 => testkit::copy_dir(&source, &dir, |name| name != files::ONLY_COPY),
        Origin::Format2 => testkit::copy_dir(&source, &dir, |name| {
            name == files::STORED_CONFIG || !name.contains("alluvium")
        }),
        Origin::Backup => Store::open(&source).unwrap().backup(&dir).unwrap(),
        Origin::Restored => {
            fs::create_dir(&bucket).unwrap();
            assert_eq!(cli("backup", &[&source, &bucket]), ExitCode::SUCCESS);
            assert_eq!(cli("restore", &[&bucket, &dir]), ExitCode::SUCCESS);
        }
    }
    drop(fs::remove_file(dir.join(files::CLEAN_SHUTDOWN)));
    testkit::flip(&dir.join("t-0").join(SEGMENT), 100, 0x40);
    root
}
