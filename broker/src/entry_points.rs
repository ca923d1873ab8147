//! Gives the same disks and configs to every entry point, and expects the same answer from each.

mod copies;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use alluvium_log_manager::hosting::{CheckpointKeeper, OffsetKeeper};
use alluvium_log_manager::node::{MetadataLog, Node, ServerProperties, StoredConfig};
use alluvium_log_manager::{Log, LogConfig, LogManager};
use alluvium_metadata::Message;
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp, Uuid};
use alluvium_recovery::{PartitionMetadata, TopicPartition};
use alluvium_segment::{Io, files};
use alluvium_store::Store;
use alluvium_tiered::{LocalCatalog, PartitionId};

use crate::cluster::Defaults;
use crate::store::{ConfigFile, DiskError, TopicConfigs, inspect};
use crate::{Args, Settings};

const ID: Uuid = Uuid::from_bytes([7; 16]);
const SEGMENT: &str = "00000000000000000000.log";
/// Makes the test run `alluvium retain` in its working directory. The CLI prints its answer, so it
/// needs a process of its own.
const RUN_CLI: &str = "ALLUVIUM_TEST_RUN_CLI";

/// What retention does with a segment from 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Deletes,
    Keeps,
    /// The log is tiered, and the segment is kept until it is uploaded.
    Tiered,
}

/// The files that a disk has besides the segments.
#[derive(Clone, Copy, Debug)]
enum Files {
    /// A stored config with this `retention.ms`.
    Stored(Option<u64>),
    /// A metadata log with the topic, and optionally one topic config or `log.*` broker config.
    Metadata(Option<(&'static str, &'static str)>),
    NoMetadataLog,
    /// Kafka's empty cleaner checkpoint, but no `meta.properties`.
    Unformatted,
    RemoteCatalog,
    /// The standalone broker's list of log directories, but not its topic configs.
    LostTopicConfigs,
    /// No metadata log, an emptied log start checkpoint, and a first segment above offset 0.
    LostLogStart,
}

const ROWS: [(&str, Files, Answer); 13] = [
    ("t", Files::Stored(Some(1)), Answer::Deletes),
    ("t", Files::Stored(None), Answer::Keeps),
    ("t", Files::Metadata(None), Answer::Deletes),
    ("t", Files::Metadata(Some(("retention.ms", "-1"))), Answer::Keeps),
    ("t", Files::Metadata(Some(("log.retention.ms", "-1"))), Answer::Keeps),
    // Kafka ignores this key as a dynamic config.
    ("t", Files::Metadata(Some(("log.retention.hours", "-1"))), Answer::Deletes),
    ("t", Files::Metadata(Some(("retention.ms", "long"))), Answer::Keeps),
    ("t", Files::NoMetadataLog, Answer::Keeps),
    ("t", Files::Unformatted, Answer::Keeps),
    ("t", Files::RemoteCatalog, Answer::Tiered),
    ("t", Files::LostTopicConfigs, Answer::Keeps),
    ("t", Files::LostLogStart, Answer::Tiered),
    ("__consumer_offsets", Files::Metadata(None), Answer::Keeps),
];

/// Returns `None` for a kind of disk that the entry point does not serve.
type EntryPoint = fn(&Disk) -> Option<Answer>;

const ENTRY_POINTS: [(&str, EntryPoint); 7] = [
    ("Node", |disk| Some(node(disk))),
    ("Log", |disk| Some(log(disk))),
    ("LogManager", |disk| Some(manager(disk))),
    ("store", store),
    ("CLI", |disk| Some(cli(disk))),
    ("standalone broker", |disk| Some(standalone(disk))),
    ("cluster mode", cluster),
];

#[test]
fn every_entry_point_agrees_on_retention_and_tiering() {
    if env::var_os(RUN_CLI).is_some() {
        let args = ["alluvium", "retain", "--dry-run", "--config", "server.properties", "data"];
        alluvium::run(args.map(Into::into));
        return;
    }
    let mut wrong = Vec::new();
    for (topic, files, expected) in ROWS {
        for (name, ask) in ENTRY_POINTS {
            // `Log` is never told the broker's default retention, which Kafka's disks lack.
            let is_guess = name == "Log" && matches!(files, Files::Metadata(_));
            let expected = if is_guess { Answer::Keeps } else { expected };
            if let Some(answer) = ask(&Disk::new(topic, files)).filter(|it| *it != expected) {
                wrong.push(format!("{topic}, {files:?}: {name} {answer:?}, not {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn node(disk: &Disk) -> Answer {
    let server = ServerProperties::read(&disk.server).unwrap();
    let node = Node::options().server_properties(server).open(&disk.data).unwrap();
    answer(&node.config(&node.partition(&disk.partition).unwrap()).deletion_config())
}

fn log(disk: &Disk) -> Answer {
    retain(&Log::options().open(&disk.partition).unwrap())
}

#[test]
fn no_entry_point_guesses_the_default_retention_of_a_kafka_disk() {
    let disk = Disk::new("t", Files::Metadata(None));
    let node = Node::options().open(&disk.data).unwrap();
    assert_eq!(answer(&node.topic_config("t").deletion_config()), Answer::Keeps);
    let with_defaults = Log::open(&disk.partition, LogConfig::default()).unwrap();
    assert_eq!(retain(&with_defaults), Answer::Keeps);
    drop(with_defaults);
    fs::write(&disk.server, format!("log.dirs={}\n", disk.data.display())).unwrap();
    assert_eq!(manager(&disk), Answer::Keeps);
}

#[test]
fn rewriting_a_lost_log_start_checkpoint_keeps_the_other_partitions_tiered() {
    for lost in ["", "0\n"] {
        let disk = Disk::new("t", Files::LostLogStart);
        fs::write(disk.data.join(files::LOG_STARTS), lost).unwrap();
        let other = CheckpointKeeper::new(&disk.data, TopicPartition::new("other", 0));
        assert!(other.keep_log_start(Offset::new(5)).unwrap());
        assert_eq!(node(&disk), Answer::Tiered);
    }
}

fn manager(disk: &Disk) -> Answer {
    let (manager, _) = LogManager::options(disk.settings().logs).start().unwrap();
    retain(&manager.log(&TopicPartition::new(disk.topic, 0)).unwrap())
}

fn store(disk: &Disk) -> Option<Answer> {
    let store = match Store::open(&disk.data) {
        Err(error) if error.to_string().contains("belongs to a Kafka broker") => return None,
        Err(error) if error.to_string().contains("uses tiered") => return Some(Answer::Tiered),
        store => store.unwrap(),
    };
    store.run_maintenance().unwrap();
    Some(if disk.partition.join(SEGMENT).exists() { Answer::Keeps } else { Answer::Deletes })
}

fn cli(disk: &Disk) -> Answer {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["every_entry_point_agrees", "--nocapture"]).env(RUN_CLI, "1");
    let output = command.current_dir(disk.root.path()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let has = |part| text.contains(part);
    if has("tiered: retention is left") {
        Answer::Tiered
    } else if has("nothing to delete") || has("a real run would stop") || has("`retention.ms` is") {
        Answer::Keeps
    } else {
        assert!(has("would delete"), "{text}");
        Answer::Deletes
    }
}

fn standalone(disk: &Disk) -> Answer {
    let mut settings = disk.settings();
    let file = ConfigFile::read(&settings.logs.log_dirs()).unwrap();
    let counts = crate::store::PartitionCounts::read(&[]).unwrap();
    match TopicConfigs::resolve(inspect(&mut settings).unwrap(), file, &counts, &settings) {
        Err(DiskError::Tiered(_) | DiskError::TieringDisabled(_)) => Answer::Tiered,
        configs => answer(&configs.unwrap().all().unwrap()[0].1),
    }
}

fn cluster(disk: &Disk) -> Option<Answer> {
    let node = Node::options().open(&disk.data).unwrap();
    let image = node.metadata_log()?.image();
    Some(answer(&Defaults::new(&disk.settings(), image, 1).topic(image, disk.topic).log))
}

fn retain(log: &Log) -> Answer {
    log.advance_high_watermark().unwrap();
    match log.delete_old_segments().unwrap() {
        0 if log.config().remote_storage() => Answer::Tiered,
        0 => Answer::Keeps,
        _ => Answer::Deletes,
    }
}

fn answer(config: &LogConfig) -> Answer {
    match config.retention_ms() {
        _ if config.remote_storage() => Answer::Tiered,
        Some(_) if config.cleanup_policy().deletes() => Answer::Deletes,
        _ => Answer::Keeps,
    }
}

/// A log directory with one partition, and a `server.properties` with Kafka's default retention.
struct Disk {
    root: tempfile::TempDir,
    topic: &'static str,
    server: PathBuf,
    data: PathBuf,
    partition: PathBuf,
}

impl Disk {
    fn new(topic: &'static str, files: Files) -> Self {
        let (root, io) = (tempfile::tempdir().unwrap(), Io::new());
        let (server, data) = (root.path().join("server.properties"), root.path().join("data"));
        let partition = data.join(format!("{topic}-0"));
        write_segment(&partition, [b"old".to_vec()]);
        fs::write(partition.join("00000000000000000001.log"), "").unwrap();
        fs::write(&server, format!("log.dirs={}\nlog.retention.hours=168\n", data.display()))
            .unwrap();
        if let Files::Metadata(_) | Files::NoMetadataLog | Files::LostLogStart = files {
            fs::write(data.join("meta.properties"), "version=1\nnode.id=1\ncluster.id=c").unwrap();
            PartitionMetadata::new(ID).write(&io, &partition).unwrap();
        }
        match files {
            Files::Stored(ms) => {
                let config = LogConfig::builder().retention_ms(ms).build().unwrap();
                StoredConfig::write(&io, &partition, &config).unwrap();
            }
            Files::Metadata(config) => {
                let config = config.map(|(key, value)| match key.strip_prefix("log.") {
                    Some(_) => Message::broker_config(None, key, Some(value)),
                    None => Message::topic_config(topic, key, Some(value)),
                });
                let records = [Message::topic(topic, ID)].into_iter().chain(config);
                let dir = data.join(MetadataLog::DIR_NAME);
                write_segment(&dir, records.map(|it| it.encode().unwrap()));
            }
            Files::NoMetadataLog => {}
            Files::LostTopicConfigs => fs::write(data.join(files::BROKER_LOG_DIRS), "").unwrap(),
            Files::LostLogStart => {
                fs::write(data.join(files::LOG_STARTS), "").unwrap();
                fs::remove_file(partition.join(SEGMENT)).unwrap();
            }
            Files::Unformatted => fs::write(data.join("cleaner-offset-checkpoint"), "").unwrap(),
            Files::RemoteCatalog => {
                let id = PartitionId::new(topic, ID, 0);
                LocalCatalog::create(partition.join(LocalCatalog::FILE_NAME), id).unwrap();
            }
        }
        Self { root, topic, server, data, partition }
    }

    fn settings(&self) -> Settings {
        let config = Some(self.server.clone());
        Settings::read(&Args { config, allow_unsupported_metadata: true, ..Args::default() })
            .unwrap()
    }
}

fn write_segment(dir: &Path, values: impl IntoIterator<Item = Vec<u8>>) {
    let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
    for value in values {
        batch.append(&SimpleRecord::new().value(&value).timestamp(Timestamp::new(1))).unwrap();
    }
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join(SEGMENT), batch.finish().unwrap()).unwrap();
}
