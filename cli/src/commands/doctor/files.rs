//! Checks file ownership and looks for quarantined and lost data.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_recovery::list_quarantine;

use super::Finding;
use super::pitfall::Pitfall;
use crate::error::CliError;
use crate::readable::{Bytes, Count};

/// Reports the quarantine files of a partition.
pub(super) fn quarantine(partition: &Partition) -> Result<Option<Finding>, CliError> {
    let files = list_quarantine(&partition.path)?;
    Ok(files.first().map(|first| {
        let bytes = Bytes(files.iter().map(|file| file.bytes).sum());
        let count = Count(files.len() as u64, "file");
        let text = format!("{bytes} in {count}, starting with {}", first.name);
        Finding::new(Pitfall::Quarantine, &partition.path, text)
    }))
}

/// Reports the offsets that a partition has lost.
pub(super) fn missing(partition: &Partition, node: &Node) -> Result<Vec<Finding>, CliError> {
    let missing = partition.missing_offsets(Some(&node.config(&partition.location)))?;
    let lost = missing.into_iter().filter(|missing| missing.was_flushed);
    Ok(lost
        .map(|it| Finding::new(Pitfall::MissingOffsets, &partition.path, it.to_string()))
        .collect())
}

/// Reports each directory that holds files of another user than the broker.
pub(super) fn ownership(log_dir: &Path, partitions: &[Partition]) -> Vec<Finding> {
    let dirs = partitions.iter().map(|partition| partition.path.as_path()).chain([log_dir]);
    let listed: Vec<_> = dirs.map(|dir| (dir, owners(dir))).collect();
    let all = listed.iter().flat_map(|(_, files)| files).map(|(_, uid)| *uid);
    let expected = broker_uid(fs::metadata(log_dir).map_or(0, |dir| dir.uid()), all);
    let finding = |(dir, files): &(&Path, Vec<(PathBuf, u32)>)| {
        let foreign = || files.iter().filter(|(_, uid)| *uid != expected);
        let (first, uid) = foreign().min()?;
        let (count, first) = (Count(foreign().count() as u64, "file"), first.display());
        let text = format!("{count} not owned by uid {expected}, such as {first} (uid {uid})");
        Some(Finding::new(Pitfall::ForeignOwner, dir, text))
    };
    listed.iter().filter_map(finding).collect()
}

/// Returns the owner of each entry. Files that a running broker deletes meanwhile are skipped.
fn owners(dir: &Path) -> Vec<(PathBuf, u32)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name()).filter(|name| name != "lost+found");
    let owner = |path: PathBuf| fs::metadata(&path).ok().map(|file| (path, file.uid()));
    names.filter_map(|name| owner(dir.join(name))).collect()
}

/// Returns the log directory's owner. Mount points often belong to root, so in that case the most
/// common file owner counts.
fn broker_uid(dir_owner: u32, file_owners: impl Iterator<Item = u32>) -> u32 {
    if dir_owner != 0 {
        return dir_owner;
    }
    let mut counts = BTreeMap::<u32, u64>::new();
    file_owners.for_each(|uid| *counts.entry(uid).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map_or(0, |(uid, _)| uid)
}

#[cfg(test)]
mod tests {
    use super::broker_uid;

    #[test]
    fn a_root_owned_mount_point_does_not_identify_the_broker() {
        assert_eq!(broker_uid(70, [0, 0, 70].into_iter()), 70);
        assert_eq!(broker_uid(0, [1001, 0, 1001].into_iter()), 1001);
        assert_eq!(broker_uid(0, [0, 0, 5].into_iter()), 0);
    }
}
