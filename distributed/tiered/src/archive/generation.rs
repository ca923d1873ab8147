//! The object that commits a backup: `docs/format/backup.md`.

use std::collections::BTreeMap;
use std::iter;
use std::ops::Range;
use std::str::Lines;

use alluvium_record_format::{Offset, Timestamp, Uuid};
use alluvium_recovery::{EpochEntry, encode_epochs, parse_epochs};
use serde::{Deserialize, Serialize};

use super::accept::Accepted;
use super::lines::{VERSION, read_lines, write_lines};
use super::loss::LossJson;
use super::part::{Digest, Part};
use super::topic::TopicJson;
use super::{Loss, Result, TopicInfo};
use crate::error::Fault;
use crate::json::{self, SegmentJson, invalid};
use crate::{Bucket, PartitionId};

/// Replaces the topic ID of a partition that has none.
pub(super) const NO_TOPIC_ID: Uuid = Uuid::from_bytes([0; 16]);

/// The state of a partition at one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Generation {
    pub(super) created: Timestamp,
    /// The local log start offset and the log end offset.
    pub(super) offsets: Range<Offset>,
    /// The checkpointed log start offset, which is lower if the partition is tiered.
    pub(super) checkpoint: Offset,
    /// The checkpointed high watermark of a partition that has other in-sync replicas.
    pub(super) committed: Option<Offset>,
    /// Whether a [`Cut`](super::Cut) found transactional producers.
    pub(super) has_transactions: bool,
    pub(super) epochs: Vec<EpochEntry>,
    pub(super) config: BTreeMap<String, String>,
    pub(super) parts: Vec<Part>,
    /// Whether the backup checked that no gap between the parts is a loss.
    pub(super) are_gaps_valid: bool,
    pub(super) topic: Option<TopicInfo>,
    pub(super) cluster_id: Option<String>,
    /// The losses that the operator has not accepted.
    pub(super) losses: Vec<Loss>,
    /// See [`BackupSummary::unproven`](super::BackupSummary::unproven).
    pub(super) unproven: Vec<u32>,
    pub(super) accepted: Accepted,
    /// The permission bits that all segments had. Format 8 and earlier do not record them.
    pub(super) mode: Option<u32>,
    /// Whether the source's files showed that it has no replica.
    pub(super) is_only_copy: bool,
}

impl Generation {
    pub(super) fn key(partition: &PartitionId, number: u32) -> String {
        format!("{}/{number:010}.backup", partition.dir())
    }

    pub(super) fn parse_key(key: &str) -> Option<(PartitionId, u32)> {
        let (dir, name) = key.strip_suffix(".backup")?.rsplit_once('/')?;
        let (partition, number) = (PartitionId::parse(dir)?, name.parse().ok()?);
        (Self::key(&partition, number) == key).then_some((partition, number))
    }

    /// Returns the first offset of the parts, which can be below the log start offset.
    pub(super) fn base(&self) -> Offset {
        self.parts.first().map_or(self.offsets.start, |it| it.base.min(self.offsets.start))
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.parts.iter().map(|it| u64::from(it.segment.size_bytes)).sum()
    }

    pub(super) fn read(bucket: &Bucket, partition: &PartitionId, number: u32) -> Result<Self> {
        let key = Self::key(partition, number);
        read_lines(bucket, &key, |header, lines| Self::parse(header, lines, partition))
    }

    pub(super) fn write(
        &self,
        bucket: &Bucket,
        partition: &PartitionId,
        number: u32,
    ) -> Result<()> {
        let holes = self.accepted.holes.iter().map(|it| [it.start.get(), it.end.get()]);
        let header = json::encode(&HeaderJson {
            accepted: holes.collect(),
            accepted_below: self.accepted.unproven_below,
            begin: self.offsets.start.get(),
            checkpoint: self.checkpoint.get(),
            cluster_id: self.cluster_id.clone(),
            committed: self.committed.map(Offset::get),
            config: self.config.clone(),
            created: self.created.get(),
            end: self.offsets.end.get(),
            epochs: encode_epochs(&self.epochs),
            gaps_valid: self.are_gaps_valid,
            losses: self.losses.iter().map(LossJson::from).collect(),
            mode: self.mode,
            only_copy: self.is_only_copy,
            topic: self.topic.clone().map(TopicJson::from),
            transactions: self.has_transactions,
            unproven: self.unproven.clone(),
            version: VERSION,
        });
        let parts = self.parts.iter().map(|Part { segment, base, stamp }| {
            let segment = SegmentJson::of(segment);
            json::encode(&PartJson { base: base.get(), segment, stamp: stamp.clone() })
        });
        write_lines(bucket, &Self::key(partition, number), iter::once(header).chain(parts))
    }

    fn parse(header: HeaderJson, lines: Lines<'_>, partition: &PartitionId) -> Result<Self, Fault> {
        let hole = |[begin, end]: [i64; 2]| Offset::new(begin)..Offset::new(end);
        Ok(Self {
            accepted: Accepted {
                holes: header.accepted.into_iter().map(hole).collect(),
                unproven_below: header.accepted_below,
            },
            created: Timestamp::new(header.created),
            offsets: Offset::new(header.begin)..Offset::new(header.end),
            checkpoint: Offset::new(header.checkpoint),
            committed: header.committed.map(Offset::new),
            has_transactions: header.transactions,
            unproven: header.unproven,
            epochs: parse_epochs(header.epochs.as_bytes()).map_err(Fault::corrupt)?,
            config: header.config,
            are_gaps_valid: header.gaps_valid,
            parts: lines.map(|line| parse_part(line, partition)).collect::<Result<_, _>>()?,
            topic: header.topic.map(TopicInfo::from),
            cluster_id: header.cluster_id,
            mode: header.mode,
            is_only_copy: header.only_copy,
            losses: header.losses.into_iter().map(Loss::from).collect(),
        })
    }
}

fn parse_part(line: &str, partition: &PartitionId) -> Result<Part, Fault> {
    let json: PartJson = json::parse(line)?;
    let mut segment = json.segment.into_segment(0)?;
    let digest = Digest::of(&segment.key).filter(|_| segment.key.partition == *partition);
    let digest = digest.ok_or_else(|| invalid("remoteLogSegmentId"))?;
    (segment.size_bytes, segment.indexes_crc) = (digest.size_bytes, Some(digest.indexes_crc));
    Ok(Part { segment: segment.into(), base: Offset::new(json.base), stamp: json.stamp })
}

#[derive(Serialize, Deserialize)]
struct HeaderJson {
    #[serde(default)]
    accepted: Vec<[i64; 2]>,
    #[serde(default)]
    accepted_below: u32,
    begin: i64,
    checkpoint: i64,
    cluster_id: Option<String>,
    committed: Option<i64>,
    config: BTreeMap<String, String>,
    created: i64,
    end: i64,
    epochs: String,
    #[serde(default)]
    gaps_valid: bool,
    #[serde(default)]
    losses: Vec<LossJson>,
    mode: Option<u32>,
    #[serde(default)]
    only_copy: bool,
    topic: Option<TopicJson>,
    #[serde(default)]
    transactions: bool,
    #[serde(default)]
    unproven: Vec<u32>,
    version: u32,
}

#[derive(Serialize, Deserialize)]
struct PartJson {
    base: i64,
    segment: SegmentJson,
    stamp: String,
}
