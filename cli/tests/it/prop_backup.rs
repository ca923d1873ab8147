//! Checks scheduled backups of three brokers against a model: `docs/reference/backup.md#contract`.
//!
//! `MODEL_SEED` and `BACKUP_HISTORIES` select the histories.

mod cluster;
mod evidence;
mod record;
mod restores;

use std::collections::BTreeMap;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use self::cluster::{CHANGELOGS, Log, NODES, TOPICS};
use self::record::{Kind, Record};
use self::restores::Expected;
use crate::fixture::Host;

/// The `delete.retention.ms` of two in three histories. The others have one day.
const SHORT_RETENTION_MS: u32 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// No kept run has the records that a truncation has lost.
    PrunedTruncation,
    PrunedSegment,
    UnreportedLoss,
    FalseReport,
    WrongRun,
    WrongRunAfterOverlap,
    StaleCopy,
    /// A restored replica has caught up, and has a key that its leader has deleted.
    RevivedKey,
    WrongReplica,
    /// Compaction overtook a run, which restores a table that no consumer saw.
    OvertakenKey,
    /// An empty re-created topic is restored with records.
    Predecessor,
    /// Without one source of evidence, a restore has another result and exit code 0.
    Guess,
}

/// A real loss that the operator has not accepted.
struct Lost {
    log: usize,
    /// The lost records that were in a run.
    saved: Vec<Record>,
    if_pruned: Fault,
    /// Whether a run has reported the loss. `None` until a run begins.
    is_reported: Option<bool>,
}

struct World {
    host: Host,
    retention_ms: u32,
    random: u64,
    logs: Vec<Log>,
    /// What each kept run of each node must restore.
    runs: BTreeMap<i32, BTreeMap<u64, Expected>>,
    losses: BTreeMap<i32, Lost>,
    faults: Vec<(Fault, String)>,
}

fn objects(output: &Output) -> Vec<Value> {
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().flatten().collect()
}

/// Pauses or resumes a run, unless it has exited.
fn signal(child: &mut Child, signal: Signal) {
    if child.try_wait().unwrap().is_none() {
        kill_process(Pid::from_child(child), signal).unwrap();
    }
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            host: Host(tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()),
            retention_ms: if seed % 3 == 2 { 86_400_000 } else { SHORT_RETENTION_MS },
            random: seed,
            logs: (0..TOPICS.len()).map(Log::new).collect(),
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
        let mut command = Command::new(env!("CARGO_BIN_EXE_alluvium"));
        command.current_dir(self.host.0.path()).args(line.split_whitespace()).arg("--json");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.spawn(line).wait_with_output().unwrap()
    }

    fn append(&mut self, log: usize) {
        for _ in 0..=self.below(9) {
            self.append_one(log);
        }
    }

    fn append_one(&mut self, log: usize) {
        let (key, is_tombstone) = (self.below(12), self.below(6) == 0);
        let is_open = record::first_unstable(&self.logs[log].history).is_some();
        let kind = match (is_open, self.below(8)) {
            _ if !self.logs[log].is_changelog() => Kind::Plain,
            (false, 0..=2) => Kind::Plain,
            (true, 0..=2) => Kind::Commit,
            (true, 3) => Kind::Abort,
            _ => Kind::Transactional,
        };
        self.logs[log].append(kind, key, is_tombstone);
    }

    fn step(&mut self) {
        let (log, node) = (self.below(self.logs.len()), NODES[self.below(3)]);
        let (offset, is_table) = (self.offset_in(log), TOPICS[log].2 == "compact");
        let is_only_copy = self.logs[log].replicas.len() == 1;
        match self.below(25) {
            0..=2 => (0..self.logs.len()).for_each(|log| self.append(log)),
            3..=6 => self.back_up(node, ""),
            7 => self.kill(node),
            8 => self.overlap(node),
            9 => self.accept(node),
            20 | 21 => self.overtake(node),
            22 => self.check_node(node),
            23 => self.outage(node),
            _ if self.losses.values().any(|it| it.log == log) => {}
            10..=12 => self.logs[log].clean(self.retention_ms),
            13 | 14 if !is_table => self.logs[log].purge(offset),
            15 => [0, log].into_iter().for_each(|log| self.logs[log].elect(i64::MAX)),
            16 | 17 if is_only_copy => {
                self.logs[log].replicas = vec![node];
                self.logs[log].elect(i64::MAX);
            }
            24 if is_only_copy => self.logs[log].recreate(node),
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
        let mut saved = last.and_then(|it| it.contents.get(name)).cloned().unwrap_or_default();
        saved.retain(|it| before.contains(it) && !after.contains(it));
        self.losses.insert(node, Lost { log, saved, if_pruned, is_reported: None });
    }

    fn accept(&mut self, node: i32) {
        match self.losses.get(&node).map(|it| it.is_reported) {
            None => return,
            Some(Some(true)) => {}
            // The flag must not accept a loss that no run has reported.
            Some(None) => self.back_up(node, "--accept-loss"),
            Some(Some(false)) => self.back_up(node, ""),
        }
        self.logs[self.losses.remove(&node).unwrap().log].purge(0);
        self.back_up(node, "--accept-loss");
    }

    fn begin(&mut self, node: i32, flags: &str) -> (Child, Expected) {
        let contents = cluster::write(&self.host, &self.logs, node, self.retention_ms);
        if let Some(lost) = self.losses.get_mut(&node) {
            lost.is_reported.get_or_insert(false);
        }
        let (has_loss, keep) = (self.losses.contains_key(&node), 1 + self.below(3));
        let child = self.spawn(&format!("backup d{node} b{node} --keep {keep} {flags}"));
        (child, Expected { contents, has_loss, ..Expected::default() })
    }

    /// Drops the pruned runs from the model, and expects `contents` from any new one.
    fn list_runs(&mut self, node: i32, contents: &Expected) {
        let listed = objects(&self.run(&format!("runs b{node}")));
        let ids = listed.iter().map(|it| it["run"].as_u64().unwrap());
        let runs = ids.map(|id| (id, self.runs[&node].get(&id).unwrap_or(contents).clone()));
        self.runs.insert(node, runs.collect());
    }

    fn back_up(&mut self, node: i32, flags: &str) {
        let (child, contents) = self.begin(node, flags);
        self.finish(node, child, &contents);
    }

    fn finish(&mut self, node: i32, child: Child, contents: &Expected) {
        let output = child.wait_with_output().unwrap();
        self.list_runs(node, contents);
        let fault = match (self.losses.get_mut(&node), output.status.code()) {
            (Some(lost), Some(code @ (0 | 1))) => {
                lost.is_reported = Some(code == 1);
                let log = &self.logs[lost.log];
                let kept = self.runs[&node].values().filter_map(|it| it.contents.get(log.name));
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
    fn begin_and_await(&mut self, node: i32, flags: &str) -> (Child, Expected) {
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
        let expires = self.below(3) == 0;
        let (mut slow, earlier) =
            self.begin_and_await(node, if expires { "--lease 1s" } else { "" });
        signal(&mut slow, Signal::STOP);
        thread::sleep(Duration::from_millis(if expires { 1100 } else { 20 }));
        self.list_runs(node, &earlier);
        self.append(0);
        let (fast, later) = self.begin(node, "");
        let output = fast.wait_with_output().unwrap();
        self.list_runs(node, &later);
        signal(&mut slow, Signal::CONT);
        slow.wait_with_output().unwrap();
        assert!(!expires || output.status.code() != Some(2), "{output:?}");
        self.list_runs(node, &earlier);
        self.check_runs(node, Fault::WrongRunAfterOverlap);
    }

    /// Pauses a run after its cut, while producers and the cleaner change the changelogs.
    fn overtake(&mut self, node: i32) {
        let (mut child, mut expected) = self.begin_and_await(node, "");
        signal(&mut child, Signal::STOP);
        thread::sleep(Duration::from_millis(20));
        for log in CHANGELOGS {
            let Some(Log { name, end: cut, .. }) = self.logs[log].on(node) else { continue };
            (0..2).for_each(|_| self.append(log));
            self.logs[log].clean(self.retention_ms);
            let history = self.logs[log].history.clone();
            let ends = cut.try_into().unwrap()..=history.len();
            let tables = ends.map(|end: usize| record::table(&history[..end])).collect();
            expected.overtaken.insert(name.into(), (history, tables));
        }
        cluster::write(&self.host, &self.logs, node, self.retention_ms);
        signal(&mut child, Signal::CONT);
        self.finish(node, child, &expected);
    }

    /// Restores a node after the cleaner has had the time to remove new tombstones.
    fn outage(&mut self, node: i32) {
        for wait_ms in [0, SHORT_RETENTION_MS] {
            thread::sleep(Duration::from_millis(wait_ms.into()));
            for log in CHANGELOGS {
                (0..2).for_each(|_| self.append(log));
                self.logs[log].clean(self.retention_ms);
            }
        }
        self.check_node(node);
    }
}

#[test]
fn kept_runs_restore_and_only_real_losses_are_reported() {
    let number = |name, default: u64| env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("MODEL_SEED", 1);
    let seeds: Vec<_> = (first..first + number("BACKUP_HISTORIES", 2)).collect();
    // A history runs one command at a time, so it cannot keep two cores busy.
    for seeds in seeds.chunks(2) {
        let histories: Vec<_> = thread::scope(|scope| {
            let start = |&seed: &u64| {
                // It takes as long as the history. A step of 8 reaches each retention time.
                let checks_evidence = (seed - first) % 8 == 0;
                scope.spawn(move || (seed, faults_of_history(seed, checks_evidence)))
            };
            let threads: Vec<_> = seeds.iter().map(start).collect();
            threads.into_iter().map(|it| it.join().unwrap()).collect()
        });
        for (seed, faults) in histories {
            for (fault, text) in &faults {
                println!("seed {seed}: {fault:?}: {text}");
            }
            assert!(faults.is_empty(), "seed {seed} has faults");
        }
    }
}

fn faults_of_history(seed: u64, checks_evidence: bool) -> Vec<(Fault, String)> {
    let mut world = World::new(seed);
    (0..2 * world.logs.len()).for_each(|at| world.append(at / 2));
    for node in NODES {
        world.back_up(node, "");
    }
    (0..50).for_each(|_| world.step());
    world.check_cluster();
    if checks_evidence {
        world.check_evidence();
    }
    world.faults
}

/// An election discards a saved commit marker, and the new leader aborts the transaction.
#[test]
fn a_discarded_marker_commits_no_record() {
    let (mut world, log) = (World::new(2), CHANGELOGS[0]);
    for kind in [Kind::Transactional, Kind::Commit] {
        world.logs[log].append(kind, 0, false);
    }
    world.back_up(1, "");
    world.logs[log].elect(i64::MAX);
    world.logs[log].append(Kind::Abort, 0, false);
    (1..9).for_each(|key| world.logs[log].append(Kind::Plain, key, false));
    world.logs[log].clean(world.retention_ms);
    world.back_up(1, "");
    assert!(world.faults.is_empty(), "{:?}", world.faults);
}
