//! Runs random programs of managers and standalone logs on one directory. Whatever a log deletes, a
//! key that is still named must allow it.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_log_manager::{
    BrokerConfig, Durability, Log, LogConfig, LogManager, NewLog, SimpleRecord, Timestamp,
};
use fastrand::Rng;

type Outcome = Result<(), Box<dyn std::error::Error>>;
type Keys = BTreeMap<&'static str, &'static str>;

const HOUR_MS: i64 = 3_600_000;
const KEYS: [(&str, &[&str]); 5] = [
    ("cleanup.policy", &["delete", "compact", "compact,delete"]),
    ("retention.ms", &["-1", "3600000", "2592000000"]),
    ("retention.bytes", &["-1", "0"]),
    ("min.compaction.lag.ms", &["0", "60000"]),
    ("max.message.bytes", &["5000000"]),
];

/// The model: a topic's keys over the named defaults, and no limit without a name.
fn allows_deletion(own: &Keys, defaults: &Keys, age_ms: i64) -> bool {
    let value = |key| own.get(key).or_else(|| defaults.get(key)).copied();
    let limit = |key| value(key).and_then(|it| it.parse::<i64>().ok()).filter(|it| *it >= 0);
    value("cleanup.policy") != Some("compact")
        && (limit("retention.bytes").is_some()
            || limit("retention.ms").is_some_and(|it| age_ms > it))
}

#[test]
fn only_a_named_key_deletes() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, count): (u64, _) = (number("MODEL_SEED", 1), number("HANDOVER_HISTORIES", 24));
    let (mut faults, mut deletions) = (Vec::new(), 0);
    for seed in first..first + count {
        let mut world = World {
            rng: Rng::with_seed(seed),
            disk: tempfile::tempdir().unwrap(),
            clock: Arc::new(ManualClock::new(SystemClock.now())),
            defaults: Keys::new(),
            topics: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            is_damaged: false,
            deletions: 0,
            steps: Vec::new(),
        };
        if let Err(error) = (0..10).try_for_each(|run| world.run(run)) {
            faults.push(format!("seed {seed}: {error}\n    {}", world.steps.join("; ")));
        }
        deletions += world.deletions;
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(deletions >= count, "only {deletions} passes have deleted records");
}

struct World {
    rng: Rng,
    disk: tempfile::TempDir,
    clock: Arc<ManualClock>,
    /// The defaults that the last manager has named.
    defaults: Keys,
    topics: BTreeMap<&'static str, Keys>,
    /// The arrival of each partition's records, by offset.
    arrivals: BTreeMap<String, Vec<i64>>,
    /// Whether a file was damaged, after which a log may keep more than the model.
    is_damaged: bool,
    deletions: u64,
    steps: Vec<String>,
}

impl World {
    fn keys(&mut self) -> Keys {
        let count = self.rng.usize(..3);
        let keys = self.rng.choose_multiple(KEYS, count).into_iter();
        keys.map(|(key, values)| (key, *self.rng.choice(values).unwrap())).collect()
    }

    /// Runs one program. The first is a manager.
    fn run(&mut self, run: usize) -> Outcome {
        let partition = self.rng.choice(self.arrivals.keys()).cloned();
        match (self.rng.u8(..8), partition) {
            (0, Some(partition)) => self.damage(&partition),
            (1 | 2, Some(partition)) => {
                self.steps.push(format!("open {partition} alone"));
                let options = Log::options().clock(self.clock.clone());
                let log = options
                    .durability(Durability::PageCache)
                    .open(self.disk.path().join(partition))?;
                self.work(&log)?;
                Ok(log.close().map(drop)?)
            }
            _ => self.serve(run),
        }
    }

    fn damage(&mut self, partition: &str) -> Outcome {
        let path = self.disk.path().join(partition).join(StoredConfig::FILE_NAME);
        let Ok(mut bytes) = fs::read(&path) else { return Ok(()) };
        let at = self.rng.usize(..bytes.len().max(1));
        let kind = self.rng.u8(..3);
        self.steps.push(format!("damage {kind} to the config of {partition} at {at}"));
        self.is_damaged = true;
        match (kind, bytes.get_mut(at)) {
            (0, Some(byte)) => *byte ^= 1 << self.rng.u8(..8),
            (1, _) => bytes.truncate(at),
            _ => return Ok(fs::remove_file(path)?),
        }
        Ok(fs::write(path, bytes)?)
    }

    fn serve(&mut self, run: usize) -> Outcome {
        if run == 0 || self.rng.bool() {
            self.defaults = self.keys();
        }
        self.steps.push(format!("manager with {:?}", self.defaults));
        let defaults = LogConfig::from_properties(self.defaults.clone())?;
        let config = BrokerConfig::builder().log_dirs(vec![self.disk.path().into()]);
        let options = LogManager::options(config.log_defaults(defaults).build()?);
        let (manager, _) =
            options.clock(self.clock.clone()).durability(Durability::PageCache).start()?;
        let topic = self.rng.choice(["a", "b"]).unwrap();
        let keys = self.keys();
        if let Some(own) = self.topics.get_mut(topic) {
            let changes: Vec<_> =
                keys.into_iter().map(|it| (it.0, self.rng.bool().then_some(it.1))).collect();
            self.steps.push(format!("alter {topic}: {changes:?}"));
            manager.alter_topic_config(topic, changes.clone())?;
            for (key, value) in changes {
                own.remove(key);
                own.extend(value.map(|it| (key, it)));
            }
        } else {
            self.steps.push(format!("create {topic}: {keys:?}"));
            manager.create_topic(topic, self.rng.i32(1..3), keys.clone(), &NewLog::new())?;
            self.topics.insert(topic, keys);
        }
        manager.partitions().iter().try_for_each(|it| self.work(&manager.log(it)?))?;
        Ok(manager.stop(None).map(drop)?)
    }

    /// Appends a record with a useless timestamp, lets time pass, and applies retention.
    fn work(&mut self, log: &Log) -> Outcome {
        log.append_records(&[SimpleRecord::new().key(b"k").timestamp(Timestamp::new(0))])?;
        log.roll()?;
        let arrivals = self.arrivals.entry(log.name().into()).or_default();
        arrivals.push(self.clock.now().get());
        self.clock.advance_ms(self.rng.choice([0, 2 * HOUR_MS, 1000 * HOUR_MS]).unwrap());
        let before = usize::try_from(log.log_start_offset().get())?;
        log.delete_old_segments()?;
        let after = usize::try_from(log.log_start_offset().get())?;
        self.deletions += u64::from(after > before);
        let own = &self.topics[&log.name()[..1]];
        let is_allowed =
            |it: &i64| allows_deletion(own, &self.defaults, self.clock.now().get() - it);
        if !arrivals[before..after].iter().all(is_allowed) {
            return Err(
                format!("{} deletes {before}..{after}, which no key allows", log.name()).into()
            );
        }
        let is_certain = !self.is_damaged && log.unknown_config().is_none();
        if is_certain && arrivals.get(after).is_some_and(is_allowed) {
            return Err(format!("{} ignores the limit at offset {after}", log.name()).into());
        }
        Ok(())
    }
}
