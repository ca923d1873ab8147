//! The object that commits a backup: `docs/format/backup.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use alluvium_record_format::{Offset, Timestamp, Uuid, crc32c};
use alluvium_recovery::{EpochEntry, encode_epochs, parse_epochs};
use serde_json::{Value, json};

use super::accept::Accepted;
use super::part::{Digest, Part};
use super::{ArchiveError, Loss, Result, TopicInfo};
use crate::error::Fault;
use crate::json::{decode_segment, encode_segment, invalid, number, text};
use crate::{Bucket, PartitionId};

/// Replaces the topic ID of a partition that has none.
pub(super) const NO_TOPIC_ID: Uuid = Uuid::from_bytes([0; 16]);

/// Enough for over 100,000 parts.
const MAX_BYTES: u64 = 64 << 20;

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
        let holes: Vec<_> =
            self.accepted.holes.iter().map(|it| [it.start.get(), it.end.get()]).collect();
        let header = json!({
            "version": 1, "created": self.created.get(), "checkpoint": self.checkpoint.get(),
            "begin": self.offsets.start.get(), "end": self.offsets.end.get(),
            "epochs": encode_epochs(&self.epochs), "config": self.config,
            "gaps_valid": self.are_gaps_valid, "cluster_id": self.cluster_id,
            "committed": self.committed.map(Offset::get), "transactions": self.has_transactions,
            "unproven": self.unproven, "accepted_below": self.accepted.unproven_below,
            "accepted": holes,
            "topic": self.topic.as_ref().map(TopicInfo::encode),
            "losses": self.losses.iter().map(Loss::encode).collect::<Value>(),
        });
        let parts = self.parts.iter().map(|Part { segment, base, stamp }| {
            json!({ "base": base.get(), "stamp": stamp, "segment": encode_segment(segment) })
        });
        write_lines(bucket, &Self::key(partition, number), [header].into_iter().chain(parts))
    }

    fn parse(header: &Value, lines: &[Value], partition: &PartitionId) -> Result<Self, Fault> {
        let offset = |name| number(header, name).map(Offset::new);
        let losses = header["losses"].as_array().into_iter().flatten();
        let holes: Vec<(i64, i64)> =
            serde_json::from_value(header["accepted"].clone()).unwrap_or_default();
        Ok(Self {
            accepted: Accepted {
                holes: holes.iter().map(|it| Offset::new(it.0)..Offset::new(it.1)).collect(),
                unproven_below: number(header, "accepted_below").unwrap_or(0),
            },
            created: Timestamp::new(number(header, "created")?),
            offsets: offset("begin")?..offset("end")?,
            checkpoint: offset("checkpoint")?,
            committed: offset("committed").ok(),
            has_transactions: header["transactions"] == true,
            unproven: serde_json::from_value(header["unproven"].clone()).unwrap_or_default(),
            epochs: parse_epochs(text(header, "epochs")?.as_bytes()).map_err(Fault::corrupt)?,
            config: serde_json::from_value(header["config"].clone()).map_err(Fault::corrupt)?,
            are_gaps_valid: header["gaps_valid"] == true,
            parts: lines
                .iter()
                .map(|line| parse_part(line, partition))
                .collect::<Result<_, _>>()?,
            topic: TopicInfo::decode(&header["topic"]),
            cluster_id: header["cluster_id"].as_str().map(Into::into),
            losses: losses.map(Loss::decode).collect::<Result<_, _>>()?,
        })
    }
}

/// Returns JSON lines after a line with their checksum.
pub(super) fn encode_lines(lines: impl Iterator<Item = Value>) -> String {
    let body: String = lines.map(|it| it.to_string() + "\n").collect();
    format!("{}\n{body}", crc32c(body.as_bytes()))
}

/// Creates an object of such lines.
pub(super) fn write_lines(
    bucket: &Bucket,
    key: &str,
    lines: impl Iterator<Item = Value>,
) -> Result<()> {
    let text = encode_lines(lines);
    if text.len() as u64 > MAX_BYTES {
        let reason = "the list exceeds 64 MiB; start a new backup under another prefix";
        return Err(ArchiveError::refused(bucket.url_of(key), reason));
    }
    bucket.check_lease()?;
    Ok(bucket.create_object(key, text)?)
}

/// Reads such an object, and passes its header and its other lines to `parse`.
pub(super) fn read_lines<T>(
    bucket: &Bucket,
    key: &str,
    parse: impl FnOnce(&Value, &[Value]) -> Result<T, Fault>,
) -> Result<T> {
    let bytes = bucket.get_object(key, MAX_BYTES)?;
    let decode = || {
        let split = str::from_utf8(&bytes).ok().and_then(|text| text.split_once('\n'));
        let (_, body) = split
            .filter(|(crc, body)| crc.parse() == Ok(crc32c(body.as_bytes())))
            .ok_or_else(|| Fault::corrupt("it does not match its checksum"))?;
        let lines = body.lines().map(|it| serde_json::from_str(it).map_err(Fault::corrupt));
        let lines: Vec<Value> = lines.collect::<Result<_, _>>()?;
        let split = lines.split_first().filter(|(header, _)| header["version"] == 1);
        let (header, rest) =
            split.ok_or_else(|| Fault::corrupt("only `version` 1 is supported"))?;
        parse(header, rest)
    };
    Ok(decode().map_err(|fault| fault.at(bucket.url_of(key)))?)
}

fn parse_part(json: &Value, partition: &PartitionId) -> Result<Part, Fault> {
    let mut segment = decode_segment(&json["segment"], 0)?;
    let digest = Digest::of(&segment.key).filter(|_| segment.key.partition == *partition);
    let digest = digest.ok_or_else(|| invalid("remoteLogSegmentId"))?;
    (segment.size_bytes, segment.indexes_crc) = (digest.size_bytes, Some(digest.indexes_crc));
    let (base, stamp) = (Offset::new(number(json, "base")?), text(json, "stamp")?.to_owned());
    Ok(Part { segment: segment.into(), base, stamp })
}
