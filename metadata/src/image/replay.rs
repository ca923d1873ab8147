//! The effect of each record type on the image: `docs/format/internal-records.md#replay`.

use std::collections::BTreeMap;
use std::sync::Arc;

use alluvium_record_format::Uuid;

use super::{
    Acl, BrokerImage, MetadataImage, PartitionImage, QuotaEntity, ScramCredential, TopicImage,
};
use crate::kraft::{BROKER_RESOURCE, TOPIC_RESOURCE};
use crate::{Message, MetadataError, Struct};

type Result<T = ()> = std::result::Result<T, MetadataError>;

/// The record types that leave the image unchanged, because a broker has no use for them.
const IRRELEVANT: [&str; 7] = [
    // Alluvium does not authenticate with tokens.
    "DelegationTokenRecord",
    "RemoveDelegationTokenRecord",
    // It only advances the log.
    "NoOpRecord",
    // A broker gets its block of IDs in the controller's response.
    "ProducerIdsRecord",
    // A broker finds the controllers through its config and the quorum's responses.
    "RegisterControllerRecord",
    "UnregisterControllerRecord",
    // Kafka 4.0 removed the migration, and ignores the record too.
    "ZkMigrationStateRecord",
];

impl MetadataImage {
    /// Applies a committed record.
    pub(super) fn replay(&mut self, record: &Message) -> Result {
        match record.schema().name() {
            "TopicRecord" => self.add_topic(record.get("Name")?, record.get("TopicId")?),
            "RemoveTopicRecord" => self.remove_topic(record.get("TopicId")?),
            "PartitionRecord" => self.add_partition(record)?,
            "PartitionChangeRecord" => self.change_partition(record)?,
            "ClearElrRecord" => self.clear_elr(record.get("TopicName")?),
            "ConfigRecord" => self.set_config(record)?,
            "FeatureLevelRecord" => {
                self.set_feature(record.get("Name")?, record.get("FeatureLevel")?);
            }
            "RegisterBrokerRecord" => {
                self.brokers.insert(record.get("BrokerId")?, BrokerImage::new(record)?);
            }
            "UnregisterBrokerRecord" => {
                self.brokers.remove(&record.get::<i32>("BrokerId")?);
            }
            "BrokerRegistrationChangeRecord" => self.change_broker(record)?,
            "FenceBrokerRecord" => self.set_fenced(record, true)?,
            "UnfenceBrokerRecord" => self.set_fenced(record, false)?,
            "AccessControlEntryRecord" => {
                self.acls.insert(record.get("Id")?, Acl::new(record)?);
            }
            "RemoveAccessControlEntryRecord" => {
                self.acls.remove(record.get("Id")?);
            }
            "UserScramCredentialRecord" => {
                let key = (record.get("Name")?, record.get("Mechanism")?);
                Arc::make_mut(&mut self.scram_credentials)
                    .insert(key, ScramCredential::new(record)?);
            }
            "RemoveUserScramCredentialRecord" => {
                let key = (record.get("Name")?, record.get("Mechanism")?);
                Arc::make_mut(&mut self.scram_credentials).remove(&key);
            }
            "ClientQuotaRecord" => self.set_quota(record)?,
            name if IRRELEVANT.contains(&name) => {}
            _ => self.skip(),
        }
        Ok(())
    }

    pub(super) fn skip(&mut self) {
        self.skipped_records = self.skipped_records.saturating_add(1);
    }

    fn add_topic(&mut self, name: &str, id: Uuid) {
        // A valid log never reuses a live name or id. Keep the two maps consistent regardless.
        if let Some(old) = Arc::make_mut(&mut self.topics).remove(&id) {
            Arc::make_mut(&mut self.topic_ids).remove(&old.name);
        }
        if let Some(old_id) = Arc::make_mut(&mut self.topic_ids).insert(name.to_owned(), id) {
            Arc::make_mut(&mut self.topics).remove(&old_id);
        }
        let topic = TopicImage { name: name.to_owned(), id, partitions: BTreeMap::new() };
        Arc::make_mut(&mut self.topics).insert(id, Arc::new(topic));
    }

    fn remove_topic(&mut self, id: Uuid) {
        let Some(topic) = Arc::make_mut(&mut self.topics).remove(&id) else { return self.skip() };
        Arc::make_mut(&mut self.topic_ids).remove(&topic.name);
        Arc::make_mut(&mut self.topic_configs).remove(&topic.name);
    }

    fn add_partition(&mut self, record: &Message) -> Result {
        if let Some(topic) = self.topic_mut(record.get("TopicId")?) {
            topic
                .partitions
                .insert(record.get("PartitionId")?, Arc::new(PartitionImage::new(record)?));
        } else {
            self.skip();
        }
        Ok(())
    }

    fn change_partition(&mut self, record: &Message) -> Result {
        let (id, index): (Uuid, i32) = (record.get("TopicId")?, record.get("PartitionId")?);
        match self.topic_mut(id).and_then(|topic| topic.partitions.get_mut(&index)) {
            Some(partition) => Arc::make_mut(partition).merge(record)?,
            None => self.skip(),
        }
        Ok(())
    }

    /// Clears the ELR in one topic, or in all topics if `name` is empty.
    fn clear_elr(&mut self, name: &str) {
        if !name.is_empty() && self.topic(name).is_none() {
            return self.skip();
        }
        let named = self.topics().filter(|it| name.is_empty() || it.name == name);
        let changed = named.filter(|it| it.partitions.values().any(|it| it.has_elr()));
        for id in changed.map(TopicImage::id).collect::<Vec<_>>() {
            let partitions = self.topic_mut(id).into_iter().flat_map(|it| &mut it.partitions);
            for (_, partition) in partitions.filter(|it| it.1.has_elr()) {
                Arc::make_mut(partition).clear_elr();
            }
        }
    }

    fn topic_mut(&mut self, id: Uuid) -> Option<&mut TopicImage> {
        Arc::make_mut(&mut self.topics).get_mut(&id).map(Arc::make_mut)
    }

    fn set_config(&mut self, record: &Message) -> Result {
        let resources = match record.get("ResourceType")? {
            TOPIC_RESOURCE => Arc::make_mut(&mut self.topic_configs),
            BROKER_RESOURCE => &mut self.broker_configs,
            other => Arc::make_mut(&mut self.other_configs).entry(other).or_default(),
        };
        let (resource, key): (&str, &str) = (record.get("ResourceName")?, record.get("Name")?);
        let configs = resources.entry(resource.to_owned()).or_default();
        match record.get("Value")? {
            Some(value) => configs.insert(key.to_owned(), value),
            None => configs.remove(key),
        };
        if configs.is_empty() {
            resources.remove(resource);
        }
        Ok(())
    }

    fn set_quota(&mut self, record: &Message) -> Result {
        let parts = record.get::<Vec<&Struct>>("Entity")?.into_iter();
        let entity = parts.map(|part| Ok((part.get("EntityType")?, part.get("EntityName")?)));
        let (entity, key): (QuotaEntity, String) =
            (entity.collect::<Result<_>>()?, record.get("Key")?);
        let value =
            (!record.get::<bool>("Remove")?).then_some(record.get::<f64>("Value")?.to_bits());
        let quotas = Arc::make_mut(&mut self.client_quotas);
        let mut values = quotas.remove(&entity).unwrap_or_default();
        values.remove(&key);
        values.extend(value.map(|bits| (key, bits)));
        quotas.extend((!values.is_empty()).then_some((entity, values)));
        Ok(())
    }

    fn set_feature(&mut self, name: &str, level: i16) {
        match level {
            0 => self.features.remove(name),
            level => self.features.insert(name.to_owned(), level),
        };
    }

    fn change_broker(&mut self, record: &Message) -> Result {
        match self.registration(record.get("BrokerId")?, record.get("BrokerEpoch")?) {
            Some(broker) => broker.merge(record)?,
            None => self.skip(),
        }
        Ok(())
    }

    fn set_fenced(&mut self, record: &Message, fenced: bool) -> Result {
        match self.registration(record.get("Id")?, record.get("Epoch")?) {
            Some(broker) => broker.fenced = fenced,
            None => self.skip(),
        }
        Ok(())
    }

    fn registration(&mut self, id: i32, epoch: i64) -> Option<&mut BrokerImage> {
        self.brokers.get_mut(&id).filter(|broker| broker.epoch == epoch)
    }
}
