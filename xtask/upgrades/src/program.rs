//! Programs that take turns on one log directory, with fixed settings.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

pub type Keys = BTreeMap<String, String>;

pub const POLICY: &str = "cleanup.policy";
pub const TIME: &str = "retention.ms";
pub const SIZE: &str = "retention.bytes";
pub const HOUR_MS: i64 = 3_600_000;

const PARTITIONS: [&str; 6] = ["a-0", "a-0", "a-0", "a-0", "a-1", "b-0"];
const TIMES: &[&str] = &["-1", "1000", "3600000", "604800000", "2592000000"];
/// A size limit deletes everything or nothing, so keeping one record never expels another.
const KEYS: [(&str, &[&str]); 7] = [
    (POLICY, &["delete", "compact", "compact,delete"]),
    (TIME, TIMES),
    (TIME, TIMES),
    (SIZE, &["-1", "0", "900000000"]),
    ("delete.retention.ms", &["1000", "259200000"]),
    ("min.compaction.lag.ms", &["0", "86400000"]),
    ("max.message.bytes", &["5000000"]),
];

#[derive(Debug, Serialize, Deserialize)]
pub struct Program {
    pub name: String,
    /// The age of every record. With mixed ages, merging segments would postpone retention.
    pub age_ms: i64,
    pub runs: Vec<Run>,
    /// Each number of runs after which the subject takes over from the baseline.
    pub upgrades_at: Vec<usize>,
}

/// Opens or creates a partition, changes its config, appends to it, and cleans all open logs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Run {
    pub owner: Owner,
    pub partition: String,
    pub change: Option<Change>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Owner {
    /// A manager, with the keys that it declares for the topic `a`.
    Manager { defaults: Keys, declared: Keys },
    /// A standalone log, with or without a config.
    Log(Option<Keys>),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Change {
    Set(Keys),
    Unset(String),
    Reset,
}

impl Program {
    pub fn random(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        // A setup run names more defaults than the service. No default gets another value.
        let mut defaults = keys(rng, 3);
        let mut service = defaults.clone();
        service.retain(|_, _| rng.u8(..3) > 0);
        let declared = if rng.u8(..4) == 0 { keys(rng, 2) } else { Keys::new() };
        let configs = [Some(keys(rng, 2)), Some(keys(rng, 2)), Some(Keys::new()), None];
        let mut runs = Vec::new();
        for _ in 0..rng.usize(1..=6) {
            let owner = if rng.u8(..5) < 2 {
                let defaults = std::mem::replace(&mut defaults, service.clone());
                Owner::Manager { defaults, declared: declared.clone() }
            } else {
                Owner::Log(pick(rng, &configs))
            };
            let change = match rng.u8(..12) {
                0..3 => Some(Change::Set(keys(rng, 2))),
                3 => Some(Change::Unset(pick(rng, &KEYS).0.into())),
                4 => Some(Change::Reset),
                _ => None,
            };
            runs.push(Run { owner, partition: pick(rng, &PARTITIONS).into(), change });
        }
        // The last program is upgraded, and keeps its settings.
        let (old_runs, last) = (runs.len(), runs[runs.len() - 1].owner.clone());
        let is_manager = |owner: &Owner| matches!(owner, Owner::Manager { .. });
        let own = runs[old_runs - 1].partition.clone();
        for _ in 0..2 {
            let partition = if is_manager(&last) { pick(rng, &PARTITIONS) } else { &own };
            runs.push(Run { owner: last.clone(), partition: partition.into(), change: None });
        }
        // Release 8 has other rules for a handover between a manager and a standalone log, which
        // `prop_handover` checks against a model.
        let has_handover = runs.iter().any(|it| is_manager(&it.owner) != is_manager(&last));
        let upgrades_at = if has_handover { vec![old_runs] } else { vec![old_runs, 0] };
        let age_ms = pick(rng, &[60_000, 2 * HOUR_MS, 2 * HOUR_MS, 240 * HOUR_MS, 960 * HOUR_MS]);
        Self { name: format!("seed {seed}"), age_ms, runs, upgrades_at }
    }
}

fn keys(rng: &mut Rng, most: usize) -> Keys {
    let count = rng.usize(1..=most);
    let keys = rng.choose_multiple(KEYS, count).into_iter();
    keys.map(|(key, values)| (key.into(), pick(rng, values).into())).collect()
}

fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())].clone()
}
