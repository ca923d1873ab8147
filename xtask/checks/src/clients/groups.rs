//! Consumer group steps, the same for every client.
//!
//! Round `n` produces the value `n` at offset `n` of both partitions of the group's topic.
//! Assignments are inferred from the records that each member receives.

use anyhow::{Context, Result, anyhow, ensure};
use xtask_rig::wait::{TIMEOUT, until};

use super::install::{Installed, LISTED};
use super::member::Member;
use super::suite::{Checks, Suite, concurrently};

/// A named step, which continues from the state that the previous one left.
pub(super) type Step = (&'static str, fn(&mut Group<'_>) -> Result<()>);

pub(super) const MEMBERSHIP: [Step; 3] =
    [("subscribe", subscribe), ("rebalance", rebalance), ("leave", leave)];
pub(super) const RECONNECT: Step = ("reconnect", sole_member_receives);
pub(super) const COMMIT: Step = ("commit", commit);
pub(super) const RESUME: Step = ("resume", resume);

const PARTITIONS: [u32; 2] = [0, 1];

/// One client's group, and its topic of the same name.
#[derive(Debug)]
pub(super) struct Group<'a> {
    pub(super) suite: Suite<'a>,
    pub(super) name: String,
    /// The number of rounds so far, which is the end offset of both partitions.
    pub(super) rounds: u32,
    client: &'a Installed,
    members: Vec<Member>,
    has_failed: bool,
}

/// Returns the number of checks in a run with broker restarts.
pub(super) const fn listed() -> usize {
    LISTED.len() * (MEMBERSHIP.len() + [RECONNECT, COMMIT, RESUME].len())
}

/// Returns an empty group for each client.
pub(super) fn all(suite: Suite<'_>) -> Vec<Group<'_>> {
    suite.clients.iter().map(|client| Group::new(suite, client)).collect()
}

/// Runs `steps` in order, in all groups concurrently.
pub(super) fn run(groups: &mut [Group<'_>], steps: &[Step]) -> Checks {
    concurrently(groups, |group| {
        let run_step = |(name, step): &Step| {
            let result =
                if group.has_failed { Err(anyhow!("an earlier step failed")) } else { step(group) };
            group.has_failed = result.is_err();
            (format!("{}: {name}", group.name), result)
        };
        steps.iter().map(run_step).collect()
    })
}

/// Creates the topic and starts the first member.
pub(super) fn subscribe(group: &mut Group<'_>) -> Result<()> {
    group.suite.driver(&["create", "2", &group.name])?;
    group.add_member("first")?;
    sole_member_receives(group)
}

fn rebalance(group: &mut Group<'_>) -> Result<()> {
    group.add_member("second")?;
    until(TIMEOUT, "one partition per member", || {
        let receivers = group.round()?;
        Ok(receivers == [[0], [1]] || receivers == [[1], [0]])
    })
}

/// Stops the first member, which is the group leader.
fn leave(group: &mut Group<'_>) -> Result<()> {
    group.members.remove(0).leave()?;
    sole_member_receives(group)
}

fn sole_member_receives(group: &mut Group<'_>) -> Result<()> {
    let receivers = group.round()?;
    ensure!(receivers == [[0], [0]], "members by partition: {receivers:?}");
    Ok(())
}

/// Waits until the last member has committed the end offsets, then stops it.
pub(super) fn commit(group: &mut Group<'_>) -> Result<()> {
    sole_member_receives(group)?;
    let expected = format!("{0}\n{0}\n", group.rounds);
    until(TIMEOUT, "the end offsets to be committed", || {
        Ok(group.suite.driver(&["committed", &group.name])? == expected)
    })?;
    group.members.pop().context("the group is empty")?.leave()
}

/// Checks that a new member starts at the committed offsets, not at either end of the log.
pub(super) fn resume(group: &mut Group<'_>) -> Result<()> {
    let committed = group.produce()?;
    group.add_member("resumed")?;
    sole_member_receives(group)?;
    let mut member = group.members.pop().context("the group is empty")?;
    for partition in PARTITIONS {
        let received = member.received(partition)?;
        ensure!(
            received == [committed, committed + 1],
            "partition {partition}: committed {committed}, then received {received:?}"
        );
    }
    member.leave()
}

impl<'a> Group<'a> {
    pub(super) fn new(suite: Suite<'a>, client: &'a Installed) -> Self {
        let name = suite.name("group", client);
        Self { suite, name, rounds: 0, client, members: Vec::new(), has_failed: false }
    }

    fn add_member(&mut self, role: &str) -> Result<()> {
        self.members.push(Member::start(self.suite, self.client, &self.name, role)?);
        Ok(())
    }

    /// Produces a round and waits for it. Returns the receiving members of each partition.
    fn round(&mut self) -> Result<[Vec<usize>; 2]> {
        let value = self.produce()?;
        let mut receivers = [Vec::new(), Vec::new()];
        until(TIMEOUT, &format!("offset {value} of both partitions"), || {
            receivers = [self.receivers(0, value)?, self.receivers(1, value)?];
            Ok(receivers.iter().all(|members| !members.is_empty()))
        })?;
        Ok(receivers)
    }

    fn produce(&mut self) -> Result<u32> {
        let value = self.rounds;
        self.suite.driver(&["round", &self.name, &value.to_string()])?;
        self.rounds += 1;
        Ok(value)
    }

    fn receivers(&mut self, partition: u32, value: u32) -> Result<Vec<usize>> {
        let mut found = Vec::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            if member.received(partition)?.contains(&value) {
                found.push(index);
            }
        }
        Ok(found)
    }
}
