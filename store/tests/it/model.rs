//! Runs random calls against a model in a child process, which is killed at a random time.
//!
//! The child prints the state that it expects before each call, and the state after it. The store
//! must reopen in one of the two.

#![expect(clippy::print_stdout, reason = "the child reports to its parent")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use alluvium_store::{Config, Consumer, ErrorKind, Log, Record, Store, StoredRecord, WhenFull};
use fastrand::Rng;

use crate::support::{child, child_argument};

const PLAIN: usize = 0;
const QUEUE: usize = 1;
const TABLE: usize = 2;
const TIERED: usize = 3;

/// A record's key and value. The value is its transaction's ID, or 0, and a unique number.
type Entry = (u8, u32, u32);

#[derive(Clone, Debug, Default)]
struct Model {
    records: BTreeMap<u64, Entry>,
    end: u64,
    position: u64,
}

struct World {
    store: Store,
    logs: Vec<Log>,
    consumers: Vec<Consumer>,
    models: Vec<Model>,
}

fn entry_of(record: &StoredRecord) -> (u64, Entry) {
    let mut numbers = record.value_str().unwrap().split_whitespace().map(|it| it.parse().unwrap());
    (
        record.offset,
        (record.key.as_ref().unwrap()[0], numbers.next().unwrap(), numbers.next().unwrap()),
    )
}

impl Model {
    /// Adds random records, and returns them.
    fn append(&mut self, rng: &mut Rng, transaction: u32) -> Vec<Record<'static>> {
        let record = |_| {
            let (key, number) = (rng.u8(..6), rng.u32(..));
            self.records.insert(self.end, (key, transaction, number));
            self.end += 1;
            Record::new(vec![key], format!("{transaction} {number:600}"))
        };
        (0..=transaction % 3 + u32::from(transaction == 0) * 3).map(record).collect()
    }

    /// Returns the records that no background task may delete.
    fn view(&self, index: usize) -> Vec<(u64, Entry)> {
        let is_latest = |offset: u64, key| self.records.range(offset + 1..).all(|it| it.1.0 != key);
        let records = self.records.iter().map(|(offset, entry)| (*offset, *entry));
        let is_kept = |(offset, entry): &(u64, Entry)| match index {
            QUEUE => *offset >= self.position,
            TABLE => is_latest(*offset, entry.0),
            _ => true,
        };
        records.filter(is_kept).collect()
    }

    /// Returns a line with the first unacknowledged record, and the view.
    fn describe(&self, index: usize) -> String {
        let next = self.records.range(self.position..).next().filter(|_| index != TABLE);
        let view = self.view(index).into_iter().map(|(offset, it)| format!("{offset}:{} ", it.2));
        format!("{:?}={}", next.map(|it| it.0), view.collect::<String>())
    }
}

fn describe(models: &[Model]) -> String {
    models.iter().enumerate().map(|(index, it)| it.describe(index) + "|").collect()
}

impl World {
    fn open(dir: &Path) -> Self {
        let options = Store::options().maintenance_interval(Duration::from_millis(20));
        #[cfg(feature = "tiered")]
        let options = options.tiered_storage(dir.join("bucket").to_str().unwrap());
        let store = options.open(dir.join("store")).unwrap();
        let tiered = Config::new();
        #[cfg(feature = "tiered")]
        let tiered = tiered.local_retention_bytes(1);
        let configs = [
            ("plain", Config::new().max_bytes(64 << 20, WhenFull::Fail)),
            ("queue", Config::queue().max_bytes(64 << 20, WhenFull::Wait)),
            ("table", Config::compacted()),
            ("tiered", tiered),
        ];
        let open = |(name, config): (_, Config)| {
            store.log_with(name, config.set("internal.segment.bytes", 8 << 10)).unwrap()
        };
        let logs: Vec<_> = configs.into_iter().map(open).collect();
        let consumers = logs.iter().map(|log| log.consumer("c").unwrap()).collect();
        let mut world = Self { store, logs, consumers, models: Vec::new() };
        world.models = (0..4).map(|index| world.read(index)).collect();
        world
    }

    fn read(&self, index: usize) -> Model {
        let (log, consumer) = (&self.logs[index], &self.consumers[index]);
        let read = || if index == QUEUE { consumer.records() } else { log.records(..) };
        // Only a queue's position moves by itself, past markers.
        let records = (0..2).find_map(|_| read().collect::<Result<Vec<_>, _>>().ok()).unwrap();
        let records = records.iter().map(entry_of).collect();
        Model { records, end: log.end_offset(), position: consumer.position() }
    }

    /// Announces `next`, and adopts it if `call` says that it took effect.
    fn attempt(&mut self, name: &str, next: Vec<Model>, call: impl FnOnce(&Self) -> bool) {
        println!("try {name} {}", describe(&next));
        if call(self) {
            self.models = next;
        }
        println!("now {name} {}", describe(&self.models));
    }

    fn step(&mut self, rng: &mut Rng) {
        let (index, mut next) = (rng.usize(..4), self.models.clone());
        // The model acknowledges without reading, which an older handle refuses after a truncation.
        let (log, consumer) = (self.logs[index].clone(), self.logs[index].consumer("c").unwrap());
        let (model, id) = (&mut next[index], rng.u32(1..));
        let (end, floor) = (model.end, consumer.position().max(log.start_offset()));
        let unacknowledged = model.records.range(floor..).map(|it| *it.0).take(8).last();
        match rng.u8(..20) {
            0..5 => {
                let records = model.append(rng, 0);
                assert_eq!(log.append_at(end + 1, []).unwrap_err().actual_offset(), Some(end));
                self.attempt("append", next, |_| log.append_at(end, records).unwrap() == end);
            }
            5..7 => {
                let (records, commits) = (model.append(rng, id), rng.bool());
                model.end += 1;
                model.records.retain(|offset, _| commits || *offset < end);
                self.attempt("transaction", next, |_| {
                    let mut open = log.transaction();
                    open.append(records).unwrap();
                    if commits { open.commit() } else { open.abort() }.map(|()| true).unwrap()
                });
            }
            7..10 => {
                let mut write = self.store.atomic();
                if let Some(offset) = unacknowledged {
                    (model.position, write) = (offset + 1, write.ack(&consumer, offset));
                }
                for target in [index, (index + rng.usize(1..4)) % 4] {
                    write = write.append(&self.logs[target], next[target].append(rng, id));
                    next[target].end += 1;
                }
                self.attempt("atomic", next, |_| write.commit().unwrap()[0] == end);
            }
            10..12 => {
                let Some(offset) = unacknowledged else { return };
                model.position = offset + 1;
                self.attempt("ack", next, |_| consumer.ack(offset).map(|()| true).unwrap());
            }
            12..14 => {
                let offset = rng.u64(log.start_offset().min(floor)..=floor);
                model.records.retain(|it, _| *it >= offset);
                self.attempt("trim", next, |_| log.trim(offset).map(|()| true).unwrap());
            }
            14..16 => {
                let lowest = if index == QUEUE { floor } else { log.start_offset() };
                self.truncate(index, rng.u64(lowest.max(end.saturating_sub(25))..=end), next);
            }
            16 if index == PLAIN => {
                let offset = rng.u64(..end + 50);
                *model = Model { end: offset, position: offset, ..Model::default() };
                self.attempt("restart", next, |_| log.restart_at(offset).map(|()| true).unwrap());
                consumer.seek(offset).unwrap();
            }
            17 => self.store.run_maintenance().unwrap(),
            _ => self.check_reads(index),
        }
        assert_eq!(self.read(index).describe(index), self.models[index].describe(index));
        assert_eq!(log.end_offset(), self.models[index].end);
    }

    fn truncate(&mut self, index: usize, offset: u64, mut next: Vec<Model>) {
        let model = &mut next[index];
        let transaction = |offset: u64| model.records.get(&offset).map(|it| it.1);
        let (before, after) = (transaction(offset.wrapping_sub(1)), transaction(offset));
        let is_at_end = offset == model.end;
        model.records.retain(|it, _| *it < offset);
        (model.end, model.position) = (offset, model.position.min(offset));
        self.attempt("truncate", next, |world| {
            let is_tiered = index == TIERED && cfg!(feature = "tiered");
            let error = world.logs[index].truncate(offset).err();
            // A queue's trim can pass the offset, if only markers follow it.
            assert!(
                error.as_ref().is_none_or(|it| it.kind() == ErrorKind::InvalidInput
                    || (index == QUEUE && it.kind() == ErrorKind::OutOfRange)),
                "{error:?}"
            );
            if is_tiered || (before.is_some_and(|it| it != 0) && index != QUEUE) {
                assert!(error.is_some(), "{offset} {before:?} {after:?}");
            } else if is_at_end || (index != TABLE && (before == Some(0) || after == Some(0))) {
                assert!(error.is_none(), "{error:?}");
            }
            error.is_none()
        });
    }

    /// Repeats the seek that a kill can separate from a restart.
    fn finish_restart(&self) {
        let (log, consumer) = (&self.logs[PLAIN], &self.consumers[PLAIN]);
        consumer.seek(consumer.position().max(log.start_offset())).unwrap();
    }

    fn check_reads(&self, index: usize) {
        let (log, view) = (&self.logs[index], self.models[index].view(index));
        if index == TABLE {
            for (offset, entry) in view {
                assert_eq!(entry_of(&log.latest([entry.0]).unwrap().unwrap()), (offset, entry));
            }
            return;
        }
        assert_eq!(log.last(view.len()).unwrap().iter().map(entry_of).collect::<Vec<_>>(), view);
        if index == PLAIN {
            let other = Store::open_read_only(self.store.path()).unwrap().log("plain").unwrap();
            assert_eq!(
                other.last(usize::MAX).unwrap().iter().map(entry_of).collect::<Vec<_>>(),
                view
            );
            assert_eq!(log.verify().unwrap(), []);
        }
    }
}

/// Returns whether the records are as a kill during a truncation may leave them.
fn is_partly_truncated(name: &str, actual: &str, before: &str, after: &str) -> bool {
    let records = |state: &str| -> Vec<String> {
        state.split('|').map(|log| log.split('=').nth(1).unwrap_or("").to_owned()).collect()
    };
    let states = records(actual).into_iter().zip(records(before)).zip(records(after));
    name == "truncate"
        && states.into_iter().all(|((it, old), new)| {
            old == it || new == it || (old.starts_with(&it) && it.starts_with(&new))
        })
}

#[test]
fn random_calls_and_kills_match_the_model() {
    if let Some(seed) = child_argument() {
        let (mut rng, mut world) =
            (Rng::with_seed(seed.parse().unwrap()), World::open(".".as_ref()));
        println!("now open {}", describe(&world.models));
        for _ in 0..10_000 {
            world.step(&mut rng);
            if rng.u8(..60) == 0 {
                let expected = describe(&world.models);
                drop(world);
                world = World::open(".".as_ref());
                assert_eq!(describe(&world.models), expected);
            }
        }
        return;
    }
    let seed = std::env::var("MODEL_SEED").map_or(1, |it| it.parse().unwrap());
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::with_seed(seed));
    for _ in 0..25 {
        let test = "model::random_calls_and_kills_match_the_model";
        let mut command = child(test, dir.path(), &rng.u64(..).to_string());
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut output =
            output.filter(|line| line.ends_with('|') && line.matches('|').count() == 4);
        let count = rng.usize(2..160);
        let mut lines: Vec<_> = output.by_ref().take(count).collect();
        std::thread::sleep(Duration::from_micros(rng.u64(..3_000)));
        process.kill().unwrap();
        lines.extend(output);
        assert_eq!(process.wait().unwrap().code(), None, "the child failed");

        let world = World::open(dir.path());
        let actual = describe(&world.models);
        let parts = |line: &String| line.splitn(3, ' ').map(str::to_owned).collect::<Vec<_>>();
        let last = parts(lines.last().unwrap());
        let before = parts(lines.iter().rfind(|line| line.starts_with("now")).unwrap());
        let is_expected = actual == last[2] || actual == before[2];
        assert!(
            is_expected
                || (last[0] == "try"
                    && is_partly_truncated(&last[1], &actual, &before[2], &last[2])),
            "{last:?}\n{before:?}\n{actual}"
        );
        if last[1] == "restart" {
            world.finish_restart();
        }
        let health = world.store.health();
        assert!(health.is_healthy(), "{last:?}: {health}");
    }
}

#[test]
fn a_restart_without_its_seek_is_unhealthy_until_the_consumer_seeks() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::open(dir.path());
    world.logs[PLAIN].append(Model::default().append(&mut Rng::with_seed(1), 0)).unwrap();
    world.logs[PLAIN].restart_at(50).unwrap();
    drop(world);

    let world = World::open(dir.path());
    let health = world.store.health().to_string();
    assert!(health.contains("log `plain`: consumer `c` has lost records"), "{health}");
    world.finish_restart();
    assert!(world.store.health().is_healthy());
}
