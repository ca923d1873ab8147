//! KRaft control records, found in the metadata log and its snapshots. Field names follow Kafka.

use alloc::string::String;
use alloc::vec::Vec;

use crate::{Timestamp, Uuid};

/// The result of a leader election.
///
/// Source: `LeaderChangeMessage` in Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "LeaderChangeMessage")]
pub struct LeaderChange {
    /// The schema version. Version 1 adds the voters' directory IDs.
    pub version: i16,
    /// Node ID of the new leader.
    pub leader_id: i32,
    /// All voters in the quorum.
    pub voters: Vec<Voter>,
    /// The voters that voted for the leader.
    pub granting_voters: Vec<Voter>,
}

impl LeaderChange {
    /// Creates a version 0 record, the version that Kafka 4.4 writes.
    #[must_use]
    pub const fn new(leader_id: i32, voters: Vec<Voter>, granting_voters: Vec<Voter>) -> Self {
        Self { version: 0, leader_id, voters, granting_voters }
    }
}

/// A voter in a [`LeaderChange`] record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Voter {
    /// The voter's node ID.
    pub voter_id: i32,
    /// ID of the voter's metadata log directory. Absent in version 0.
    pub voter_directory_id: Option<Uuid>,
}

impl Voter {
    /// Creates a voter with no directory ID, for a version 0 record.
    #[must_use]
    pub const fn new(voter_id: i32) -> Self {
        Self { voter_id, voter_directory_id: None }
    }
}

/// The first record of a metadata snapshot.
///
/// Source: `SnapshotHeaderRecord` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "SnapshotHeaderRecord")]
pub struct SnapshotHeader {
    /// The schema version, 0 in Kafka 4.4.
    pub version: i16,
    /// Append time of the last log record included in the snapshot.
    pub last_contained_log_timestamp: Timestamp,
}

/// The last record of a metadata snapshot.
///
/// Source: `SnapshotFooterRecord` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "SnapshotFooterRecord")]
pub struct SnapshotFooter {
    /// The schema version, 0 in Kafka 4.4.
    pub version: i16,
}

/// A change of the KRaft protocol version.
///
/// Source: `KRaftVersionRecord` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "KRaftVersionRecord")]
pub struct KRaftVersion {
    /// The schema version, 0 in Kafka 4.4.
    pub version: i16,
    /// The new `kraft.version`.
    pub kraft_version: i16,
}

/// A change of the quorum's voter set.
///
/// Source: `VotersRecord` in Kafka.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "VotersRecord")]
pub struct KRaftVoters {
    /// The schema version, 0 in Kafka 4.4.
    pub version: i16,
    /// The new voter set.
    pub voters: Vec<KRaftVoter>,
}

/// A voter in a [`KRaftVoters`] record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KRaftVoter {
    /// The voter's node ID.
    pub voter_id: i32,
    /// ID of the voter's metadata log directory.
    pub voter_directory_id: Uuid,
    /// The voter's listeners.
    pub endpoints: Vec<Endpoint>,
    /// The lowest `kraft.version` that the voter supports.
    pub min_supported_version: i16,
    /// The highest `kraft.version` that the voter supports.
    pub max_supported_version: i16,
}

/// A listener of a [`KRaftVoter`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The host.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}
