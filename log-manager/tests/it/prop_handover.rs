//! Hands topics between managers with changing defaults and standalone logs, and compares every
//! key with a plain map of overrides.

use std::collections::BTreeMap;
use std::path::PathBuf;

use alluvium_log_manager::node::StoredConfig;
use alluvium_log_manager::{
    BrokerConfig, Log, LogConfig, LogManager, LogOptions, NewLog, TopicPartition,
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
        let mut world = World {
            rng,
            disk,
            stored: Default::default(),
            topics: BTreeMap::new(),
            steps: Vec::new(),
        };
        let error = world.run().err()?;
        Some(format!("seed {seed}: {error}\n    {}", world.steps.join("; ")))
    };
    let faults: Vec<_> = (first..first + count).filter_map(fault).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

const POLICY: &str = KEYS[0].0;

/// Returns the value of a deletion key that deletes only what both values delete.
fn safer(key: &str, one: &'static str, other: &'static str) -> &'static str {
    match key {
        POLICY if one.contains(other) => other,
        POLICY if other.contains(one) => one,
        POLICY => "",
        _ => std::cmp::max_by_key(one, other, |it| it.parse().unwrap_or(u64::MAX)),
    }
}

/// Returns the value of each deletion key.
fn deletion(keys: &Keys) -> Keys {
    KEYS[..5].iter().map(|(key, values)| (*key, *keys.get(key).unwrap_or(&values[0]))).collect()
}

/// Raises each limit that the program does not name to its `earlier` value.
fn keep(defaults: &mut Keys, named: &Keys, earlier: &Keys) {
    for (key, value) in deletion(earlier) {
        if key != POLICY && !named.contains_key(key) {
            defaults.insert(key, safer(key, deletion(defaults)[key], value));
        }
    }
}

/// Like [`keep`], for the defaults in a log directory. Under `compact`, no record has expired.
fn keep_stored(defaults: &mut Keys, named: &Keys, stored: &Keys) {
    keep(defaults, named, stored);
    if stored.get(POLICY) == Some(&"compact") && !named.contains_key(POLICY) {
        let limits = KEYS[1..3].iter().filter(|it| !named.contains_key(it.0));
        defaults.extend(limits.map(|it| (it.0, "-1")));
    }
}

/// Returns `defaults` with the earlier policy, unless they have one.
fn with_policy(defaults: &Keys, earlier: &Keys, has_file: bool) -> Keys {
    let kept = earlier.get(POLICY).filter(|it| has_file || **it == "compact");
    kept.map(|it| (POLICY, *it)).into_iter().chain(defaults.clone()).collect()
}

#[derive(Default)]
struct Topic {
    defaults: Keys,
    /// The defaults that a standalone log has stored.
    floors: Keys,
    overrides: Keys,
    partitions: i32,
}

impl Topic {
    /// Takes the defaults of a new topic, and keeps its own policy and its longer limits.
    fn restart(&mut self, named: &Keys, fresh: &Keys, has_file: bool) {
        let mut defaults = with_policy(fresh, &self.defaults, has_file);
        keep(&mut defaults, named, &self.defaults);
        self.defaults = defaults;
    }

    fn floored(&self) -> Keys {
        let defaults = deletion(&self.defaults);
        self.floors.iter().map(|(key, floor)| (*key, safer(key, defaults[key], floor))).collect()
    }

    fn check(&self, log: &Log, step: &str) -> Outcome {
        let layers = [self.defaults.clone(), self.floored(), self.overrides.clone()];
        let keys: Keys = layers.into_iter().flatten().collect();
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
    /// The defaults in each log directory.
    stored: [Keys; 2],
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
        let (mut fresh, dirs) = (defaults.clone(), self.dirs());
        for stored in &self.stored {
            keep_stored(&mut fresh, defaults, stored);
        }
        for (name, topic) in &mut self.topics {
            let has_file =
                dirs.iter().any(|it| StoredConfig::exists(&it.join(format!("{name}-0"))));
            topic.restart(defaults, &fresh, has_file);
        }
        let mut step = "a restart";
        for _ in 0..5 {
            self.check(&manager, step)?;
            step = self.change(&manager, &fresh)?;
        }
        self.check(&manager, step)?;
        for (stored, _) in self.stored.iter_mut().zip(dirs).filter(|it| StoredConfig::exists(&it.1))
        {
            *stored = with_policy(&fresh, stored, false);
        }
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
                topic.floors.clear();
                manager.alter_topic_config(name, LogConfig::default()).map(|()| "a reset")?
            }
            _ => manager
                .alter_topic_config(name, self.alter(name, &Keys::new()))
                .map(|()| "a change")?,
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
        let dirs = self.dirs().map(|it| it.join(format!("{name}-0")));
        let index = usize::from(dirs[1].exists());
        let (dir, stored, named) = (dirs[index].clone(), &self.stored[index], Keys::new());
        let (topic, file) = (self.topics.get_mut(name).unwrap(), dir.join(StoredConfig::FILE_NAME));
        let (before, text) =
            ((topic.defaults.clone(), topic.floors.clone()), std::fs::read(&file).ok());
        let mut own = with_policy(&named, stored, false);
        keep_stored(&mut own, &named, stored);
        let floors = deletion(&own);
        // Only a stored config tells a standalone log all of the manager's defaults.
        if text.is_none() {
            (topic.defaults, topic.floors) = (own, floors.clone());
        } else if !stored.is_empty() {
            keep_stored(&mut topic.defaults, &named, stored);
            for (key, value) in deletion(&topic.defaults) {
                let is_raised = key.starts_with("retention") && value != deletion(&before.0)[key];
                if is_raised && !topic.overrides.contains_key(key) {
                    topic.floors.entry(key).or_insert(value);
                }
            }
        }
        // Without a checkpoint, an empty config would reset the limits of a manager's defaults.
        let is_managed = dir.with_file_name("recovery-point-offset-checkpoint").exists();
        let has_limits = KEYS[1..3].iter().any(|it| deletion(&topic.defaults)[it.0] != it.1[0]);
        let config = (is_managed || !has_limits).then(LogConfig::default);
        let log = config.into_iter().fold(Log::options(), LogOptions::config).open(&dir)?;
        self.topics[name].check(&log, "`Log::open`")?;
        log.alter_config(self.alter(name, &floors))?;
        self.topics[name].check(&log, "a change")?;
        // Defaults that the log has not stored do not outlast it.
        if std::fs::read(&file).ok() == text {
            let topic = self.topics.get_mut(name).unwrap();
            (topic.defaults, topic.floors) = before;
        }
        Ok(())
    }

    /// Sets and unsets random keys in the model, and returns the changes. An unset key gets its
    /// floor from `floors`.
    fn alter(&mut self, name: &str, floors: &Keys) -> Vec<(&'static str, Option<&'static str>)> {
        let (set, topic) = (self.keys(2), self.topics.get_mut(name).unwrap());
        let unset: Vec<_> = topic.overrides.keys().copied().filter(|_| self.rng.bool()).collect();
        if !(set.is_empty() && unset.is_empty()) {
            let limits = topic.floored().into_iter().filter(|it| it.0.starts_with("retention"));
            topic.floors.extend(limits);
        }
        topic.floors.extend(floors.iter().filter(|it| unset.contains(it.0)));
        topic.floors.retain(|key, _| !set.contains_key(key));
        topic.overrides.retain(|key, _| !unset.contains(key));
        topic.overrides.extend(&set);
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
