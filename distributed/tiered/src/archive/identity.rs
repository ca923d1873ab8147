//! Identifies a node: its cluster, its directories and its place in the quorum.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alluvium_log_manager::config::config_def::split_voter;
use alluvium_log_manager::node::{Node, NodeKind, ServerProperties};
use alluvium_segment::files;
use serde::Deserialize;

/// Returns the cluster ID with which a node was formatted, even a standalone one.
pub(super) fn cluster_id(node: &Node) -> Option<String> {
    node.log_dirs().iter().find_map(|dir| dir.identity()?.cluster_id)
}

/// Returns the ID of the Kafka cluster that a node belongs to.
pub(super) fn cluster_of(node: &Node) -> Option<String> {
    cluster_id(node).filter(|_| node.kind() != NodeKind::Standalone)
}

/// Makes `path` absolute, and resolves the symlinks in the part that exists.
pub(super) fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let real = path.ancestors().find_map(|it| {
        let mut real = it.canonicalize().ok()?;
        real.extend(path.strip_prefix(it).ok()?);
        Some(real)
    });
    real.unwrap_or(path)
}

/// Returns one of `dirs` that is not among the log directories of a config, if it lists any.
pub(super) fn unlisted<'a>(server: &ServerProperties, dirs: &'a [PathBuf]) -> Option<&'a PathBuf> {
    server.stated_log_dirs().next()?;
    let stated = server.stated_log_dirs().chain(server.stated_metadata_dir());
    let stated: Vec<_> = stated.map(|it| real_path(&it)).collect();
    dirs.iter().find(|it| !stated.contains(&real_path(it)))
}

/// Returns the voters in a metadata log's election state. Only a static quorum lists them all.
pub(super) fn known_voters(metadata_log: &Path, own: Option<i32>) -> BTreeSet<i32> {
    let bytes = std::fs::read(metadata_log.join(files::QUORUM_STATE)).unwrap_or_default();
    let state: QuorumStateJson = serde_json::from_slice(&bytes).unwrap_or_default();
    // Kafka writes -1 for no node.
    let is_node = |id: &i32| *id >= 0;
    let leader = state.leader_id.filter(is_node);
    let voted = state.voted_id.filter(is_node);
    match state.current_voters {
        Some(all) => all.iter().map(|it| it.voter_id).filter(is_node).chain(leader).collect(),
        None => [leader, voted, voted.and(own)].into_iter().flatten().collect(),
    }
}

/// The members of Kafka's `quorum-state` file that name voters.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct QuorumStateJson {
    leader_id: Option<i32>,
    voted_id: Option<i32>,
    current_voters: Option<Vec<VoterJson>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VoterJson {
    voter_id: i32,
}

/// Returns the voters of the static quorum that a config states.
pub(super) fn stated_voters(server: &ServerProperties) -> BTreeSet<i32> {
    let entries = server.get("controller.quorum.voters").unwrap_or_default().split(',');
    entries.filter_map(|it| Some(split_voter(it.trim())?.0)).collect()
}
