//! Builds Kafka nodes in a temporary directory and runs command lines on them.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use alluvium_record_format::{
    BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp, crc32c,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::disk::{metadata, state};
use crate::process::{Run, run};

pub(crate) const KRAFT: &str = "version=1\nnode.id=1\ncluster.id=test\n";
pub(crate) const MARKER: &str = "d/.kafka_cleanshutdown";
pub(crate) const STARTS: &str = "d/log-start-offset-checkpoint";
pub(crate) const POINTS: &str = "d/recovery-point-offset-checkpoint";
pub(crate) const EPOCHS: &str = "d/t-0/leader-epoch-checkpoint";

/// One command line per command that modifies `d/t-0` in place.
pub(crate) const REPAIRS: [&str; 5] = [
    "recover --all d/t-0",
    "reindex --set index.interval.bytes=1 d/t-0",
    "compact --set cleanup.policy=compact d/t-0",
    "truncate d/t-0 --to 4",
    "retain --set cleanup.policy=delete --set retention.bytes=1 d/t-0",
];

/// Returns the path of a segment file of `d/t-0`.
pub(crate) fn file(base: i64, extension: &str) -> String {
    format!("d/t-0/{base:020}.{extension}")
}

/// Returns a batch with one record from 1970. All such batches have the same key and size.
pub(crate) fn batch(offset: i64) -> Vec<u8> {
    batch_of(offset, b"key", b"value")
}

pub(crate) fn batch_of(offset: i64, key: &[u8], value: &[u8]) -> Vec<u8> {
    let settings = BatchSettings::new(Offset::new(offset)).leader_epoch(LeaderEpoch::new(1));
    let mut builder = BatchBuilder::new(settings);
    let record = SimpleRecord::new().timestamp(Timestamp::new(1000 + offset));
    builder.append(&record.key(key).value(value)).unwrap();
    builder.finish().unwrap().to_vec()
}

/// Overwrites bytes of a batch and updates its checksum.
pub(crate) fn patched(mut batch: Vec<u8>, at: usize, bytes: &[u8]) -> Vec<u8> {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Returns a transactional batch of producer 77.
pub(crate) fn transactional(offset: i64) -> Vec<u8> {
    patched(of_producer(batch(offset), 0x10), 53, &[0; 4])
}

/// Returns a commit marker of producer 77.
pub(crate) fn commit(offset: i64) -> Vec<u8> {
    of_producer(batch_of(offset, &[0, 0, 0, 1], &[0; 6]), 0x30)
}

/// Returns an abort marker of producer 77.
pub(crate) fn abort(offset: i64) -> Vec<u8> {
    of_producer(batch_of(offset, &[0; 4], &[0; 6]), 0x30)
}

fn of_producer(batch: Vec<u8>, attributes: u8) -> Vec<u8> {
    patched(patched(batch, 22, &[attributes]), 43, &[0, 0, 0, 0, 0, 0, 0, 77, 0, 0])
}

/// Returns `is_available`, and says so past the harness's output capture if it is false.
pub(crate) fn requires(what: &str, is_available: bool) -> bool {
    if !is_available {
        let thread = std::thread::current();
        writeln!(std::io::stderr().lock(), "SKIPPED {}: needs {what}", thread.name().unwrap())
            .unwrap();
    }
    is_available
}

/// A directory that holds the log directory `d` of a cleanly stopped KRaft node.
pub(crate) struct Host(pub(crate) TempDir);

impl Host {
    /// Creates `d/t-0` with offsets 0 to 8 in segments 0, 3 and 6, and no metadata log.
    pub(crate) fn new() -> Self {
        Self::create_in(testkit::memory_dir())
    }

    /// Like [`Host::new`], on a disk, for the tests of the page cache and of syncs.
    pub(crate) fn on_disk() -> Self {
        Self::create_in(tempfile::tempdir().unwrap())
    }

    fn create_in(dir: TempDir) -> Self {
        let host = Self(dir);
        host.write("d/meta.properties", KRAFT);
        host.partition("d/t-0");
        host.write("d/replication-offset-checkpoint", "0\n1\nt 0 9\n");
        host.write(MARKER, r#"{"version":0,"brokerEpoch":3}"#);
        host
    }

    /// Creates a partition with indexes, producer snapshots and leader epochs.
    pub(crate) fn partition(&self, dir: &str) {
        for base in [0, 3, 6] {
            let log: Vec<_> = (base..base + 3).flat_map(batch).collect();
            self.write(&format!("{dir}/{base:020}.log"), log);
        }
        self.exits(0, &format!("recover --all {dir}"));
    }

    /// Writes a metadata log into `dir` in which topic `t` has these configs.
    pub(crate) fn metadata(&self, dir: &str, configs: &[(&str, &str)]) {
        let configs: Vec<_> = configs.iter().map(|(key, value)| ("t", *key, *value)).collect();
        self.write(&format!("{dir}/meta.properties"), KRAFT);
        let log = format!("{dir}/__cluster_metadata-0/00000000000000000000.log");
        self.write(&log, metadata(&["t"], &configs));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn edit(&self, name: &str, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        edit(&mut bytes);
        self.write(name, bytes);
    }

    pub(crate) fn remove(&self, name: &str) {
        let path = self.path(name);
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }

    #[expect(clippy::disallowed_methods, reason = "fixtures need not survive a crash")]
    pub(crate) fn rename(&self, from: &str, to: &str) {
        fs::create_dir_all(self.path(to).parent().unwrap()).unwrap();
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// Leaves `d/t-0` as a crash in the middle of an append does.
    pub(crate) fn crash(&self) {
        self.remove(MARKER);
        self.write(POINTS, "0\n1\nt 0 6\n");
        self.edit(&file(6, "log"), |log| log.extend(&batch(9)[..65]));
    }

    pub(crate) fn state(&self, dir: &str) -> Vec<(PathBuf, Vec<u8>)> {
        state(&self.path(dir))
    }

    pub(crate) fn run(&self, line: &str) -> Run {
        run(self.0.path(), &line.split_whitespace().collect::<Vec<_>>())
    }

    #[track_caller]
    pub(crate) fn exits(&self, code: i32, line: &str) -> Run {
        self.run(line).exits(code)
    }

    /// Asserts that a command fails with `reason` and leaves `d/t-0` unchanged.
    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, reason: &str) {
        let before = self.state("d/t-0");
        let run = self.exits(2, line);
        assert!(run.stderr.contains(reason), "{line}\n{}", run.stderr);
        assert!(self.state("d/t-0") == before, "{line}");
    }

    pub(crate) fn json(&self, line: &str) -> Vec<Value> {
        self.run(line).objects()
    }

    /// Returns the offsets that a `read_committed` consumer receives.
    pub(crate) fn offsets(&self, dir: &str) -> Vec<i64> {
        let lines = self.json(&format!("dump --format jsonl --isolation read_committed {dir}"));
        lines.iter().filter_map(|line| line["offset"].as_i64()).collect()
    }
}
