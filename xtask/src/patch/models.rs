//! Deliberate bugs for the model-based checkers, as patches to the product.

use crate::patch::Patch;
use crate::patch::durability::Fault;

/// A checker that compares the product with a model or with a baseline.
#[derive(Clone, Copy, Debug)]
pub enum Checker {
    Histories,
    Backups,
    /// The handover model of `alluvium-cleaner`.
    Records,
    /// The handover model of `alluvium-log-manager`.
    Configs,
    Upgrades,
    Years,
}

#[derive(Debug)]
pub struct ModelMutant {
    pub fault: Fault,
    /// The checkers that must fail, each with a part of its report.
    pub symptoms: &'static [(Checker, &'static str)],
}

/// Returns the patches of all mutants. They are applied together.
pub fn patches() -> Vec<Patch> {
    MUTANTS.iter().map(|it| it.fault.patch()).collect()
}

pub const MUTANTS: &[ModelMutant] = &[
    ModelMutant {
        fault: Fault {
            name: "double-ack",
            description: "two atomic writes acknowledge the same record",
            file: "store/src/log/consumers/ack.rs",
            old: "let reason = if first < stored {",
            new: "if $on { return Ok(()); } $old",
        },
        symptoms: &[(Checker::Histories, "it is not linearizable")],
    },
    ModelMutant {
        fault: Fault {
            name: "unprotected-consumer",
            description: "compaction removes a tombstone that a consumer has not read",
            file: "store/src/log/deletion/holds.rs",
            old: "all.filter(|it| entries.get(&key::missed_delete(it.0)).is_none())",
            new: "$old.filter(|_| !$on)",
        },
        // The report differs if the key is written again after the missed tombstone.
        symptoms: &[(Checker::Histories, ": a consumer ")],
    },
    ModelMutant {
        fault: Fault {
            name: "pruned-loss",
            description: "a backup prunes the last run that has the records of a loss",
            file: "distributed/tiered/src/archive/prune.rs",
            old: "run.is_partial || losses.remove(&loss)",
            new: "!$on && ($old)",
        },
        symptoms: &[(Checker::Backups, ": Pruned")],
    },
    ModelMutant {
        fault: Fault {
            name: "truncating-load",
            description: "`load` treats an only copy as a replica",
            file: "recovery/src/loader/config.rs",
            old: "Copies::assumed(&recorded.path, false)",
            new: "if $on { Ok(Copies::Replicated) } else { $old }",
        },
        symptoms: &[(Checker::Records, "`load` truncates an only copy")],
    },
    ModelMutant {
        fault: Fault {
            name: "unnamed-limit",
            description: "a log without a named retention time expires after seven days",
            file: "log-manager/node/src/node/decide.rs",
            old: "let known_errors = self.errors.len();",
            new: r#"if $on && !values.0.contains_key("retention.ms") {
                values.set(ConfigSource::Default, "retention.ms", "604800000");
            } $old"#,
        },
        symptoms: &[(Checker::Configs, "which no key allows")],
    },
    ModelMutant {
        fault: Fault {
            name: "unpinned-keys",
            description: "a manager's default deletes the records of a standalone log",
            file: "log-manager/node/src/node/decide.rs",
            old: "if self.is_independent && doubt.is_none()",
            new: "$old && !$on",
        },
        symptoms: &[(Checker::Upgrades, "the baseline keeps")],
    },
    ModelMutant {
        fault: Fault {
            name: "kept-producers",
            description: "a standalone log never expires its producers",
            file: "log-manager/log/src/log/tasks/periodic.rs",
            old: "PeriodicWork::Producers => {",
            new: "PeriodicWork::Producers if $on => Ok(()), $old",
        },
        symptoms: &[(Checker::Years, "ProducersKept")],
    },
];
