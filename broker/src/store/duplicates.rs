//! Removes the duplicate that a disk failure leaves while it interrupts a partition's creation.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use alluvium_log_manager::node::{LogDir, PartitionPath};
use alluvium_segment::{FileKind, Io, Listing, PartitionDirState};

use crate::identity::random_uuid;

/// Renames to `-stray` each partition directory that never had a record and has a namesake on
/// another disk. The manager refuses to start with any duplicate that remains.
pub(crate) fn set_aside_empty_duplicates(dirs: &[PathBuf]) {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    let partitions = dirs.iter().filter_map(|dir| LogDir::new(dir).partitions().ok()).flatten();
    for found in partitions {
        if found.name().is_some_and(|it| it.state == PartitionDirState::Current) {
            by_name.entry(found.topic_partition()).or_default().push(found);
        }
    }
    for mut copies in by_name.into_values().filter(|it| it.len() > 1) {
        // The first copy stays. If all are empty, one with a topic ID is preferred.
        copies.sort_by_cached_key(|it| (is_empty(it), !has_topic_id(it)));
        let kept = fs::canonicalize(copies[0].path()).ok();
        let is_other = |it: &&PartitionPath| fs::canonicalize(it.path()).ok() != kept;
        for copy in copies.iter().filter(is_other).filter(|it| is_empty(it)) {
            let dir = copy.path().display();
            match set_aside(copy) {
                Ok(()) => tracing::warn!(%dir, "renamed an empty duplicate partition to `-stray`"),
                Err(error) => tracing::warn!(%dir, %error, "cannot rename an empty duplicate"),
            }
        }
    }
}

fn is_empty(partition: &PartitionPath) -> bool {
    let size = |name: String| fs::metadata(partition.path().join(name)).map(|it| it.len()).ok();
    Listing::read(partition.path()).is_ok_and(|listing| {
        listing
            .names(FileKind::Log)
            .all(|it| it.offset.get() == 0 && size(it.to_string()) == Some(0))
    })
}

fn has_topic_id(partition: &PartitionPath) -> bool {
    matches!(alluvium_recovery::PartitionMetadata::read(&Io::new(), partition.path()), Ok(Some(_)))
}

fn set_aside(partition: &PartitionPath) -> anyhow::Result<()> {
    let _lock = LogDir::new(partition.log_dir()).lock()?;
    let Some(name) = partition.name().filter(|_| is_empty(partition)) else { return Ok(()) };
    let stray = name.to_stray(u128::from_be_bytes(random_uuid().into_bytes()));
    Ok(Io::new().rename(partition.path(), &partition.log_dir().join(stray.to_string()))?)
}
