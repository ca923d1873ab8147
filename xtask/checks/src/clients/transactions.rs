//! Committed and aborted transactions, for a target that has a transaction coordinator.

use anyhow::{Result, ensure};
use xtask_rig::wait::{TIMEOUT, until};

use super::install::Installed;
use super::member::Member;
use super::suite::{Checks, Suite, concurrently};

/// The clients without a `transact` command, and the reasons.
const LACKING: [(&str, &str); 2] = [
    ("kafka-go", "its writer is not transactional"),
    ("kcat", "it cannot abort a transaction and continue"),
];

/// Commits, aborts and commits with every client that supports it.
pub(super) fn run(suite: Suite<'_>) -> Checks {
    concurrently(suite.clients, |client| {
        let name = client.listed.name;
        if let Some((_, why)) = LACKING.iter().find(|(lacking, _)| *lacking == name) {
            println!("{name:<14} skips transactions: {why}");
            return Vec::new();
        }
        let created = suite.driver(&["create", "1", &suite.name("transactions", client)]);
        vec![(format!("{name}: transactions"), created.and_then(|_| check(suite, client)))]
    })
}

/// Commits, aborts and commits on the client's existing topic, and reads the result in a group.
pub(super) fn check(suite: Suite<'_>, client: &Installed) -> Result<()> {
    let topic = suite.name("transactions", client);
    suite.output(client, &["transact", &topic])?;
    let all = suite.driver(&["read", "3", &topic])?;
    let values = all.lines().filter_map(|line| line.rsplit('\t').next());
    ensure!(values.eq(["0", "1", "2"]), "read_uncommitted returned {all:?}");
    let mut member = Member::start(suite, client, &topic, "reader")?;
    until(TIMEOUT, "the last transaction", || Ok(member.received(0)?.contains(&2)))?;
    let committed = member.received(0)?;
    ensure!(committed == [0, 2], "read_committed returned {committed:?}");
    member.leave()
}
