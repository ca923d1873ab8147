//! Finds the records that a release keeps and the subject deletes.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::execute::{Logs, Remaining, is_tombstone};
use crate::program::{Change, Owner, POLICY, Program, SIZE, TIME, TOMBSTONE_TIME};

/// The paths of this executable's builds.
pub struct Builds<'a> {
    pub subject: &'a str,
    /// Oldest first.
    pub releases: &'a [&'a str],
}

impl Builds<'_> {
    /// Returns a description of each program's first loss.
    pub fn losses(&self, programs: impl IntoIterator<Item = Program>) -> Result<Vec<String>> {
        let loss = |it: Program| self.loss(&it).with_context(|| format!("{it:?}")).transpose();
        programs.into_iter().filter_map(loss).collect()
    }

    fn loss(&self, program: &Program) -> Result<Option<String>> {
        // The subject runs the whole program, and then takes over halfway from each release.
        let upgrades = (0..self.releases.len()).map(|first| (first, program.runs.len() / 2));
        for (first, split) in [(0, 0)].into_iter().chain(upgrades) {
            let run = |second| execute(program, self.releases[first], split, second);
            let ours = run(self.subject)?;
            for release in &self.releases[first..] {
                let Some(loss) = first_loss(program, &ours, &run(release)?) else { continue };
                let (name, age_ms, first) = (&program.name, program.age_ms, self.releases[first]);
                let mut text = format!("{name}: {loss} under {release}");
                write!(text, "\n    age {age_ms} ms; the first {split} runs use {first}")?;
                for run in &program.runs {
                    write!(text, "\n    {}", serde_json::to_string(run)?)?;
                }
                return Ok(Some(text));
            }
        }
        Ok(None)
    }
}

/// Executes the runs before `split` with the build `first`, and the others with `second`.
fn execute(program: &Program, first: &str, split: usize, second: &str) -> Result<Vec<Logs>> {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let mut results = Vec::new();
    let parts = [(first, [0, split]), (second, [split, program.runs.len()])];
    for (build, runs) in parts.into_iter().filter(|(_, [from, to])| from < to) {
        let mut command = Command::new(build);
        command.arg("run").arg(dir.path()).arg(serde_json::to_string(program)?);
        let output = command.args(runs.map(|it| it.to_string())).output()?;
        ensure!(output.status.success(), "{build}: {}", String::from_utf8_lossy(&output.stderr));
        results.extend(serde_json::from_slice::<Vec<Logs>>(&output.stdout)?);
    }
    Ok(results)
}

fn first_loss(program: &Program, ours: &[Logs], theirs: &[Logs]) -> Option<String> {
    let (mut corrected, both) = (BTreeSet::new(), [ours, theirs]);
    for (index, (ours, logs)) in ours.iter().zip(theirs).enumerate() {
        let earlier = &theirs[..index];
        for (partition, theirs) in logs {
            let (ours, topic) = (&ours[partition], partition.split('-').next());
            // Compaction of a sibling has made the release doubt the policy of a new partition.
            let is_doubted = (&*ours.policy, &*theirs.policy) == ("compact", "")
                && joins_compacted_topic(partition, earlier);
            if is_doubted || is_corrected(program, index, ours, theirs) {
                corrected.insert(topic);
            }
            let is_lost = |offset: &i64| !has_older_horizon(program, both, partition, *offset);
            if !corrected.contains(&topic) && theirs.offsets.difference(&ours.offsets).any(is_lost)
            {
                return Some(format!("run {index} leaves {ours:?} in {partition}, but {theirs:?}"));
            }
        }
    }
    None
}

/// Returns whether the release fixed a tombstone's delete horizon before the program changed
/// `delete.retention.ms`, whereas the subject first compacted it afterwards.
fn has_older_horizon(program: &Program, both: [&[Logs]; 2], partition: &str, offset: i64) -> bool {
    let is_compacted =
        |it: &Remaining| it.policy.contains("compact") && it.offsets.contains(&offset);
    let first =
        |all: &[Logs]| all.iter().position(|it| it.get(partition).is_some_and(is_compacted));
    let [Some(ours), Some(theirs)] = both.map(first) else { return false };
    let between = program.runs.get(theirs + 1..=ours).unwrap_or_default();
    is_tombstone(offset) && between.iter().any(|it| it.names(TOMBSTONE_TIME))
}

/// Returns whether a partition is new, and the release last ran its topic with `compact`.
fn joins_compacted_topic(partition: &str, earlier: &[Logs]) -> bool {
    let topic = partition.split('-').next();
    let last = earlier.iter().flatten().rfind(|it| it.0.split('-').next() == topic);
    last.is_some_and(|it| it.1.policy == "compact")
        && !earlier.iter().any(|it| it.contains_key(partition))
}

/// Returns whether the release's cleanup policy after a run is a known wrong result.
fn is_corrected(program: &Program, index: usize, ours: &Remaining, theirs: &Remaining) -> bool {
    let named = program.runs[..=index].iter().filter_map(|run| match &run.owner {
        Owner::Manager { defaults, .. } => Some(defaults.get(POLICY).map(String::as_str)),
        Owner::Log(_) => None,
    });
    let is_managed = matches!(program.runs[index].owner, Owner::Manager { .. });
    match (&named.collect::<Vec<_>>()[..], &*ours.policy, &*theirs.policy) {
        // Compaction has made the release doubt a policy that compacts.
        ([Some("compact,delete"), ..], ours, "") => !ours.is_empty(),
        // An unset ends that doubt, and the release then takes Kafka's policy.
        ([Some("compact,delete"), ..], "compact,delete", "delete") => {
            matches!(program.runs[index].change, Some(Change::Reset | Change::Unset(_)))
        }
        // So does a standalone log that sets or unsets its policy, and the release then drops the
        // doubted limits.
        ([Some("compact,delete"), ..], policy, same) if policy == same && !is_managed => {
            let run = &program.runs[index];
            let mut limits = [TIME, SIZE].into_iter().zip(ours.limits.iter().zip(&theirs.limits));
            let unsets_policy = matches!(&run.change, Some(Change::Unset(key)) if key == POLICY);
            (run.names(POLICY) || unsets_policy)
                && limits.any(|(key, (ours, it))| it == "-1" && ours != it && !run.names(key))
        }
        // The release compacts a new topic, although the manager has removed that default.
        ([Some("compact"), .., None], "delete", "compact") => {
            is_managed && ours.limits != ["-1"; 2]
        }
        // A reset returns to the default that the topic keeps, as documented since d9e2c472.
        ([Some("compact"), .., None], "compact", "delete") => {
            is_managed && matches!(program.runs[index].change, Some(Change::Reset))
        }
        _ => false,
    }
}

#[test]
fn only_a_reset_to_a_kept_policy_is_excepted() {
    let left = |policy: &str| Remaining {
        offsets: BTreeSet::new(),
        policy: policy.into(),
        limits: Default::default(),
    };
    let mut program = Program::random(111_877);
    assert!(is_corrected(&program, 5, &left("compact"), &left("delete")));
    program.runs[5].change = None;
    assert!(!is_corrected(&program, 5, &left("compact"), &left("delete")));
}

#[test]
fn only_a_doubted_default_limit_is_excepted() {
    let left = |time: &str| Remaining {
        offsets: BTreeSet::new(),
        policy: "compact,delete".into(),
        limits: [time.into(), "-1".into()],
    };
    let is_excepted = |program| is_corrected(&program, 2, &left("604800000"), &left("-1"));
    // Its manager names the policy, and its standalone log names no limit.
    assert!(is_excepted(Program::random(806_759)));
    // This one's standalone log unsets the policy instead.
    let mut unset = Program::random(685_697);
    assert!(is_corrected(&unset, 2, &left("604800000"), &left("-1")));
    unset.runs[2].change = Some(Change::Unset(SIZE.into()));
    assert!(!is_excepted(unset));

    let mut unlimited = Program::random(806_759);
    unlimited.runs[2].change = Some(Change::Set([(TIME.into(), "-1".into())].into()));
    assert!(!is_excepted(unlimited));

    let mut unmanaged = Program::random(806_759);
    unmanaged.runs[1].owner = Owner::Log(None);
    assert!(!is_excepted(unmanaged));
}

#[test]
fn only_a_tombstone_whose_retention_was_changed_in_between_is_excepted() {
    // Run 3 of this program shortens `delete.retention.ms`. Run 5 removes the record.
    let program = Program::random(761_569);
    let is_lost = |offset: i64, ours: usize| {
        let runs = |first_compaction: usize, end: usize| -> Vec<Logs> {
            let left = |index| Remaining {
                offsets: (index < end).then_some(offset).into_iter().collect(),
                policy: if index < first_compaction { "delete" } else { "compact" }.into(),
                limits: Default::default(),
            };
            (0..6).map(|index| [("a-0".into(), left(index))].into()).collect()
        };
        first_loss(&program, &runs(ours, 5), &runs(1, 6)).is_some()
    };
    assert!(!is_lost(1, 4));
    assert!(is_lost(2, 4) && is_lost(1, 2) && is_lost(1, 1));
}
