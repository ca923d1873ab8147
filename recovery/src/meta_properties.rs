//! The identity of a log directory, `meta.properties`: `docs/format/meta-properties.md`.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use alluvium_record_format::{Position, Uuid};
use alluvium_segment::{Io, files};

use crate::durable::{read_parsed, replace_file};
use crate::{Damage, DamageKind, FileError, Properties};

/// The version of `meta.properties`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetaVersion {
    /// `ZooKeeper` mode. The node id is stored as `broker.id`.
    V0,
    /// `KRaft` mode. The cluster id and node id are required.
    V1,
}

impl MetaVersion {
    const fn node_id_key(self) -> &'static str {
        match self {
            Self::V0 => "broker.id",
            Self::V1 => "node.id",
        }
    }
}

/// The cluster id, node id and directory id of a log directory.
///
/// Unknown keys are preserved when the file is rewritten.
///
/// Source: `MetaProperties` in Kafka; `docs/format/meta-properties.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetaProperties {
    /// The file version.
    pub version: MetaVersion,
    /// The cluster id: any string, usually 22 characters of base64.
    pub cluster_id: Option<String>,
    /// The node id.
    pub node_id: Option<i32>,
    /// The directory id, written since Kafka 3.7.
    pub directory_id: Option<Uuid>,
    /// All other keys.
    pub other: Properties,
}

impl MetaProperties {
    /// The name of the file in a data directory.
    pub const FILE_NAME: &'static str = files::META_PROPERTIES;

    /// Creates the properties of a `KRaft` node's directory.
    #[must_use]
    pub fn new(cluster_id: impl Into<String>, node_id: i32, directory_id: Uuid) -> Self {
        Self {
            version: MetaVersion::V1,
            cluster_id: Some(cluster_id.into()),
            node_id: Some(node_id),
            directory_id: Some(directory_id),
            other: Properties::new(),
        }
    }

    /// Parses the contents of the file. A missing version means version 0.
    ///
    /// # Errors
    ///
    /// Fails on an unknown version, a malformed node id, a malformed or reserved directory id, and
    /// a version 1 file without a cluster id or node id.
    pub fn parse(bytes: &[u8]) -> Result<Self, Damage> {
        let properties = Properties::parse(bytes)?;
        let version = match number::<i64>(&properties, "version")? {
            None | Some(0) => MetaVersion::V0,
            Some(1) => MetaVersion::V1,
            Some(found) => return Err(damage(DamageKind::Version { found })),
        };
        let cluster_id = properties.value("cluster.id").map(str::to_owned);
        let node_id = number(&properties, version.node_id_key())?;
        let directory_id = properties.value("directory.id").map(directory_id).transpose()?;
        if version == MetaVersion::V1 {
            let missing = |field| damage(DamageKind::Missing { field });
            cluster_id.as_ref().ok_or(missing("cluster.id"))?;
            node_id.as_ref().ok_or(missing("node.id"))?;
        }
        let known = ["version", "cluster.id", version.node_id_key(), "directory.id"];
        let mut other = Properties::new();
        for (key, value) in properties.iter().filter(|(key, _)| !known.contains(key)) {
            other.set(key, value);
        }
        Ok(Self { version, cluster_id, node_id, directory_id, other })
    }

    /// Reads the file in a log directory, or returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`FileError::Corrupt`] as for [`parse`](Self::parse), [`FileError::Io`].
    pub fn read(io: &Io, data_dir: &Path) -> Result<Option<Self>, FileError> {
        read_parsed(io, &Self::path(data_dir), MAX_BYTES, Self::parse)
    }

    /// Replaces the file in a log directory atomically and durably. See [`replace_file`].
    ///
    /// # Errors
    ///
    /// [`FileError::Io`].
    pub fn write(&self, io: &Io, data_dir: &Path) -> Result<(), FileError> {
        replace_file(io, &Self::path(data_dir), self.to_text().as_bytes())
    }

    /// Formats the contents of the file, without the date comment that Kafka adds.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut properties = self.other.clone();
        let version = match self.version {
            MetaVersion::V0 => "0",
            MetaVersion::V1 => "1",
        };
        properties.set("version", version);
        if let Some(id) = &self.cluster_id {
            properties.set("cluster.id", id);
        }
        if let Some(id) = self.node_id {
            properties.set(self.version.node_id_key(), id.to_string());
        }
        if let Some(id) = self.directory_id {
            properties.set("directory.id", id.to_string());
        }
        properties.to_text()
    }

    /// Checks that both directories can belong to one node. An absent id matches any id.
    ///
    /// # Errors
    ///
    /// Returns the first conflict.
    pub fn check_beside(&self, other: &Self) -> Result<(), MetaConflict> {
        if differ(self.cluster_id.as_ref(), other.cluster_id.as_ref()) {
            return Err(MetaConflict::Cluster);
        }
        if differ(self.node_id.as_ref(), other.node_id.as_ref()) {
            return Err(MetaConflict::Node);
        }
        match self.directory_id {
            Some(id) if other.directory_id == Some(id) => Err(MetaConflict::Directory { id }),
            _ => Ok(()),
        }
    }

    fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(Self::FILE_NAME)
    }
}

/// The reason that two log directories cannot belong to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetaConflict {
    /// They belong to different clusters.
    #[error("the directories have different cluster ids")]
    Cluster,
    /// They belong to different nodes.
    #[error("the directories have different node ids")]
    Node,
    /// One is a copy of the other.
    #[error("both directories have the id {id}")]
    #[non_exhaustive]
    Directory {
        /// The shared directory id.
        id: Uuid,
    },
}

fn differ<T: PartialEq>(one: Option<&T>, other: Option<&T>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// The size limit, far above any real file.
const MAX_BYTES: u64 = 1 << 20;

fn number<T: FromStr>(properties: &Properties, key: &'static str) -> Result<Option<T>, Damage> {
    let bad = damage(DamageKind::Number { field: key });
    properties.value(key).map(|value| value.parse().map_err(|_not_a_number| bad)).transpose()
}

fn directory_id(text: &str) -> Result<Uuid, Damage> {
    let bad = damage(DamageKind::Id { field: "directory.id" });
    Uuid::parse(text).filter(|id| !is_reserved(*id)).ok_or(bad)
}

/// Kafka reserves the first hundred ids.
fn is_reserved(id: Uuid) -> bool {
    u128::from_be_bytes(id.into_bytes()) < 100
}

/// Reports corruption at byte 0, because keys have no fixed position.
const fn damage(kind: DamageKind) -> Damage {
    Damage::at_byte(Position::new(0), kind)
}
