//! Kills a child process at random steps, and compares the reopened log with a model.
//!
//! The parent and the child generate the same steps from one seed. `RAFT_SEED` repeats the seeds of
//! a run, but not its timing.

use std::io::{BufRead, BufReader, Cursor};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use std::{env, thread};

use alluvium_raft_example::LogStore;
use fastrand::Rng;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log_id;
use openraft::{Entry, EntryPayload, LogId, Vote};

openraft::declare_raft_types!(Types);

const KILLS: usize = 100;
const ACK: &str = "acknowledged";

#[tokio::test]
async fn acknowledged_steps_survive_sigkill() {
    let seed = env::var("RAFT_SEED").map_or(1, |it| it.parse().unwrap());
    let mut rng = Rng::with_seed(seed);
    if let Some(dir) = env::var_os("RAFT_CHILD_DIR") {
        return run_child(dir.as_ref(), rng).await;
    }
    println!("RAFT_SEED={seed}");
    let (dir, mut model) = (tempfile::tempdir().unwrap(), Model::default());
    for kill in 0..KILLS {
        let mut steps = rng.fork();
        for _ in 0..kill_child(dir.path(), steps.get_seed(), &mut rng) {
            model.apply(&model.random_step(&mut steps));
        }
        let interrupted = model.random_step(&mut steps);
        let found = Model::read(&mut LogStore::open(dir.path()).await.unwrap()).await;
        assert!(
            model.outcomes(&interrupted).contains(&found),
            "kill {kill} during {interrupted:?}\nacknowledged: {model:?}\nfound: {found:?}"
        );
        model = found;
    }
}

/// Starts a child, kills it, and returns the number of steps that it acknowledged.
fn kill_child(dir: &Path, seed: u64, rng: &mut Rng) -> usize {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--nocapture", "--exact", "acknowledged_steps_survive_sigkill"]);
    command.env("RAFT_CHILD_DIR", dir).env("RAFT_SEED", seed.to_string());
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acks = lines.filter(|line| line.as_ref().unwrap().ends_with(ACK));
    acks.next().expect("the child failed before its first step").unwrap();
    let start = Instant::now();
    let before = 1 + acks.by_ref().take(rng.usize(..6)).count();
    // The delay scales with the disk's speed. It only selects the point of the kill.
    thread::sleep(start.elapsed().mul_f64(rng.f64()));
    child.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9), "the child failed before the kill");
    before + acks.count()
}

async fn run_child(dir: &Path, mut rng: Rng) {
    let mut store = LogStore::open(dir).await.unwrap();
    let mut model = Model::read(&mut store).await;
    loop {
        let step = model.random_step(&mut rng);
        model.apply(&step);
        match step {
            Step::Append(entries) => store.blocking_append(entries).await.unwrap(),
            Step::Truncate(id) => store.truncate(id).await.unwrap(),
            Step::Purge(id) => store.purge(id).await.unwrap(),
            Step::Vote(vote) => store.save_vote(&vote).await.unwrap(),
        }
        println!("{ACK}");
    }
}

#[derive(Debug)]
enum Step {
    Append(Vec<Entry<Types>>),
    Truncate(LogId<u64>),
    Purge(LogId<u64>),
    Vote(Vote<u64>),
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<Vote<u64>>,
    purged: Option<LogId<u64>>,
    entries: Vec<Entry<Types>>,
}

impl Model {
    /// Reads the whole store, and checks that the log has no hole.
    async fn read(store: &mut LogStore<Types>) -> Self {
        let state = store.get_log_state().await.unwrap();
        let entries = store.try_get_log_entries(..).await.unwrap();
        let (vote, purged) = (store.read_vote().await.unwrap(), state.last_purged_log_id);
        for (entry, index) in entries.iter().zip(after(purged)..) {
            assert_eq!(entry.log_id.index, index, "the log is not consecutive after {purged:?}");
        }
        let model = Self { vote, purged, entries };
        assert_eq!(state.last_log_id, model.last());
        model
    }

    fn last(&self) -> Option<LogId<u64>> {
        self.entries.last().map(|entry| entry.log_id).or(self.purged)
    }

    fn random_step(&self, rng: &mut Rng) -> Step {
        let (term, end) = (self.vote.map_or(0, |vote| vote.leader_id.term), after(self.last()));
        let existing = self.entries.get(rng.usize(..=self.entries.len())).map(|it| it.log_id);
        match (rng.u8(..12), existing) {
            (0 | 1, Some(id)) => Step::Truncate(id),
            (2 | 3, Some(id)) => Step::Purge(id),
            (4, _) => Step::Purge(log_id(term, 1, end + rng.u64(..100))),
            (5 | 6, _) => Step::Vote(Vote::new(term + 1, 1)),
            _ => {
                let indexes = end..end + rng.u64(1..20);
                let entry = |index| Entry {
                    log_id: log_id(term, 1, index),
                    payload: EntryPayload::Normal(rng.u64(..).to_string()),
                };
                Step::Append(indexes.map(entry).collect())
            }
        }
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append(ref entries) => self.entries.extend_from_slice(entries),
            Step::Truncate(id) => self.entries.retain(|it| it.log_id.index < id.index),
            Step::Purge(id) => {
                self.entries.retain(|it| it.log_id.index > id.index);
                self.purged = Some(id);
            }
            Step::Vote(vote) => self.vote = Some(vote),
        }
    }

    /// Returns the valid states after a crash during `step`. Only a truncation can be partial.
    fn outcomes(&self, step: &Step) -> Vec<Self> {
        let mut done = self.clone();
        done.apply(step);
        if !matches!(step, Step::Truncate(_)) {
            return vec![self.clone(), done];
        }
        let prefix = |len| Self { entries: self.entries[..len].to_vec(), ..*self };
        (done.entries.len()..=self.entries.len()).map(prefix).collect()
    }
}

fn after(id: Option<LogId<u64>>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}
