//! The cluster ID and node ID, stored in each log directory's `meta.properties`.

use std::io;
use std::path::PathBuf;

use alluvium_record_format::Uuid;
use alluvium_recovery::{FileError, MetaConflict, MetaProperties};
use alluvium_segment::{Io, ownership};

/// The cluster ID and node ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: String,
    pub(crate) node_id: i32,
}

/// An error reading or writing the node identity.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("cannot create the log directory {}", path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error(transparent)]
    File { source: FileError },
    #[error("{} and {} have conflicting `meta.properties`", path.display(), first.display())]
    Conflict { first: PathBuf, path: PathBuf, source: MetaConflict },
    #[error("{} belongs to node {found}, but `node.id` is {expected}", path.display())]
    OtherNode { path: PathBuf, found: i32, expected: i32 },
}

impl Identity {
    /// Reads the identity and writes it to any unformatted log directory.
    pub(crate) fn establish(
        dirs: &[PathBuf],
        node_id: Option<i32>,
        cluster_id: Option<&str>,
    ) -> Result<Self, IdentityError> {
        let io = Io::new();
        let mut found: Option<(PathBuf, MetaProperties)> = None;
        let mut missing = Vec::new();
        for dir in dirs {
            let read = MetaProperties::read(&io, dir);
            match (read.map_err(|source| IdentityError::File { source })?, &found) {
                (None, _) => missing.push(dir),
                (Some(meta), None) => found = Some((dir.clone(), meta)),
                (Some(meta), Some((first, of_first))) => {
                    meta.check_beside(of_first).map_err(|source| IdentityError::Conflict {
                        first: first.clone(),
                        path: dir.clone(),
                        source,
                    })?;
                }
            }
        }
        let known = found.as_ref().map(|(_, meta)| meta);
        if let (Some(expected), Some((path, meta))) = (node_id, &found)
            && let Some(found) = meta.node_id.filter(|found| *found != expected)
        {
            return Err(IdentityError::OtherNode { path: path.clone(), found, expected });
        }
        let identity = Self {
            cluster_id: match known.and_then(|meta| meta.cluster_id.clone()) {
                Some(cluster_id) => cluster_id,
                None => cluster_id.map_or_else(|| random_uuid().to_string(), str::to_owned),
            },
            node_id: known.and_then(|meta| meta.node_id).or(node_id).unwrap_or(FIRST_NODE),
        };
        for dir in missing {
            if known.is_some() {
                tracing::warn!(dir = %dir.display(), "formatting a new log directory");
            }
            ownership::create_dir_all(dir)
                .map_err(|source| IdentityError::Create { path: dir.clone(), source })?;
            let directory_id = random_uuid();
            MetaProperties::new(&identity.cluster_id, identity.node_id, directory_id)
                .write(&io, dir)
                .map_err(|source| IdentityError::File { source })?;
        }
        Ok(identity)
    }
}

/// Generates a version 4 UUID whose text form does not start with a dash, as Kafka does.
pub(crate) fn random_uuid() -> Uuid {
    loop {
        let uuid = Uuid::from_bytes(uuid::Uuid::new_v4().into_bytes());
        if !uuid.to_string().starts_with('-') {
            return uuid;
        }
    }
}

const FIRST_NODE: i32 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_survives_a_restart_and_formats_a_new_directory() {
        let disk = tempfile::tempdir().unwrap();
        let one = disk.path().join("one");
        let two = disk.path().join("two");
        let first = Identity::establish(std::slice::from_ref(&one), None, None).unwrap();
        assert_eq!(first.node_id, 1);
        let second = Identity::establish(&[two.clone(), one], None, Some("other")).unwrap();
        assert_eq!(second, first);
        assert_eq!(Identity::establish(&[two], Some(1), None).unwrap(), first);
    }

    #[test]
    fn directory_with_another_node_id_is_rejected() {
        let disk = tempfile::tempdir().unwrap();
        let dirs = [disk.path().to_path_buf()];
        Identity::establish(&dirs, Some(7), None).unwrap();
        let refused = Identity::establish(&dirs, Some(8), None).unwrap_err();
        assert!(matches!(refused, IdentityError::OtherNode { found: 7, expected: 8, .. }));
    }
}
