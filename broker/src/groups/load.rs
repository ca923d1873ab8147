//! Rebuilds a shard from its partition, which Kafka may have written.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use alluvium_log_manager::read::RecordRef;
use alluvium_log_manager::{Isolation, Log, ReadOptions};
use alluvium_metadata::{GroupType, GroupsImage, Message, MetadataError, schemas};
use alluvium_record_format::ControlRecord;
use anyhow::Context;

use super::limits::Limits;
use super::membership::Membership;
use super::records::Change;
use super::shard::Group;
use super::{Now, Shard};

/// Waits until the whole log is replicated.
///
/// A new leader cannot tell which records past its high watermark were acknowledged. Skipping them
/// could rewind a consumer, and serving them could expose a commit that is later truncated.
pub(super) async fn replicated(log: &Log, partition: i32) {
    let is_replicated = || log.high_watermark() >= log.log_end_offset();
    let mut seen = log.version();
    if !is_replicated() {
        tracing::info!(
            partition,
            "waiting for the ISR of __consumer_offsets before loading groups"
        );
    }
    while !is_replicated() {
        seen = log.changed(seen).await;
    }
}

/// The replayed contents of an offsets partition.
#[derive(Debug, Default)]
pub(super) struct Replay {
    image: GroupsImage,
    /// The latest `GroupMetadataValue` of each classic group.
    classic: HashMap<String, Vec<u8>>,
    unknown_records: u64,
}

impl Replay {
    /// Reads up to the high watermark. Wait until the log is [`replicated`] first.
    pub(super) fn read(log: &Log) -> anyhow::Result<Self> {
        let mut replay = Self::default();
        let options = ReadOptions::new().isolation(Isolation::HighWatermark).control_records(true);
        let mut reader = log.reader(options.skip_deletes(true));
        while let Some(batch) = reader.next_batch()? {
            for record in batch.records()? {
                let record = record?;
                let context = || format!("invalid record at offset {}", record.offset);
                replay.apply(&record).with_context(context)?;
            }
        }
        Ok(replay)
    }

    fn apply(&mut self, record: &RecordRef<'_>) -> anyhow::Result<()> {
        let transaction = record.batch.producer_id.filter(|_| record.batch.is_transactional);
        if record.batch.is_control {
            let control = ControlRecord::parse(record.key, record.value);
            if let (ControlRecord::EndTxn(marker), Some(producer)) =
                (control.map_err(anyhow::Error::msg)?, transaction)
            {
                self.image.end_transaction(producer, marker.outcome);
            }
            return Ok(());
        }
        let key = record.key.unwrap_or_default();
        match self.image.apply(record.offset, transaction, key, record.value) {
            Err(MetadataError::UnknownType(_)) => self.unknown_records += 1,
            applied => applied?,
        }
        if let Ok(key) = Message::decode(&schemas::GROUP_METADATA_KEY, key) {
            match record.value {
                Some(value) => self.classic.insert(key.get("group")?, value.to_vec()),
                None => self.classic.remove(key.get::<&str>("group")?),
            };
        }
        Ok(())
    }

    /// Builds the shard from the groups that hash to this partition.
    pub(super) fn into_shard(
        self,
        limits: &Arc<Limits>,
        belongs: impl Fn(&str) -> bool,
        now: Now,
    ) -> anyhow::Result<Shard> {
        if self.unknown_records > 0 {
            let count = self.unknown_records;
            tracing::warn!(count, "skipped records of unknown types; offsets will not expire");
        }
        let pending =
            self.image.pending_offsets().map(|it| (it.0.to_owned(), it.1.clone(), it.2.clone()));
        let pending: Vec<_> = pending.collect();
        let (mut groups, mut in_transaction) =
            (self.image.finish(), HashMap::<_, BTreeMap<_, _>>::new());
        for (group, key, commit) in pending {
            let stable = groups.entry(group.clone()).or_default().offsets.get(&key);
            if stable.is_none_or(|it| it.record_offset < commit.record_offset) {
                in_transaction.entry(group).or_default().insert(key, commit.topic_id);
            }
        }
        for group in in_transaction.keys() {
            tracing::warn!(
                group,
                "offsets are in an open transaction, so consumers wait; end it on Kafka, or reset \
                 the group's offsets"
            );
        }
        let mut shard = Shard::new(Arc::clone(limits), now);
        for (id, stored) in groups {
            if !belongs(&id) {
                tracing::warn!(group = id, "ignoring a group stored under another partition count");
                continue;
            }
            let mut group = Group::new(&id, limits);
            // Only the newer protocols store members in records of their own.
            let implied = (!stored.members.is_empty()).then_some(GroupType::Consumer);
            group.stored_type = stored.group_type.or(implied);
            group.is_uncertain = self.unknown_records > 0;
            if let (Some(GroupType::Classic), Some(value)) =
                (group.stored_type, self.classic.get(&id))
            {
                group.membership = Membership::decode(value, now)?;
            }
            for (key, commit) in stored.offsets {
                group.apply(&Change::Offset(key, Some(commit.into())));
            }
            group.in_transaction = in_transaction.remove(&id).unwrap_or_default();
            shard.restore(&id, group, now);
        }
        Ok(shard)
    }
}
