//! Creates topics on first use, in the background. The client retries until they exist.

use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::Requester;
use anyhow::{Context, bail};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest, TopicName};

use super::internal_topics::is_active;
use super::{CLIENT_ID, Cluster, INTERNAL_TOPICS, java_brokers};
use crate::blocking::spawn;
use crate::topic::OFFSETS_TOPIC;

const MAX_IN_FLIGHT: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between two attempts for one topic.
const PAUSE: Duration = Duration::from_secs(1);
/// A key that is valid for every coordinator type. A share key is `group:topic id:partition`.
const ANY_KEY: &str = "alluvium:AAAAAAAAAAAAAAAAAAAAAQ:0";

impl Cluster {
    /// Starts creating a topic, unless that is already in progress. The controller checks the
    /// permissions of `client`, or else of this broker.
    #[doc(alias = "AutoTopicCreationManager")]
    pub(crate) fn auto_create(self: &Arc<Self>, topic: &str, client: Option<Requester>) {
        let mut creating = self.creating.lock();
        if creating.len() >= MAX_IN_FLIGHT || !creating.insert(topic.to_owned()) {
            return;
        }
        let (cluster, topic) = (Arc::clone(self), topic.to_owned());
        spawn(async move {
            if let Err(error) = cluster.create(&topic, client).await {
                tracing::warn!(topic, "cannot create the topic: {error:#}");
            }
            tokio::time::sleep(PAUSE).await;
            cluster.creating.lock().remove(&topic);
        });
    }

    async fn create(&self, name: &str, client: Option<Requester>) -> anyhow::Result<()> {
        let has_java = java_brokers(&self.image()).next().is_some();
        let new = match (0..).zip(INTERNAL_TOPICS).find(|(_, internal)| *internal == name) {
            None if name == crate::topic::METADATA_TOPIC => {
                self.settings.remote_log_topic.as_ref().context("tiered storage is not enabled")?
            }
            None => &self.settings.new_topic,
            Some(_) if name == OFFSETS_TOPIC && !has_java => &self.settings.offsets_topic,
            Some((key_type, _)) => return self.create_on_java_broker(key_type).await,
        };
        let configs = new.configs.iter().map(|(key, value)| {
            let config = CreatableTopicConfig::default().with_name(key.clone().into());
            config.with_value(Some(value.clone().into()))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(name.to_owned().into()))
            .with_num_partitions(new.partitions)
            .with_replication_factor(new.replication_factor)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let response = match &client {
            Some(client) => self.forwarder.call_as(client, 7, &request).await?,
            None => self.forwarder.call(7, &request).await?,
        };
        for topic in response.topics {
            match ResponseError::try_from_code(topic.error_code) {
                None | Some(ResponseError::TopicAlreadyExists) => {}
                Some(ResponseError::TopicAuthorizationFailed) if client.is_none() => {
                    bail!("this broker's principal lacks `Create` on the cluster")
                }
                Some(error) => bail!("{error:?}: {}", topic.error_message.unwrap_or_default()),
            }
        }
        Ok(())
    }

    /// Asks a Java broker for a coordinator, so that it creates the topic with its own settings.
    async fn create_on_java_broker(&self, key_type: i8) -> anyhow::Result<()> {
        let broker = java_brokers(&self.image()).find(|it| is_active(it)).map(|it| it.id);
        let address = broker.and_then(|id| self.inter_broker_address(id));
        let address = address.context("no Java broker is running")?;
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_coordinator_keys(vec![ANY_KEY.into()]);
        let response = self.connect(&address, CLIENT_ID).await?.call(6, &request, TIMEOUT).await?;
        let mut errors = response
            .coordinators
            .iter()
            .filter_map(|it| ResponseError::try_from_code(it.error_code));
        match errors.find(|it| !it.is_retriable()) {
            None => Ok(()),
            Some(
                ResponseError::GroupAuthorizationFailed
                | ResponseError::TransactionalIdAuthorizationFailed,
            ) => bail!("this broker's principal lacks `Describe` on groups and transactional IDs"),
            Some(error) => {
                bail!("the Java broker responded with {}", crate::error::code_name(error.code()))
            }
        }
    }
}
