//! Hands topics between managers with changing defaults and standalone logs, and compares every
//! key with a plain map of overrides.
//!
//! `cargo xtask handover --release` runs this file against 1da2cb2f, so it uses only that release's
//! API and no other test module.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_log_manager::{
    BrokerConfig, Log, LogConfig, LogManager, NewLog, StoredConfig, TopicPartition,
};
use fastrand::Rng;
use tempfile::TempDir;

type Outcome = Result<(), Box<dyn std::error::Error>>;
type Keys = BTreeMap<&'static str, &'static str>;

/// Each key's values. The first is Kafka's default.
const KEYS: [(&str, &[&str]); 9] = [
    ("cleanup.policy", &["delete", "compact", "compact", "compact,delete"]),
    ("retention.ms", &["604800000", "-1", "3600000", "2592000000"]),
    ("retention.bytes", &["-1", "1000000", "9000000"]),
    ("delete.retention.ms", &["86400000", "1000", "259200000"]),
    ("min.compaction.lag.ms", &["0", "60000"]),
    ("flush.messages", &["9223372036854775807", "1"]),
    ("segment.bytes", &["1073741824", "2000000"]),
    ("compression.type", &["producer", "zstd"]),
    ("local.retention.ms", &["-2", "5000"]),
];

#[test]
fn a_config_is_its_overrides_over_the_current_defaults() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, count): (u64, _) = (number("MODEL_SEED", 1), number("HANDOVER_HISTORIES", 24));
    let fault = |seed| {
        let (rng, disk) = (Rng::with_seed(seed), tempfile::tempdir().unwrap());
        let mut world = World { rng, disk, topics: BTreeMap::new(), steps: Vec::new() };
        let error = world.run().err()?;
        Some(format!("seed {seed}: {error}\n    {}", world.steps.join("; ")))
    };
    let faults: Vec<_> = (first..first + count).filter_map(fault).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[derive(Default)]
struct Topic {
    defaults: Keys,
    overrides: Keys,
    partitions: i32,
}

impl Topic {
    /// Takes the defaults that a program names, and keeps its policy and its longer limits.
    fn restart(&mut self, named: &Keys) {
        let limit = |text: &str| text.parse().unwrap_or(u64::MAX);
        self.defaults.retain(|key, value| {
            KEYS[..5].iter().any(|it| it.0 == *key && limit(value) >= limit(it.1[0]))
        });
        self.defaults.extend(named);
    }

    fn check(&self, log: &Log, step: &str) -> Outcome {
        let keys: Keys = self.defaults.clone().into_iter().chain(self.overrides.clone()).collect();
        let [expected, found] =
            [LogConfig::from_properties(keys)?, log.config()].map(|it| it.to_properties());
        let mut keys = expected.keys().chain(found.keys());
        let Some(key) = keys.find(|it| expected.get(*it) != found.get(*it)) else { return Ok(()) };
        let kind = if self.overrides.contains_key(key) { "override" } else { "default" };
        let values = (log.name(), found.get(key), expected.get(key));
        Err(format!("{step} ignores the {kind} of {key}: {values:?}").into())
    }
}

struct World {
    rng: Rng,
    disk: TempDir,
    topics: BTreeMap<&'static str, Topic>,
    steps: Vec<String>,
}

impl World {
    fn run(&mut self) -> Outcome {
        if self.rng.u8(..4) == 0 {
            self.topics.insert("a", Topic { partitions: 1, ..Topic::default() });
            self.standalone("a")?;
            self.standalone("a")?;
        }
        let mut defaults = Keys::new();
        for _ in 0..4 {
            if self.rng.u8(..4) > 0 {
                defaults = self.keys(4);
            }
            self.manager(&defaults)?;
            // A standalone log would change only its own partition.
            if self.topics.get("a").is_some_and(|it| it.partitions == 1) && self.rng.bool() {
                self.standalone("a")?;
            }
        }
        Ok(())
    }

    fn manager(&mut self, defaults: &Keys) -> Outcome {
        self.steps.push(format!("manager with {defaults:?}"));
        let config = BrokerConfig::builder().log_dirs(self.dirs().into());
        let config = config.log_defaults(LogConfig::from_properties(defaults.clone())?);
        let manager = LogManager::start(config.build()?)?;
        self.topics.values_mut().for_each(|it| it.restart(defaults));
        let mut step = "a restart";
        for _ in 0..5 {
            self.check(&manager, step)?;
            step = self.change(&manager, defaults)?;
        }
        self.check(&manager, step)?;
        Ok(self.rng.bool().then(|| manager.stop(None)).transpose().map(drop)?)
    }

    fn change(
        &mut self,
        manager: &LogManager,
        defaults: &Keys,
    ) -> Result<&'static str, Box<dyn std::error::Error>> {
        let name = self.rng.choice(["a", "a", "b", "c"]).unwrap();
        let new = Topic { defaults: defaults.clone(), ..Topic::default() };
        let topic = self.topics.entry(name).or_insert(new);
        let step = match (topic.partitions, self.rng.u8(..8)) {
            (0, _) | (_, 0) => {
                let partition = TopicPartition::new(name, topic.partitions);
                manager.get_or_create(&partition, &NewLog::new())?;
                topic.partitions += 1;
                if topic.partitions == 1 { "a new topic" } else { "a new partition" }
            }
            (_, 1) => {
                self.topics.remove(name);
                manager.delete_topic(name).map(|()| "a deletion")?
            }
            (_, 2) => {
                topic.overrides.clear();
                manager.try_set_topic_config(name, LogConfig::default()).map(|()| "a reset")?
            }
            _ => manager.alter_topic_config(name, self.alter(name)).map(|()| "a change")?,
        };
        self.steps.push(format!("{step} of {name}"));
        Ok(step)
    }

    fn check(&self, manager: &LogManager, step: &str) -> Outcome {
        let check = |it: &TopicPartition| self.topics[it.topic()].check(&manager.log(it)?, step);
        manager.partitions().iter().try_for_each(check)
    }

    fn standalone(&mut self, name: &str) -> Outcome {
        self.steps.push(format!("open {name}"));
        let [first, second] = self.dirs().map(|it| it.join(format!("{name}-0")));
        let dir = if second.exists() { second } else { first };
        // Only a stored config tells a standalone log all of the manager's defaults.
        if !StoredConfig::exists(&dir) {
            self.topics.get_mut(name).unwrap().restart(&Keys::new());
        }
        let log = Log::open(dir, LogConfig::default())?;
        self.topics[name].check(&log, "`Log::open`")?;
        log.alter_config(self.alter(name))?;
        self.topics[name].check(&log, "a change")
    }

    /// Sets and unsets random keys in the model, and returns the changes.
    fn alter(&mut self, name: &str) -> Vec<(&'static str, Option<&'static str>)> {
        let (set, overrides) = (self.keys(2), &mut self.topics.get_mut(name).unwrap().overrides);
        let unset: Vec<_> = overrides.keys().copied().filter(|_| self.rng.bool()).collect();
        overrides.retain(|key, _| !unset.contains(key));
        overrides.extend(&set);
        self.steps.push(format!("unset {unset:?}, set {set:?}"));
        let set = set.into_iter().map(|(key, value)| (key, Some(value)));
        unset.into_iter().map(|key| (key, None)).chain(set).collect()
    }

    fn keys(&mut self, most: usize) -> Keys {
        let count = self.rng.usize(..=most);
        let keys = self.rng.choose_multiple(KEYS, count).into_iter();
        keys.map(|it| (it.0, *self.rng.choice(it.1).unwrap())).collect()
    }

    fn dirs(&self) -> [PathBuf; 2] {
        ["d1", "d2"].map(|it| self.disk.path().join(it))
    }
}
