//! Hands one directory between a manager, a standalone log, `load` and `clean`.
//!
//! A record may disappear only by a rule that a caller named.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_cleaner::{CleanOptions, clean, clean_log};
use alluvium_log_manager::recovery::{LoadConfig, LoadedLog, load};
use alluvium_log_manager::tasks::{Clock, Inline, ManualClock};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, LeaderRequest, Log, LogConfig, LogManager, NewLog,
    ReadOptions, SimpleRecord, Timestamp, TopicPartition,
};
use alluvium_record_format::{BatchBuilder, BatchSettings};
use alluvium_segment::{DirLock, FilePool, PartitionDir};
use fastrand::Rng;
use tempfile::TempDir;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const DAY_MS: i64 = 86_400_000;
const TIMES: &[&str] = &["-1", "-1", "86400000", "604800000", "2592000000"];
const KEYS: [(&str, &[&str]); 5] = [
    ("retention.ms", TIMES),
    ("retention.bytes", &["-1", "900000000", "900000000", "0"]),
    ("cleanup.policy", &["delete", "delete", "compact", "compact,delete"]),
    ("max.message.bytes", &["5000000"]),
    ("segment.bytes", &["2000000"]),
];

#[test]
fn a_record_disappears_only_by_a_rule_that_a_caller_named() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, count): (u64, _) = (number("MODEL_SEED", 1), number("HANDOVER_HISTORIES", 40));
    let fault = |seed| {
        let mut world = World::new(seed);
        let error = world.run().err()?;
        Some(format!("seed {seed}: {error}\n    {}", world.steps.join("; ")))
    };
    let faults: Vec<_> = (first..first + count).filter_map(fault).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// What the callers have done to one incarnation of the topic.
#[derive(Default)]
struct Model {
    /// The key and timestamp of each record, by offset.
    records: BTreeMap<i64, (u8, i64)>,
    end: i64,
    named: BTreeMap<&'static str, &'static str>,
    /// The default retention of the last manager.
    default_ms: i64,
    last_change: String,
    /// Whether `clean` has made the config unknown. It stores no limit until it has a policy.
    was_unknown: bool,
}

impl Model {
    fn policy(&self) -> &str {
        self.named.get("cleanup.policy").unwrap_or(&"delete")
    }

    fn has_expired(&self, offset: i64, now: i64) -> bool {
        let limit = self.named.get("retention.ms").map_or(self.default_ms, |it| limit_ms(it));
        let is_over_size = self.named.get("retention.bytes") == Some(&"0");
        self.policy().contains("delete") && (is_over_size || now - self.records[&offset].1 > limit)
    }

    fn is_superseded(&self, offset: i64) -> bool {
        self.records.range(offset + 1..).any(|(_, later)| later.0 == self.records[&offset].0)
    }

    /// Compares the log with the model, and drops the records that `step` may have deleted.
    fn check(&mut self, log: &Log, step: &str, may_delete: impl Fn(&Self, i64) -> bool) -> Outcome {
        log.advance_high_watermark()?;
        let offsets = log
            .reader(ReadOptions::new().isolation(Isolation::LogEnd))
            .into_iter()
            .map(|it| Ok(it?.offset.get()));
        let found = offsets.collect::<Outcome<Vec<_>>>()?;
        let is_lost = |it: &&i64| !found.contains(it) && !may_delete(self, **it);
        if let Some(offset) = self.records.keys().find(is_lost) {
            return Err(
                format!("{step} loses a record after {}: {offset}", self.last_change).into()
            );
        }
        if let Some(offset) = found.iter().find(|it| !self.records.contains_key(it)) {
            return Err(format!("{step} revives a deleted record: {offset}").into());
        }
        if log.log_end_offset().get() != self.end {
            return Err(format!("{step} moves the end offset to {}", log.log_end_offset()).into());
        }
        self.records.retain(|offset, _| found.contains(offset));
        Ok(())
    }
}

fn limit_ms(text: &str) -> i64 {
    if text == "-1" { i64::MAX } else { text.parse().unwrap() }
}

struct World {
    rng: Rng,
    disk: TempDir,
    clock: Arc<ManualClock>,
    is_sole: bool,
    has_had_manager: bool,
    model: Model,
    steps: Vec<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, disk) = (Rng::with_seed(seed), tempfile::tempdir().unwrap());
        let clock = Arc::new(ManualClock::new(Timestamp::new(1_700_000_000_000)));
        let model = Model { default_ms: i64::MAX, ..Model::default() };
        Self {
            is_sole: rng.bool(),
            has_had_manager: false,
            rng,
            disk,
            clock,
            model,
            steps: Vec::new(),
        }
    }

    fn run(&mut self) -> Outcome {
        for _ in 0..6 {
            if self.rng.bool() { self.manager() } else { self.standalone() }?;
            match self.rng.u8(..5) {
                0 => self.lower_crates()?,
                1 if self.is_sole => self.load_corrupt_copy()?,
                _ => {}
            }
        }
        // Keeping every record would satisfy the other checks.
        let config = self.open(self.disk.path())?.config().to_properties();
        let stored = if self.model.was_unknown { &KEYS[2..3] } else { &KEYS[..3] };
        let mut rules = stored.iter().filter_map(|it| self.model.named.get_key_value(it.0));
        let ignored = rules.find(|(key, value)| config[**key] != **value);
        ignored.map_or(Ok(()), |it| Err(format!("{it:?} is no longer in effect").into()))
    }

    fn manager(&mut self) -> Outcome {
        let default = self.rng.choice(TIMES).filter(|_| self.rng.bool()).copied();
        self.steps.push(format!("manager with {default:?}"));
        let dirs = [("log.dirs", self.disk.path().to_str().unwrap())];
        let keys = dirs.into_iter().chain(default.map(|it| ("log.retention.ms", it)));
        let options = LogManager::options(BrokerConfig::from_properties(keys)?.0);
        let mut options = options.clock(self.clock.clone()).background(Arc::new(Inline::default()));
        let default_ms = default.map_or(i64::MAX, limit_ms);
        if self.is_new() && self.is_sole {
            options = options.copies(Copies::Sole);
        }
        (self.model.default_ms, self.has_had_manager) = (default_ms, true);
        let is_declared = self.rng.u8(..4) == 0;
        if is_declared {
            options = options.topic("t", self.config("a manager"));
        }
        let (manager, name) = (options.start()?.0, TopicPartition::new("t", 0));
        let mut log = manager.get_or_create(&name, &NewLog::new())?;
        self.work(&log, "a manager")?;
        if !is_declared && self.rng.u8(..4) == 0 {
            self.steps.push("re-create".into());
            manager.delete(&name)?;
            log = manager.get_or_create(&name, &NewLog::new())?;
            // A marker in the partition directory is deleted with it.
            self.is_sole = log.copies().is_sole();
            self.model =
                Model { default_ms, last_change: "a re-creation".into(), ..Model::default() };
            self.work(&log, "a manager")?;
        }
        self.end_session(|| Ok(manager.stop(None).map(drop)?))
    }

    fn standalone(&mut self) -> Outcome {
        self.steps.push("standalone".into());
        let mut options = self.options();
        if self.is_new() && self.is_sole {
            options = options.copies(Copies::Sole);
        }
        if self.rng.bool() {
            self.model.named.retain(|key, _| self.has_had_manager || !key.starts_with("retention"));
            options = options.config(self.config("a log"));
        }
        let log = options.open(partition(self.disk.path()))?;
        self.work(&log, "a log")?;
        self.end_session(|| Ok(log.close().map(drop)?))
    }

    fn is_new(&self) -> bool {
        !partition(self.disk.path()).exists()
    }

    /// Returns a config that names one or two keys.
    fn config(&mut self, owner: &str) -> LogConfig {
        let count = self.rng.usize(1..=2);
        let keys = self.rng.choose_multiple(KEYS, count).into_iter();
        let named: BTreeMap<_, _> =
            keys.map(|it| (it.0, *self.rng.choice(it.1).unwrap())).collect();
        self.steps.push(format!("{named:?}"));
        self.model.last_change = format!("{owner} sets {:?}", named.keys());
        self.model.named.extend(&named);
        LogConfig::from_properties(named).unwrap()
    }

    fn work(&mut self, log: &Log, owner: &str) -> Outcome {
        self.model.check(log, "opening", |_, _| false)?;
        for _ in 0..6 {
            let policy = log.config().cleanup_policy();
            match self.rng.u8(..9) {
                0 => log.alter_config(self.config(owner))?,
                1 if policy.deletes() => {
                    let offset = self.rng.i64(log.log_start_offset().get()..=self.model.end);
                    self.steps.push(format!("delete below {offset}"));
                    log.delete_records(Some(offset.into()))?;
                    log.flush(true)?;
                    self.model.records.retain(|it, _| *it >= offset);
                }
                2 if policy.compacts() => {
                    self.steps.push("compact".into());
                    clean_log(log)?;
                    let compacts = self.model.policy().contains("compact");
                    self.model
                        .check(log, "compaction", |it, at| compacts && it.is_superseded(at))?;
                }
                3 | 4 => {
                    let days = self.rng.choice([0, 2, 8, 40]).unwrap();
                    self.steps.push(format!("retention after {days} days"));
                    self.clock.advance_ms(days * DAY_MS);
                    log.delete_old_segments()?;
                    self.model
                        .check(log, "retention", |it, at| it.has_expired(at, log.now().get()))?;
                }
                _ => self.append(log)?,
            }
        }
        Ok(())
    }

    fn append(&mut self, log: &Log) -> Outcome {
        for _ in 0..3 {
            let (key, mut batch) =
                (self.rng.u8(..3), BatchBuilder::new(BatchSettings::new(0.into())));
            batch.append(&SimpleRecord::new().timestamp(log.now()).key(&[key]).value(b"value"))?;
            log.append_as_leader(batch.finish_mut()?, LeaderRequest::new(0.into()))?;
            self.model.records.insert(self.model.end, (key, log.now().get()));
            self.model.end += 1;
        }
        self.steps.push(format!("append to {}", self.model.end));
        if self.rng.bool() {
            log.roll()?;
        }
        Ok(log.advance_high_watermark().map(drop)?)
    }

    /// Closes the owner, or continues on the files that a kill would leave.
    fn end_session(&mut self, close: impl FnOnce() -> Outcome) -> Outcome {
        let killed = self.rng.bool().then(|| self.copy());
        close()?;
        if let Some(disk) = killed {
            self.steps.push("kill".into());
            self.disk = disk;
        }
        Ok(())
    }

    fn lower_crates(&mut self) -> Outcome {
        self.steps.push("load and clean".into());
        let loaded = self.load(self.disk.path())?;
        if let Some((first, _)) = self.model.records.first_key_value()
            && loaded.log_start_offset.get() > *first
        {
            return Err(format!("`load` starts at {}", loaded.log_start_offset).into());
        }
        let [from, to] = [0, loaded.segments.len() - 1].map(|it| loaded.segments[it].base_offset());
        // A refusal is a valid result.
        drop(clean(&loaded.segments, &CleanOptions::new(from, to, self.clock.now())));
        drop(loaded);
        // Without a named policy, the call itself asks for compaction.
        let compacts = self.model.named.get("cleanup.policy") != Some(&"delete");
        let log = self.open(self.disk.path())?;
        let has_config = partition(self.disk.path()).join("alluvium-config.properties").exists();
        self.model.was_unknown |=
            !has_config && log.config().to_properties()["cleanup.policy"].is_empty();
        self.model.check(&log, "`clean`", |it, at| compacts && it.is_superseded(at))
    }

    /// Flips a bit in a copy of the flushed log. `load` must refuse it or keep its end offset.
    fn load_corrupt_copy(&mut self) -> Outcome {
        let copy = self.copy();
        self.open(copy.path())?.close()?;
        let is_filled = |it: &PathBuf| {
            it.extension().is_some_and(|it| it == "log") && it.metadata().unwrap().len() > 0
        };
        if let Some(first) =
            testkit::files_below(&partition(copy.path())).into_iter().find(is_filled)
        {
            testkit::flip_last(&first);
            if self.load(copy.path()).is_ok_and(|it| it.log_end_offset.get() != self.model.end) {
                return Err("`load` truncates an only copy".into());
            }
        }
        Ok(())
    }

    fn load(&self, disk: &Path) -> Outcome<LoadedLog> {
        let dir =
            PartitionDir::open(&partition(disk), &DirLock::acquire(disk)?, &FilePool::new(16))?;
        Ok(load(&dir, &LoadConfig::new(self.clock.now()), &mut |_| ControlFlow::Continue(()))?)
    }

    fn open(&self, disk: &Path) -> Outcome<Log> {
        Ok(self.options().open(partition(disk))?)
    }

    fn options(&self) -> alluvium_log_manager::LogOptions {
        Log::options().clock(self.clock.clone()).background(Arc::new(Inline::default()))
    }

    fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        testkit::copy_dir(self.disk.path(), copy.path(), |_| true);
        copy
    }
}

fn partition(disk: &Path) -> PathBuf {
    disk.join("t-0")
}
