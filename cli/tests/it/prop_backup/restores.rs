//! Restores runs, nodes and the cluster, and compares the results with the model.

use std::collections::BTreeMap;
use std::process::Output;

use super::cluster::{Contents, Log, NODES};
use super::record::{self, Record, Table};
use super::{Fault, SHORT_RETENTION_MS, World, objects};

/// What a run must restore.
#[derive(Clone, Default)]
pub(super) struct Expected {
    pub(super) contents: Contents,
    /// The logs that the cleaner changed during the run: their history, and their table at each
    /// offset from the cut on.
    pub(super) overtaken: BTreeMap<String, (Vec<Record>, Vec<Table>)>,
    pub(super) has_loss: bool,
}

struct Restored {
    contents: Contents,
    outputs: Vec<Output>,
    /// The highest exit code.
    code: i32,
}

/// Returns whether `found` has the saved batches, and at most an abort of their open transaction.
fn is_copy(found: &[Record], saved: &[Record]) -> bool {
    let Some((copied, added)) = found.split_at_checked(saved.len()) else { return false };
    let is_open = record::first_unstable(saved).is_some();
    copied.iter().zip(saved).all(|it| it.0.batch == it.1.batch)
        && record::is_subset(copied, saved)
        && record::is_subset(saved, copied)
        && added.iter().all(|it| is_open && it.kind == record::Kind::Abort)
}

impl World {
    /// Runs the commands, reads the directory `r`, and deletes it.
    fn restore(&self, lines: &[String]) -> Restored {
        let outputs: Vec<_> = lines.iter().map(|it| self.run(it)).collect();
        let (objects, mut contents): (Vec<_>, _) =
            (outputs.iter().flat_map(objects).collect(), Contents::new());
        for log in &self.logs {
            let dir = format!("r/{}-0", log.name);
            if self.host.path(&dir).exists() {
                let mut own = objects.iter().filter(|it| it["partition"] == *dir);
                let start = own.find_map(|it| it["begin"].as_i64());
                let mut records = record::read(&self.host.path(&dir));
                records.retain(|it| Some(it.offset) >= start);
                contents.insert(log.name.into(), records);
            }
        }
        if self.host.path("r").exists() {
            self.host.remove("r");
        }
        let code = outputs.iter().map(|it| it.status.code().unwrap()).max().unwrap();
        Restored { contents, outputs, code }
    }

    fn compare(&mut self, restored: &Restored, expected: &Expected, fault: Fault) {
        let Restored { contents, outputs, code } = restored;
        for Log { name, end, .. } in &self.logs {
            let (found, saved) = (contents.get(*name), expected.contents.get(*name));
            let fault = match (found, saved, expected.overtaken.get(*name)) {
                (None, None, _) => continue,
                (.., Some(_)) if *code == 1 => continue,
                (Some(found), _, Some((history, tables))) => {
                    if tables.contains(&record::table(found)) && record::is_subset(found, history) {
                        continue;
                    }
                    Fault::OvertakenKey
                }
                (Some(found), Some(saved), _) if is_copy(found, saved) => continue,
                (Some(_), ..) if fault == Fault::StaleCopy && (*end, *code) == (0, 0) => {
                    Fault::Predecessor
                }
                _ => fault,
            };
            let tables = [found, saved].map(|it| it.map(|it| (it.len(), record::table(it))));
            self.faults.push((fault, format!("{name} has {tables:?}: {outputs:?}")));
        }
        if *code > i32::from(expected.has_loss || !expected.overtaken.is_empty()) {
            self.faults.push((Fault::FalseReport, format!("{outputs:?}")));
        }
    }

    /// Restores every kept run.
    pub(super) fn check_runs(&mut self, node: i32, fault: Fault) {
        assert!(!self.runs[&node].is_empty());
        for (id, expected) in &self.runs[&node].clone() {
            let restored = self.restore(&[format!("restore b{node} r --run {id}")]);
            self.compare(&restored, expected, fault);
        }
    }

    /// Restores a lost disk, and lets its replicas catch up with their leaders.
    pub(super) fn check_node(&mut self, node: i32) {
        let mut expected = self.runs[&node].values().last().unwrap().clone();
        let mut restored = self.restore(&[format!("restore b{node} r --node")]);
        for log in self.logs.iter().filter(|it| it.replicas.len() > 1) {
            expected.contents.remove(log.name);
            let copy = restored.contents.remove(log.name);
            let may_be_absent = (log.is_changelog() && self.retention_ms == SHORT_RETENTION_MS)
                || expected.overtaken.contains_key(log.name);
            if copy.is_none() && !may_be_absent {
                let text = format!("{} is absent: {:?}", log.name, restored.outputs);
                self.faults.push((Fault::WrongRun, text));
            }
            let (replica, leader) = (log.catch_up(copy.unwrap_or_default()), log.records());
            let [ours, theirs] = [&replica, &leader].map(|it| record::table(it));
            let is_right = ours == theirs
                && record::is_subset(&leader, &replica)
                && record::is_subset(&replica, &log.history);
            if !is_right && restored.code == 0 {
                let revives = ours.keys().any(|it| !theirs.contains_key(it));
                let text =
                    format!("{ours:?}, but the leader has {theirs:?}: {:?}", restored.outputs);
                self.faults
                    .push((if revives { Fault::RevivedKey } else { Fault::WrongReplica }, text));
            }
        }
        self.compare(&restored, &expected, Fault::WrongRun);
    }

    pub(super) fn check_cluster(&mut self) {
        for node in NODES {
            self.back_up(node, "");
            self.accept(node);
        }
        let contents = self.logs.iter().map(|it| (it.name.into(), it.records())).collect();
        let restored = self.restore(&["restore b1 b2 b3 r".into()]);
        self.compare(&restored, &Expected { contents, ..Expected::default() }, Fault::StaleCopy);
    }
}
