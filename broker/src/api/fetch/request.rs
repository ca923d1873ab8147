//! Fetch request decoding. Every length is checked against the frame size.

use std::sync::Arc;

use alluvium_log_manager::Isolation;
use alluvium_record_format::Uuid;

use crate::net::Header;
use crate::replicas::{Client, FetchPartition, TopicRef};
use crate::wire::{Malformed, Reader};

/// A decoded Fetch request.
#[derive(Debug)]
pub(super) struct Request {
    version: i16,
    pub(super) replica_id: i32,
    replica_epoch: i64,
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) isolation_level: i8,
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) topics: Vec<FetchTopic>,
    /// The partitions to remove from the session.
    pub(super) forgotten: Vec<(TopicKey, i32)>,
    pub(super) rack: Option<Box<str>>,
}

#[derive(Debug)]
pub(super) struct FetchTopic {
    pub(super) key: TopicKey,
    pub(super) partitions: Vec<FetchPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TopicKey {
    /// Up to version 12.
    Name(Arc<str>),
    /// Since version 13.
    Id(Uuid),
}

impl Request {
    pub(super) fn read(header: &Header, frame: &[u8]) -> Result<Self, Malformed> {
        let version = header.version;
        let mut reader = Reader::new(frame, version >= 12);
        reader.skip(header.len)?;
        // Since version 15 the replica ID is a tagged field, which consumers omit.
        let mut replica_id = if version <= 14 { reader.i32()? } else { -1 };
        let (max_wait_ms, min_bytes) = (reader.i32()?, reader.i32()?);
        let (max_bytes, isolation_level) = (reader.i32()?, reader.i8()?);
        let session_id = if version >= 7 { reader.i32()? } else { 0 };
        let session_epoch = if version >= 7 { reader.i32()? } else { -1 };
        let topics = reader.list(|reader| FetchTopic::read(version, reader))?;
        let forgotten =
            if version >= 7 { read_forgotten(version, &mut reader)? } else { Vec::new() };
        let rack = if version >= 11 { reader.string()? } else { None };
        let rack = rack.filter(|it| !it.is_empty()).map(Box::from);
        let mut replica_epoch = -1;
        if let Some(mut state) = reader.tagged_field(1)?.filter(|_| version >= 15) {
            (replica_id, replica_epoch) = (state.i32()?, state.i64()?);
        }
        Ok(Self {
            version,
            replica_id,
            replica_epoch,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            session_id,
            session_epoch,
            topics,
            forgotten,
            rack,
        })
    }

    /// Returns the sender. Source: `FetchParams` in Kafka.
    pub(super) const fn client(&self) -> Client {
        if self.replica_id >= 0 {
            return Client::Follower { id: self.replica_id, broker_epoch: self.replica_epoch };
        }
        let isolation = if self.isolation_level == 1 {
            Isolation::TxnCommitted
        } else {
            Isolation::HighWatermark
        };
        Client::Consumer { isolation, needs_leader: self.version < 11 && self.replica_id == -1 }
    }

    /// Returns whether the request lists all of its partitions.
    pub(super) const fn is_full(&self) -> bool {
        matches!(self.session_epoch, -1 | 0)
    }

    pub(super) const fn uses_topic_ids(&self) -> bool {
        self.version >= 13
    }
}

impl FetchTopic {
    pub(super) fn keys(&self) -> impl Iterator<Item = (TopicRef<'_>, i32)> {
        self.partitions.iter().map(|it| (self.key.as_ref(), it.partition))
    }

    fn read(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let key = TopicKey::read(version, reader)?;
        let partitions = reader.list(|reader| FetchPartition::read(version, reader))?;
        reader.tagged_fields()?;
        Ok(Self { key, partitions })
    }
}

impl TopicKey {
    fn read(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if version >= 13 {
            return reader.uuid().map(Self::Id);
        }
        Ok(Self::Name(reader.string()?.unwrap_or_default().into()))
    }

    /// Returns whether the name is longer than any topic's.
    pub(super) fn is_oversized(&self) -> bool {
        matches!(self, Self::Name(name) if name.len() > 249)
    }

    pub(super) fn as_ref(&self) -> TopicRef<'_> {
        match self {
            Self::Name(name) => TopicRef::Name(name),
            Self::Id(id) => TopicRef::Id(*id),
        }
    }
}

fn read_forgotten(
    version: i16,
    reader: &mut Reader<'_>,
) -> Result<Vec<(TopicKey, i32)>, Malformed> {
    let mut forgotten = Vec::new();
    for _ in 0..reader.count()?.unwrap_or(0) {
        let key = TopicKey::read(version, reader)?;
        for _ in 0..reader.count()?.unwrap_or(0) {
            forgotten.push((key.clone(), reader.i32()?));
        }
        reader.tagged_fields()?;
    }
    Ok(forgotten)
}

impl FetchPartition {
    fn read(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let partition = reader.i32()?;
        let current_leader_epoch = if version >= 9 { reader.i32()? } else { -1 };
        let fetch_offset = reader.i64()?;
        let last_fetched_epoch = if version >= 12 { reader.i32()? } else { -1 };
        let log_start_offset = if version >= 5 { reader.i64()? } else { -1 };
        let max_bytes = reader.i32()?;
        reader.tagged_fields()?;
        Ok(Self {
            partition,
            current_leader_epoch,
            fetch_offset,
            last_fetched_epoch,
            log_start_offset,
            max_bytes,
        })
    }
}

/// Partition count above which the reads cost several times as much as a thread handoff.
pub(super) const WIDE: usize = 1000;
