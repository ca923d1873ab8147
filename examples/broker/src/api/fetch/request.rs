//! Fetch request decoding. Every length is checked against the frame size.

use alluvium_record_format::Uuid;

use crate::net::Header;
use crate::wire::{Malformed, Reader};

/// A decoded Fetch request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) replica_id: i32,
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) isolation_level: i8,
    pub(super) session_id: i32,
    pub(super) topics: Vec<FetchTopic>,
}

#[derive(Debug)]
pub(super) struct FetchTopic {
    /// Up to version 12.
    pub(super) name: String,
    /// Since version 13.
    pub(super) id: Uuid,
    pub(super) partitions: Vec<FetchPartition>,
}

#[derive(Debug)]
pub(super) struct FetchPartition {
    pub(super) partition: i32,
    pub(super) current_leader_epoch: i32,
    pub(super) fetch_offset: i64,
    pub(super) last_fetched_epoch: i32,
    pub(super) max_bytes: i32,
}

impl Request {
    pub(super) fn read(header: &Header, frame: &[u8]) -> Result<Self, Malformed> {
        let version = header.version;
        let mut reader = Reader::new(frame, version >= 12);
        reader.skip(header.len)?;
        // Since version 15 the replica ID is a tagged field, which consumers omit.
        let replica_id = if version <= 14 { reader.i32()? } else { -1 };
        let (max_wait_ms, min_bytes) = (reader.i32()?, reader.i32()?);
        let (max_bytes, isolation_level) = (reader.i32()?, reader.i8()?);
        let session_id = if version >= 7 { reader.i32()? } else { 0 };
        if version >= 7 {
            reader.i32()?; // session epoch
        }
        let mut topics = Vec::new();
        for _ in 0..reader.count()?.unwrap_or(0) {
            topics.push(FetchTopic::read(version, &mut reader)?);
        }
        // The remaining fields (forgotten topics, rack ID) are unused.
        Ok(Self {
            replica_id,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            session_id,
            topics,
        })
    }

    /// Returns whether the request has enough partitions to run as blocking work.
    pub(super) fn is_wide(&self) -> bool {
        self.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() > WIDE
    }
}

impl FetchTopic {
    fn read(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (mut name, mut id) = (String::new(), Uuid::default());
        if version >= 13 {
            id = reader.uuid()?;
        } else {
            reader.string()?.unwrap_or_default().clone_into(&mut name);
        }
        let mut partitions = Vec::new();
        for _ in 0..reader.count()?.unwrap_or(0) {
            partitions.push(FetchPartition::read(version, reader)?);
        }
        reader.tagged_fields()?;
        Ok(Self { name, id, partitions })
    }
}

impl FetchPartition {
    fn read(version: i16, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let partition = reader.i32()?;
        let current_leader_epoch = if version >= 9 { reader.i32()? } else { -1 };
        let fetch_offset = reader.i64()?;
        let last_fetched_epoch = if version >= 12 { reader.i32()? } else { -1 };
        if version >= 5 {
            reader.i64()?; // follower's log start offset
        }
        let max_bytes = reader.i32()?;
        reader.tagged_fields()?;
        Ok(Self { partition, current_leader_epoch, fetch_offset, last_fetched_epoch, max_bytes })
    }
}

/// Partition count above which the reads cost several times as much as a thread handoff.
const WIDE: usize = 100;
