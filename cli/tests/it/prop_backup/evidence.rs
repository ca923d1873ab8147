//! Removes each source of evidence from each restore. The result must be the same, or a failure.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, thread};

use alluvium_metadata::Message;

use super::cluster::{self, Log, NODES};
use super::record;
use super::{Fault, SHORT_RETENTION_MS, World};

const METADATA: &str = "__cluster_metadata-0";

/// Divides the 17 cases among three threads.
const CASES_PER_THREAD: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Removal {
    Nothing,
    /// Every file or directory of this name.
    Name(&'static str),
    /// The content of the metadata log, as after formatting.
    MetadataRecords,
    MetadataChecksum,
    /// The metadata log is that of a start on an empty disk.
    History,
    /// The metadata log ends after its first topic.
    LaterHistory,
    Config,
}

use Removal::{Config, History, LaterHistory, MetadataChecksum, MetadataRecords, Name, Nothing};

const OF_BACKUP: [Removal; 9] = [
    Name(METADATA),
    MetadataChecksum,
    Name("meta.properties"),
    Name("partition.metadata"),
    Name("leader-epoch-checkpoint"),
    Name("cleaner-offset-checkpoint"),
    Name("replication-offset-checkpoint"),
    Name("alluvium-runs"),
    Config,
];
const OF_DESTINATION: [Removal; 7] = [
    Name(METADATA),
    MetadataRecords,
    MetadataChecksum,
    History,
    LaterHistory,
    Name("partition.metadata"),
    Config,
];

#[derive(Clone, Copy, PartialEq)]
enum Destination {
    Scratch,
    EmptyDisk,
    /// The broker has started once, and has created empty partitions.
    Started,
    /// The same, after all topics were deleted and created again.
    Recreated,
}

const RESTORES: [(Destination, &str); 6] = [
    (Destination::Scratch, "e/1 s --run 1"),
    (Destination::Scratch, "e/1 e/2 e/3 s"),
    (Destination::EmptyDisk, "e/1 d1 --node"),
    (Destination::Started, "e/1 d1 --node --replace"),
    (Destination::Started, "e/1 d1 --topic all"),
    (Destination::Recreated, "e/1 e/2 e/3 d1"),
];

/// The topic ID on a broker's disk, and the offsets and values, of each partition with records.
type Outcome = BTreeMap<&'static str, (Option<String>, Vec<(i64, Option<Vec<u8>>)>)>;

impl World {
    pub(super) fn check_evidence(&mut self) {
        self.back_up_without(Nothing);
        let expected = RESTORES.map(|it| {
            let restored = self.restore_without(it, Nothing);
            restored.map_err(|text| self.faults.push((Fault::FalseReport, text))).ok()
        });
        assert!(expected.iter().flatten().any(|it| !it.is_empty()));
        let removals = OF_DESTINATION.map(|it| (Nothing, it)).into_iter();
        let of_backup = OF_BACKUP.map(|it| (it, Nothing)).into_iter().chain([(Config, Config)]);
        let cases: Vec<_> = removals.chain(of_backup).collect();
        let faults: Vec<_> = thread::scope(|scope| {
            let start = |cases| {
                let (copy, expected) = (self.copy(), &expected);
                scope.spawn(move || copy.find_guesses(cases, expected))
            };
            let threads: Vec<_> = cases.chunks(CASES_PER_THREAD).map(start).collect();
            threads.into_iter().flat_map(|it| it.join().unwrap()).collect()
        });
        self.faults.extend(faults);
    }

    /// Returns a world with the same logs and a copy of the files, but without runs or faults.
    fn copy(&self) -> Self {
        let copy =
            Self { retention_ms: self.retention_ms, logs: self.logs.clone(), ..Self::new(0) };
        testkit::copy_dir(self.host.0.path(), copy.host.0.path(), |_| true);
        copy
    }

    /// Runs every restore for each pair of removals, from the backup and from the destination.
    fn find_guesses(
        mut self,
        cases: &[(Removal, Removal)],
        expected: &[Option<Outcome>],
    ) -> Vec<(Fault, String)> {
        for &(of_backup, of_destination) in cases {
            if of_backup != Nothing {
                self.back_up_without(of_backup);
            }
            for (restore, expected) in RESTORES.into_iter().zip(expected) {
                let Some(expected) = expected else { continue };
                let found = self.restore_without(restore, of_destination);
                let Some(found) = found.ok().filter(|it| it != expected) else { continue };
                let names = self.logs.iter().map(|it| it.name);
                let names: Vec<_> = names.filter(|it| found.get(it) != expected.get(it)).collect();
                let text = format!("`{}`, {of_backup:?}, {of_destination:?}: {names:?}", restore.1);
                self.faults.push((Fault::Guess, text));
            }
        }
        self.faults
    }

    fn back_up_without(&self, removal: Removal) {
        self.clear("e");
        for node in NODES {
            let flags = self.prepare(node, Some(&self.logs), removal);
            self.run(&format!("backup d{node} e/{node} {flags}"));
            self.remove(&format!("e/{node}"), removal);
        }
        thread::sleep(Duration::from_millis(SHORT_RETENTION_MS.into()));
    }

    fn restore_without(
        &self,
        (destination, line): (Destination, &str),
        removal: Removal,
    ) -> Result<Outcome, String> {
        let is_recreated = destination == Destination::Recreated;
        let logs: Vec<_> = self.logs.iter().map(|it| it.emptied(is_recreated)).collect();
        let flags =
            self.prepare(1, (destination != Destination::EmptyDisk).then_some(&logs), removal);
        self.clear("s");
        let output = self.run(&format!("restore {line} {flags}"));
        if !output.status.success() {
            return Err(format!("{output:?}"));
        }
        let root = if destination == Destination::Scratch { "s" } else { "d1" };
        let read = |log: &Log| {
            let dir = self.host.path(&format!("{root}/{}-0", log.name));
            let mut records = dir.exists().then(|| record::read(&dir))?;
            records.retain(|it| !it.kind.is_marker());
            let id =
                fs::read_to_string(dir.join("partition.metadata")).ok().filter(|_| root != "s");
            let values: Vec<_> = records.into_iter().map(|it| (it.offset, it.value)).collect();
            (!values.is_empty()).then_some((log.name, (id, values)))
        };
        Ok(self.logs.iter().filter_map(read).collect())
    }

    /// Writes a node's disk without one source, and returns the flags for its config.
    fn prepare(&self, node: i32, logs: Option<&Vec<Log>>, removal: Removal) -> &'static str {
        let dir = format!("d{node}");
        self.clear(&dir);
        if let Some(logs) = logs {
            cluster::write(&self.host, logs, node, self.retention_ms);
            self.remove(&dir, removal);
        }
        self.host.write("server", format!("process.roles=broker\nnode.id={node}\nlog.dirs={dir}"));
        if removal == Config { "" } else { "--config server" }
    }

    fn remove(&self, dir: &str, removal: Removal) {
        let (segment, first) = (format!("{dir}/{METADATA}/{:020}.log", 0), &self.logs[0]);
        match removal {
            Name(name) => {
                self.clear(&format!("{dir}/{name}"));
                self.logs.iter().for_each(|it| self.clear(&format!("{dir}/{}-0/{name}", it.name)));
            }
            _ if !self.host.path(&segment).exists() => {}
            MetadataRecords => self.host.write(&segment, ""),
            MetadataChecksum => testkit::flip_last(&self.host.path(&segment)),
            History => self.host.node(dir, &vec![Message::broker_config(None, "k", None); 500]),
            LaterHistory => {
                self.host.node(dir, &crate::install::topic(first.name, first.id(0), &NODES, 99));
            }
            Nothing | Config => {}
        }
    }

    fn clear(&self, name: &str) {
        if self.host.path(name).exists() {
            self.host.remove(name);
        }
    }
}
