//! The overrides, defaults and `detached` flag of a stored config.

use std::path::Path;

use alluvium_segment::files::STORED_CONFIG;
use anyhow::{Context, Result, ensure};
use xtask_rig::kafka::copy_tree;

use super::edit;
use crate::compat::format3::copy_out;
use crate::compat::format5::configs::{
    COMPACTING, Case, HIGHER, LOWER, Properties, RETAINING, Reader, check_cases, open_standalone,
    read_managed, read_standalone, record_cases,
};
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::check_append;

/// The directory of [`LOGS`], which no manager has opened.
pub(crate) const STANDALONE: &str = "standalone-configs";
/// [`COMPACTING`], after a manager that names no defaults has created the topic `new`.
pub(crate) const DETACHED: &str = "defaults-detached";

const LIMITS: Properties = &[("retention.ms", "7200000"), ("retention.bytes", "1000000")];
/// Each standalone log, the keys that it is opened with, and those that `alter_config` then sets.
pub(crate) const LOGS: [(&str, Properties, Properties); 6] = [
    ("opened-empty-0", &[], &[]),
    ("opened-limited-0", LIMITS, &[]),
    ("opened-unlimited-0", &[("retention.ms", "-1"), ("segment.bytes", "4194304")], &[]),
    ("opened-compacted-0", &[("cleanup.policy", "compact")], &[]),
    ("altered-0", &[], LIMITS),
    ("opened-and-altered-0", &[("retention.bytes", "1000000")], &[("retention.ms", "7200000")]),
];

const CASES: [Case; 9] = [
    (STANDALONE, "standalone", |dir| read_standalone(dir, None)),
    (STANDALONE, "empty-config", |dir| read_standalone(dir, Some(&[]))),
    (STANDALONE, "no-defaults", |dir| read_managed(dir, &[])),
    (STANDALONE, "lower-defaults", |dir| read_managed(dir, LOWER)),
    (STANDALONE, "higher-defaults", |dir| read_managed(dir, HIGHER)),
    (STANDALONE, "compacting", |dir| read_managed(dir, &[("log.cleanup.policy", "compact")])),
    (RETAINING, "empty-config", |dir| read_standalone(dir, Some(&[]))),
    (DETACHED, "no-defaults", |dir| read_managed(dir, &[])),
    (DETACHED, "standalone", |dir| read_standalone(dir, None)),
];

/// A line of a stored config that alone decides the value of a topic key.
pub(crate) struct Effect {
    pub(crate) dir: &'static str,
    pub(crate) partition: &'static str,
    /// The key of the line, and its value after the edit.
    pub(crate) edit: (&'static str, Option<&'static str>),
    pub(crate) reader: Reader,
    pub(crate) key: &'static str,
    /// The effective value before and after the edit.
    pub(crate) expected: [&'static str; 2],
}

const EFFECTS: [Effect; 3] = [
    // The override equals its stored default, so only the list reveals it.
    Effect {
        dir: RETAINING,
        partition: "like-manager-0",
        edit: ("overrides", Some("retention.ms")),
        reader: |dir| read_managed(dir, LOWER),
        key: "segment.bytes",
        expected: ["4194304", "2097152"],
    },
    // A value that differs from its stored default has been edited.
    Effect {
        dir: RETAINING,
        partition: "capped-0",
        edit: ("segment.bytes.default", Some("8388608")),
        reader: |dir| read_managed(dir, LOWER),
        key: "segment.bytes",
        expected: ["2097152", "4194304"],
    },
    Effect {
        dir: DETACHED,
        partition: "new-0",
        edit: ("detached", None),
        reader: |dir| read_managed(dir, &[]),
        key: "cleanup.policy",
        expected: ["delete", ""],
    },
];

pub(super) fn check(work: &Path, tally: &mut ReleaseTally) {
    check_cases(work, &CASES, tally);
    check_effects(work, &EFFECTS, tally);
}

/// Checks the value of each effect's key before and after its edit.
pub(crate) fn check_effects(work: &Path, effects: &[Effect], tally: &mut ReleaseTally) {
    for effect in effects {
        let name = format!("{}/{}, `{}`", effect.dir, effect.partition, effect.edit.0);
        tally.check(&name, check_effect(work, effect));
    }
}

fn check_effect(work: &Path, effect: &Effect) -> Result<()> {
    let &Effect { dir, partition, edit: (line, value), reader, key, expected } = effect;
    let key = format!("{partition} {key}");
    let read = |dir: &Path| reader(dir)?.remove(&key).with_context(|| format!("{key} is missing"));
    let before = read(&copy_out(work, dir)?)?;
    let copy = copy_out(work, dir)?;
    edit(&copy.join(partition).join(STORED_CONFIG), line, value)?;
    let found = [before, read(&copy)?];
    ensure!(found == expected, "{key} is {found:?} around the edit, expected {expected:?}");
    Ok(())
}

pub(super) fn write(work: &Path) -> Result<()> {
    for (name, opened, altered) in LOGS {
        let log = open_standalone(&work.join(STANDALONE).join(name), Some(opened))?;
        check_append(&log)?;
        for (key, value) in altered {
            log.alter_config([(*key, Some(*value))])?;
        }
        log.close()?;
    }
    copy_tree(&work.join(COMPACTING), &work.join(DETACHED))?;
    read_managed(&work.join(DETACHED), &[])?;
    record_cases(work, &CASES)
}
