//! The floors of a stored config.

use std::path::Path;

use anyhow::Result;
use xtask_rig::kafka::copy_tree;

use crate::compat::format5::configs::{
    Case, HIGHER, LOWER, Properties, RETAINING, check_cases, open_standalone, read_managed,
    read_standalone, record_cases, write_managed,
};
use crate::compat::format6::configs::{Effect, STANDALONE, check_effects};
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::check_append;

/// [`STANDALONE`], after a manager with the defaults [`LOWER`] has stored them below the floors.
const HOSTED: &str = "standalone-hosted";
/// [`RETAINING`], after a standalone log has added a partition to the topic `capped`.
const JOINED: &str = "standalone-joined";
/// A manager's directory whose default policy is `compact,delete`.
const BOTH_POLICIES: &str = "defaults-both-policies";

const COMPACT: Properties = &[("log.cleanup.policy", "compact")];

const CASES: [Case; 11] = [
    (HOSTED, "standalone", |dir| read_standalone(dir, None)),
    (HOSTED, "empty-config", |dir| read_standalone(dir, Some(&[]))),
    (HOSTED, "no-defaults", |dir| read_managed(dir, &[])),
    (HOSTED, "lower-defaults", |dir| read_managed(dir, LOWER)),
    (HOSTED, "higher-defaults", |dir| read_managed(dir, HIGHER)),
    (HOSTED, "compacting", |dir| read_managed(dir, COMPACT)),
    (JOINED, "standalone", |dir| read_standalone(dir, None)),
    (JOINED, "no-defaults", |dir| read_managed(dir, &[])),
    (JOINED, "lower-defaults", |dir| read_managed(dir, LOWER)),
    (BOTH_POLICIES, "standalone", |dir| read_standalone(dir, None)),
    (BOTH_POLICIES, "no-defaults", |dir| read_managed(dir, &[])),
];

const EFFECTS: [Effect; 5] = [
    Effect {
        dir: STANDALONE,
        partition: "opened-limited-0",
        edit: ("cleanup.policy.floor", None),
        reader: |dir| read_managed(dir, COMPACT),
        key: "cleanup.policy",
        expected: ["delete", "compact"],
    },
    Effect {
        dir: STANDALONE,
        partition: "opened-compacted-0",
        edit: ("retention.ms.floor", None),
        reader: |dir| read_managed(dir, LOWER),
        key: "retention.ms",
        expected: ["-1", "3600000"],
    },
    Effect {
        dir: STANDALONE,
        partition: "opened-unlimited-0",
        edit: ("retention.bytes.floor", None),
        reader: |dir| read_managed(dir, LOWER),
        key: "retention.bytes",
        expected: ["-1", "1000"],
    },
    Effect {
        dir: STANDALONE,
        partition: "opened-compacted-0",
        edit: ("delete.retention.ms.floor", None),
        reader: |dir| read_managed(dir, LOWER),
        key: "delete.retention.ms",
        expected: ["86400000", "1000"],
    },
    // The value in effect equals this floor and exceeds its stored default, but is no override.
    Effect {
        dir: HOSTED,
        partition: "opened-compacted-0",
        edit: ("retention.ms.floor", None),
        reader: |dir| read_managed(dir, HIGHER),
        key: "retention.ms",
        expected: ["-1", "604800000"],
    },
];

pub(super) fn check(work: &Path, tally: &mut ReleaseTally) {
    check_cases(work, &CASES, tally);
    check_effects(work, &EFFECTS, tally);
}

pub(super) fn write(work: &Path) -> Result<()> {
    copy_tree(&work.join(STANDALONE), &work.join(HOSTED))?;
    read_managed(&work.join(HOSTED), LOWER)?;
    write_joined(work)?;
    write_managed(&work.join(BOTH_POLICIES), &[("log.cleanup.policy", "compact,delete")])?;
    record_cases(work, &CASES)
}

fn write_joined(work: &Path) -> Result<()> {
    copy_tree(&work.join(RETAINING), &work.join(JOINED))?;
    let log = open_standalone(&work.join(JOINED).join("capped-2"), Some(&[]))?;
    check_append(&log)?;
    log.close()?;
    Ok(())
}
