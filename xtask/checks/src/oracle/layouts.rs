//! Runs every mutating command on every disk layout, then has Kafka serve the result.
//!
//! Each pair of layout and operation has its own topic, so a node needs only two Kafka startups.
//! Under root, Kafka runs as another user and the commands run as root.

mod node;
mod operation;
mod topic;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use fs_err as fs;

pub(super) use self::node::TIERED;
use self::node::{Layout, Node};
use self::operation::Operation;
use self::topic::Topic;
use crate::conformance::Alluvium;
use xtask_rig::kafka::{Client, Kafka};
use xtask_rig::tally::Tally;

/// The layouts that share a node.
const NODES: [&[Layout]; 2] = [
    // Kafka alternates between the disks, so each operation gets a partition on both.
    &[Layout::TwoDisks, Layout::TwoDisks, Layout::Symlinked],
    &[Layout::SeparateMetadata, Layout::Tiered],
];

/// The user and group ID of `nobody`.
const OTHER_USER: u32 = 65_534;

/// Checks all layouts. The files are kept if a check fails.
pub(super) fn check(kafka: &Kafka, tally: &mut Tally) -> Result<()> {
    let alluvium = Alluvium::build()?;
    // Not under `target`, which the other user may be unable to reach.
    let work = tempfile::Builder::new().prefix("alluvium-layouts-").tempdir()?.keep();
    fs::set_permissions(&work, Permissions::from_mode(0o755))?;
    let user = rustix::process::geteuid().is_root().then_some(OTHER_USER);
    let unprivileged = user.map(|user| kafka.run_as(user, &work.join("kafka"))).transpose()?;
    if user.is_none() {
        tally.skip("disks owned by another user", "requires root");
    }
    let kafka = unprivileged.as_ref().unwrap_or(kafka);
    let failed_before = tally.checks() - tally.passed();
    for (index, layouts) in NODES.into_iter().enumerate() {
        let node = Node::create(work.join(format!("node-{index}")), layouts, user, &alluvium)?;
        let result = check_node(kafka, &node, tally);
        tally.check(&format!("node with {layouts:?}"), result);
    }
    if tally.checks() - tally.passed() > failed_before {
        println!("the nodes and their logs are kept in {}", work.display());
        return Ok(());
    }
    Ok(fs::remove_dir_all(&work)?)
}

fn check_node(kafka: &Kafka, node: &Node<'_>, tally: &mut Tally) -> Result<()> {
    let broker = node.start(kafka, "before")?;
    let mut topics = topic::produce(&mut Client::start(kafka, &broker.bootstrap())?, node.layouts)?;
    broker.stop()?;
    arrange(node, &topics)?;

    for operation in Operation::ALL {
        for topic in topics.iter_mut().filter(|topic| topic.operation == operation) {
            let result = operation.apply(node, topic);
            tally.check(&topic.name, result);
        }
        tally.check(&format!("{operation:?} preserves ownership"), node.check_ownership());
    }
    // Kafka would repair some mistakes at startup and so hide them.
    for dir in node.log_dirs() {
        tally.check(&format!("verify {}", dir.display()), node.verify(&dir));
    }

    let broker = node.start(kafka, "after")?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    client.run(&["open", topic::PRODUCER])?;
    for topic in &topics {
        for isolation in ["read_uncommitted", "read_committed"] {
            let result = topic.check_records(&mut client, isolation);
            tally.check(&format!("Kafka serves {} with {isolation}", topic.name), result);
        }
        tally.check(&format!("Kafka appends to {}", topic.name), topic.check_append(&mut client));
    }
    broker.kill()
}

/// Creates the symlinks, and checks that Kafka placed the partitions as the layouts require.
fn arrange(node: &Node<'_>, topics: &[Topic]) -> Result<()> {
    let mut placed = Vec::new();
    for topic in topics {
        let dir = node.partition(&topic.name)?;
        match topic.layout {
            Layout::Symlinked => node.replace_with_symlink(&dir)?,
            Layout::TwoDisks => {
                let place = (topic.operation, dir.with_file_name(""));
                ensure!(!placed.contains(&place), "{} shares a disk with its pair", topic.name);
                placed.push(place);
            }
            Layout::SeparateMetadata | Layout::Tiered => {}
        }
    }
    Ok(())
}
