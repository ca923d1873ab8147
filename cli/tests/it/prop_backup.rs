//! Checks scheduled backups of three brokers against a model: `docs/reference/backup.md#contract`.
//!
//! `MODEL_SEED` and `BACKUP_HISTORIES` select the histories. With `BACKUP_RELEASE`, the path of the
//! command of de766fc0, the test instead requires that release's three known faults to be found.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use std::{env, fs, thread};

use alluvium_record_format::{Entries, Position};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use self::cluster::{Contents, Log, NODES, Record, TOPICS};
use crate::fixture::Host;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// No kept run has the records that a truncation has lost.
    PrunedTruncation,
    PrunedSegment,
    UnreportedLoss,
    FalseReport,
    WrongRun,
    WrongRunAfterOverlap,
    StaleCopy,
}

/// A real loss that the operator has not accepted.
struct Lost {
    log: usize,
    /// The lost records that were in a run.
    saved: Vec<Record>,
    if_pruned: Fault,
}

struct World {
    host: Host,
    release: Option<String>,
    random: u64,
    logs: Vec<Log>,
    /// What each kept run of each node must restore.
    runs: BTreeMap<i32, BTreeMap<u64, Contents>>,
    losses: BTreeMap<i32, Lost>,
    faults: Vec<(Fault, String)>,
}

fn objects(output: &Output) -> Vec<Value> {
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().flatten().collect()
}

impl World {
    fn new(seed: u64, release: Option<String>) -> Self {
        let replicas = |at| if at == 0 { NODES.to_vec() } else { vec![NODES[at % 3]] };
        let logs = TOPICS.iter().enumerate().map(|(at, it)| Log::new(it.0, replicas(at)));
        Self {
            host: Host(tempfile::tempdir().unwrap()),
            release,
            random: seed,
            logs: logs.collect(),
            runs: NODES.map(|it| (it, BTreeMap::new())).into(),
            losses: BTreeMap::new(),
            faults: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    fn offset_in(&mut self, log: usize) -> i64 {
        let Log { start, end, .. } = self.logs[log];
        start + i64::try_from(self.below(1000)).unwrap() % (end - start + 1)
    }

    fn spawn(&self, line: &str) -> Child {
        let program = self.release.as_deref().unwrap_or(env!("CARGO_BIN_EXE_alluvium"));
        let mut command = Command::new(program);
        command.current_dir(self.host.0.path()).args(line.split_whitespace()).arg("--json");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.spawn(line).wait_with_output().unwrap()
    }

    fn append(&mut self, log: usize) {
        for _ in 0..=self.below(9) {
            let (key, is_tombstone) = (self.below(12), self.below(6) == 0);
            self.logs[log].append(key, is_tombstone);
        }
    }

    fn step(&mut self) {
        let (log, node) = (self.below(TOPICS.len()), NODES[self.below(3)]);
        let (offset, is_table) = (self.offset_in(log), self.logs[log].name == "table");
        match self.below(20) {
            0..=2 => (0..TOPICS.len()).for_each(|log| self.append(log)),
            3..=6 => self.back_up(node, ""),
            7 => self.kill(node),
            8 => self.overlap(node),
            9 => self.accept(node),
            _ if self.losses.values().any(|it| it.log == log) => {}
            10..=12 => self.logs[log].clean(),
            13 | 14 if !is_table => self.logs[log].purge(offset),
            15 => [0, log].into_iter().for_each(|log| self.logs[log].elect(i64::MAX)),
            16 | 17 if log > 0 => {
                self.logs[log].replicas = vec![node];
                self.logs[log].elect(i64::MAX);
            }
            _ => self.lose(if log % 2 == 0 { 1 } else { 3 }),
        }
    }

    fn lose(&mut self, log: usize) {
        let (node, name) = (self.logs[log].replicas[0], self.logs[log].name);
        if self.losses.contains_key(&node) {
            return;
        }
        // Earlier owners would otherwise report the loss too, if the partition moved back.
        for other in NODES.into_iter().filter(|it| *it != node) {
            let bucket = self.host.path(&format!("b{other}"));
            if testkit::names(bucket).iter().any(|it| it.starts_with(name)) {
                return;
            }
        }
        let (before, offset) = (self.logs[log].records(), self.offset_in(log));
        let if_pruned = if name == "plain" && self.below(3) > 0 {
            self.logs[log].elect(offset);
            Fault::PrunedTruncation
        } else {
            let index = if name == "table" { self.below(3) } else { 0 };
            self.logs[log].drop_segment(index);
            Fault::PrunedSegment
        };
        let (after, last) = (self.logs[log].records(), self.runs[&node].values().last());
        let mut saved = last.and_then(|it| it.get(name)).cloned().unwrap_or_default();
        saved.retain(|it| before.contains(it) && !after.contains(it));
        self.losses.insert(node, Lost { log, saved, if_pruned });
    }

    fn accept(&mut self, node: i32) {
        if let Some(lost) = self.losses.remove(&node) {
            self.logs[lost.log].purge(0);
            self.back_up(node, "--accept-loss");
        }
    }

    fn begin(&mut self, node: i32, flags: &str) -> (Child, Contents) {
        let (contents, keep) = (cluster::write(&self.host, &self.logs, node), 1 + self.below(3));
        (self.spawn(&format!("backup d{node} b{node} --keep {keep} {flags}")), contents)
    }

    /// Drops the pruned runs from the model, and expects `contents` from any new one.
    fn list_runs(&mut self, node: i32, contents: &Contents) {
        let listed = objects(&self.run(&format!("runs b{node}")));
        let ids = listed.iter().map(|it| it["run"].as_u64().unwrap());
        let runs = ids.map(|id| (id, self.runs[&node].get(&id).unwrap_or(contents).clone()));
        self.runs.insert(node, runs.collect());
    }

    fn back_up(&mut self, node: i32, flags: &str) {
        let (child, contents) = self.begin(node, flags);
        let output = child.wait_with_output().unwrap();
        self.list_runs(node, &contents);
        let fault = match (self.losses.get(&node), output.status.code()) {
            (Some(lost), Some(code @ (0 | 1))) => {
                let log = &self.logs[lost.log];
                let kept = self.runs[&node].values().filter_map(|it| it.get(log.name));
                let mut needed = lost.saved.iter().filter(|it| log.needs(it, &lost.saved));
                if needed.clone().any(|it| kept.clone().all(|run| !run.contains(it))) {
                    Some(lost.if_pruned)
                } else {
                    needed.next().filter(|_| code == 0).map(|_| Fault::UnreportedLoss)
                }
            }
            (_, code) => (code != Some(0)).then_some(Fault::FalseReport),
        };
        self.faults.extend(fault.map(|it| (it, format!("{output:?}"))));
        self.check_runs(node, Fault::WrongRun);
    }

    /// Starts a backup, and returns once it has copied the first partition.
    fn begin_and_await(&mut self, node: i32, flags: &str) -> (Child, Contents) {
        let bucket = self.host.path(&format!("b{node}"));
        let first = bucket.join(testkit::names(&bucket).remove(0)).join("0");
        let newest = || testkit::names(&first).into_iter().rfind(|it| it.ends_with(".backup"));
        self.append(0);
        let before = newest();
        let (mut child, contents) = self.begin(node, flags);
        while newest() == before && child.try_wait().unwrap().is_none() {
            thread::sleep(Duration::from_micros(200));
        }
        (child, contents)
    }

    fn kill(&mut self, node: i32) {
        let (mut child, contents) = self.begin_and_await(node, "");
        thread::sleep(Duration::from_millis(self.below(25) as u64));
        child.kill().unwrap();
        child.wait().unwrap();
        self.list_runs(node, &contents);
        self.check_runs(node, Fault::WrongRun);
    }

    /// Pauses one run during another, and sometimes until its lease has expired.
    fn overlap(&mut self, node: i32) {
        let expires = self.below(3) == 0 && self.release.is_none();
        let (mut slow, earlier) =
            self.begin_and_await(node, if expires { "--lease 1s" } else { "" });
        let pid = slow.try_wait().unwrap().is_none().then(|| Pid::from_child(&slow));
        let signal = |signal| pid.into_iter().for_each(|it| kill_process(it, signal).unwrap());
        signal(Signal::STOP);
        thread::sleep(Duration::from_millis(if expires { 1100 } else { 20 }));
        self.list_runs(node, &earlier);
        self.append(0);
        let (fast, later) = self.begin(node, "");
        let output = fast.wait_with_output().unwrap();
        self.list_runs(node, &later);
        signal(Signal::CONT);
        slow.wait_with_output().unwrap();
        assert!(!expires || output.status.code() != Some(2), "{output:?}");
        self.list_runs(node, &earlier);
        self.check_runs(node, Fault::WrongRunAfterOverlap);
    }

    fn check_runs(&mut self, node: i32, fault: Fault) {
        assert!(!self.runs[&node].is_empty());
        for (id, contents) in self.runs[&node].clone() {
            self.check(&[format!("restore b{node} r --run {id}")], &contents, fault);
        }
    }

    /// Runs the commands, compares the directory `r` with `expected`, and deletes it.
    fn check(&mut self, lines: &[String], expected: &Contents, fault: Fault) -> Vec<Output> {
        let outputs: Vec<_> = lines.iter().map(|it| self.run(it)).collect();
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for object in outputs.iter().flat_map(objects) {
            let Some(dir) = object["partition"].as_str() else { continue };
            let mut files = testkit::files_below(&self.host.path(dir));
            files.retain(|it| it.extension().is_some_and(|it| it == "log"));
            let bytes: Vec<_> = files.iter().flat_map(|it| fs::read(it).unwrap()).collect();
            let batches = Entries::new(&bytes, Position::new(0)).map(Result::unwrap);
            let served =
                batches.filter(|it| Some(it.last_offset().get()) >= object["begin"].as_i64());
            found.insert(dir.to_owned(), served.map(|it| it.bytes().to_vec()).collect());
        }
        let batches = |records: &[Record]| records.iter().map(|it| it.batch.clone()).collect();
        let expected: BTreeMap<_, Vec<_>> =
            expected.iter().map(|it| (format!("r/{}-0", it.0), batches(it.1))).collect();
        if let Some(name) =
            found.keys().chain(expected.keys()).find(|it| found.get(*it) != expected.get(*it))
        {
            let counts = [&found, &expected].map(|it| it.get(name).map(Vec::len));
            self.faults.push((fault, format!("{lines:?}: {name} has {counts:?}: {outputs:?}")));
        }
        self.host.remove("r");
        outputs
    }

    fn check_cluster(&mut self) {
        for node in NODES {
            self.back_up(node, "");
            self.accept(node);
        }
        let lines = match self.release {
            Some(_) => NODES.map(|it| format!("restore b{it} r --skip-existing")).to_vec(),
            None => vec!["restore b1 b2 b3 r".into()],
        };
        // The release restores the first backup's replica, which is no fault if it is a follower.
        let current = |it: &Log| it.on(1).filter(|_| self.release.is_some()).unwrap_or(it.clone());
        let expected = self.logs.iter().map(|it| (it.name.into(), current(it).records())).collect();
        let outputs = self.check(&lines, &expected, Fault::StaleCopy);
        let failed = outputs.iter().find(|it| !it.status.success());
        self.faults.extend(failed.map(|it| (Fault::FalseReport, format!("{it:?}"))));
    }
}

#[test]
fn kept_runs_restore_and_only_real_losses_are_reported() {
    let number = |name, default: u64| env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, release) = (number("MODEL_SEED", 1), env::var("BACKUP_RELEASE").ok());
    let mut unseen =
        BTreeSet::from([Fault::PrunedTruncation, Fault::WrongRunAfterOverlap, Fault::StaleCopy]);
    for seed in first..first + number("BACKUP_HISTORIES", 2) {
        let mut world = World::new(seed, release.clone());
        (0..2 * TOPICS.len()).for_each(|at| world.append(at / 2));
        for node in NODES {
            world.back_up(node, "");
        }
        (0..50).for_each(|_| world.step());
        world.check_cluster();
        assert!(release.is_some() || world.faults.is_empty(), "seed {seed}: {:?}", world.faults[0]);
        unseen.retain(|fault| world.faults.iter().all(|it| it.0 != *fault));
        if unseen.is_empty() {
            return;
        }
    }
    assert!(release.is_none(), "the model has not found {unseen:?}");
}
