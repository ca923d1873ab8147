//! Fixture log directories, and helpers that start the broker from command-line arguments.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::str::FromStr;

use alluvium_broker::{Args, Settings};
use alluvium_metadata::Message;
use alluvium_record_format::{BatchSettings, Offset, Uuid};
use clap::Parser;

use crate::client::{Client, TIME, TestBroker, encode_batch, record};

/// Records in each fixture partition, all older than the default retention time.
const RECORDS: i64 = 3;

/// A temporary directory that holds log directories.
pub(crate) struct Disk(tempfile::TempDir);

impl Disk {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    /// Writes `meta.properties`. Kafka starts the file with a comment, and Alluvium does not.
    pub(crate) fn format(&self, dir: &str, header: &str) {
        let ids = format!("cluster.id={}\nnode.id=1\ndirectory.id={}\n", id("cluster"), id(dir));
        self.write(&format!("{dir}/meta.properties"), format!("{header}version=1\n{ids}"));
    }

    /// Writes partition 0 of a topic, with one record per segment and distinct keys.
    pub(crate) fn partition(&self, dir: &str, topic: &str) {
        for offset in 0..RECORDS {
            let batch = batch(offset, &[offset.to_string().into_bytes()]);
            self.write(&format!("{dir}/{topic}-0/{offset:020}.log"), batch);
        }
        let metadata = format!("version: 0\ntopic_id: {}", id(topic));
        self.write(&format!("{dir}/{topic}-0/partition.metadata"), metadata);
    }

    pub(crate) fn metadata_log(&self, dir: &str, records: &[Message]) {
        let values: Vec<_> = records.iter().map(|record| record.encode().unwrap()).collect();
        self.write(&format!("{dir}/__cluster_metadata-0/{:020}.log", 0), batch(0, &values));
    }

    /// Returns every path under `name`, with the contents of the files.
    pub(crate) fn snapshot(&self, name: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        fn walk(dir: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) {
            for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    walk(&path, found);
                    found.insert(path, Vec::new());
                } else {
                    found.insert(path.clone(), fs::read(path).unwrap());
                }
            }
        }
        let mut found = BTreeMap::new();
        walk(&self.0.path().join(name), &mut found);
        found
    }

    /// Builds a command line. Each of `extra` is a flag, or else a `--set` value.
    fn args(&self, dirs: &str, extra: &[&str]) -> Vec<String> {
        let dirs: Vec<_> = dirs.split(',').map(|dir| self.path(dir)).collect();
        let dirs = format!("log.dirs={}", dirs.join(","));
        let fast = ["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=1"];
        let all = [&["--listen=127.0.0.1:0", &dirs], &fast[..], extra].concat();
        let flag = |it: &str| if it.starts_with("--") { it.into() } else { format!("--set={it}") };
        all.into_iter().map(flag).collect()
    }

    pub(crate) fn settings(&self, dirs: &str, extra: &[&str]) -> Settings {
        let args = ["broker".to_owned()].into_iter().chain(self.args(dirs, extra));
        Settings::read(&Args::parse_from(args)).unwrap()
    }

    pub(crate) fn start(&self, dirs: &str, extra: &[&str]) -> TestBroker {
        TestBroker::with_settings(self.settings(dirs, extra))
    }

    /// Asserts that the binary exits with an error containing `expected` and changes no file.
    pub(crate) fn assert_refused(&self, dirs: &str, extra: &[&str], expected: &str) -> String {
        let before = self.snapshot("");
        let mut child = Command::new(env!("CARGO_BIN_EXE_alluvium-broker"))
            .args(self.args(dirs, extra))
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = String::new();
        for line in stderr_lines(&mut child) {
            output += &line;
            if output.contains("listening=") {
                child.kill().unwrap();
            }
        }
        assert_eq!(child.wait().unwrap().code(), Some(1), "{extra:?}: {output}");
        assert!(output.contains(expected), "{extra:?}: expected {expected} in {output}");
        assert!(self.snapshot("") == before, "{extra:?} changed the disk");
        output
    }
}

/// Returns the lines that a child process writes to its piped standard error.
pub(crate) fn stderr_lines(child: &mut Child) -> impl Iterator<Item = String> + use<> {
    BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap)
}

/// A child process that is killed on drop.
pub(crate) struct Killed(pub(crate) Child);

impl Drop for Killed {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Reads the log up to the next line with `field`, and returns the field's value.
pub(crate) fn logged<T: FromStr>(log: &mut impl Iterator<Item = String>, field: &str) -> T {
    let value = log.find_map(|line| line.split_once(field)?.1.split(' ').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("the broker never logged `{field}`"))
}

/// Derives a stable ID from a name.
pub(crate) fn id(name: &str) -> Uuid {
    Uuid::from_bytes(*format!("{name:16}").as_bytes().first_chunk().unwrap())
}

fn batch(offset: i64, values: &[Vec<u8>]) -> Vec<u8> {
    let records = values.iter().map(|value| record(value, TIME).key(value));
    encode_batch(BatchSettings::new(Offset::new(offset)), records)
}

/// Waits until retention has emptied `topic` twice, so that a full pass over all logs is complete.
pub(crate) fn await_retention(client: &mut Client, topic: &str) {
    for _ in 0..2 {
        let end = client.append(topic, &["expired"]) + 1;
        testkit::eventually(|| client.fetch(topic, end).log_start_offset >= end);
    }
}

/// Asserts that each topic serves all of its fixture records.
pub(crate) fn assert_intact(client: &mut Client, topics: &[&str]) {
    for topic in topics {
        for offset in 0..RECORDS {
            let read = client.fetch(topic, offset);
            assert_eq!((read.error_code, read.high_watermark), (0, RECORDS), "{topic}");
            assert!(read.records.unwrap().starts_with(&offset.to_be_bytes()), "{topic} {offset}");
        }
    }
}
