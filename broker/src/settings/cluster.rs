//! The settings of cluster mode: the controller quorum, all listeners and topic creation.

use std::time::Duration;

use alluvium_log_manager::config::config_def::split_voter;
use alluvium_log_manager::node::ServerProperties;
use alluvium_metadata::Authorizer;

use super::listeners::host_and_port;
use super::security::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use super::sockets::Outbound;
use super::{Channel, Endpoint, Settings, SettingsError, integer, is_enabled, list, positive};
use crate::topic::Overrides;

const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const VOTERS: &str = "controller.quorum.voters";

#[derive(Clone, Debug)]
pub(crate) struct ClusterSettings {
    pub(crate) node_id: i32,
    pub(crate) rack: Option<String>,
    /// The node id, if known, and `host:port` of at least one controller.
    pub(crate) controllers: Vec<(Option<i32>, String)>,
    pub(crate) listeners: Vec<Endpoint>,
    pub(crate) inter_broker: Channel,
    pub(crate) controller: Channel,
    pub(crate) authorizer: Option<Authorizer>,
    /// The cluster ID in the config or on disk, in case the controller does not reveal its own.
    pub(crate) cluster_id: Option<String>,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) registration_timeout: Duration,
    /// The time after which an unresponsive controller is abandoned.
    pub(crate) quorum_timeout: Duration,
    pub(crate) controlled_shutdown: bool,
    pub(crate) new_topic: TopicTemplate,
    pub(crate) offsets_topic: TopicTemplate,
    pub(crate) remote_log_topic: Option<TopicTemplate>,
}

/// The layout of an automatically created topic. -1 selects the controller's default.
#[derive(Clone, Debug)]
pub(crate) struct TopicTemplate {
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i16,
    pub(crate) configs: Overrides,
}

impl ClusterSettings {
    /// Returns the channels to the controllers and to other brokers, each with the key that names
    /// its SASL mechanism.
    pub(crate) const fn outbound(&self) -> [(&Channel, &'static str); 2] {
        [(&self.controller, CONTROLLER_MECHANISM), (&self.inter_broker, INTER_BROKER_MECHANISM)]
    }

    pub(super) fn read(
        config: &ServerProperties,
        settings: &Settings,
        Outbound { controller, inter_broker }: Outbound,
    ) -> Result<Self, SettingsError> {
        let node_id = settings
            .node_id
            .ok_or_else(|| SettingsError::value("node.id", "missing", "an unused node id"))?;
        let given = |key| config.get(key).filter(|text| !text.is_empty());
        if let Some(roles) = given("process.roles").filter(|it| !it.eq_ignore_ascii_case("broker"))
        {
            let expected = "`broker`, because this broker cannot replace a controller";
            return Err(SettingsError::value("process.roles", roles, expected));
        }
        let listeners = settings.listeners.clone();
        let ms =
            |key, default| integer(config, key, default).map(|ms| Duration::from_millis(ms.into()));
        let offsets = settings.groups.offsets_topic();
        Ok(Self {
            node_id,
            rack: given("broker.rack").map(str::to_owned),
            controllers: controllers(config, node_id)?,
            listeners,
            inter_broker,
            controller,
            authorizer: super::security::authorizer(config)?,
            cluster_id: settings.cluster_id.clone(),
            heartbeat_interval: ms("broker.heartbeat.interval.ms", 2000)?,
            registration_timeout: ms("initial.broker.registration.timeout.ms", 60_000)?,
            quorum_timeout: ms("controller.quorum.request.timeout.ms", 2000)?,
            controlled_shutdown: is_enabled(config, "controlled.shutdown.enable")?,
            new_topic: TopicTemplate {
                partitions: count(config, "num.partitions", -1)?,
                replication_factor: count(config, "default.replication.factor", -1)?,
                configs: Overrides::new(),
            },
            remote_log_topic: settings.tiered.as_ref().map(|it| it.metadata_topic.clone()),
            offsets_topic: TopicTemplate {
                partitions: offsets.partition_count.cast_signed(),
                replication_factor: count(config, "offsets.topic.replication.factor", 3)?,
                configs: offsets.overrides,
            },
        })
    }
}

fn count<T: TryFrom<u32>>(
    config: &ServerProperties,
    key: &'static str,
    default: T,
) -> Result<T, SettingsError> {
    let Some(text) = config.get(key) else { return Ok(default) };
    T::try_from(positive(key, text)?)
        .map_err(|_range| SettingsError::value(key, text, "at most 32767"))
}

fn controllers(
    config: &ServerProperties,
    node_id: i32,
) -> Result<Vec<(Option<i32>, String)>, SettingsError> {
    let mut all = Vec::new();
    for entry in list(config.get(VOTERS).unwrap_or_default()) {
        let (id, address) = split_voter(entry)
            .ok_or_else(|| SettingsError::value(VOTERS, entry, "ID@HOST:PORT"))?;
        if id == node_id {
            return Err(SettingsError::value(VOTERS, entry, "an id other than `node.id`"));
        }
        host_and_port(VOTERS, address)?;
        all.push((Some(id), address.to_owned()));
    }
    for entry in list(config.get(BOOTSTRAP).unwrap_or_default()) {
        let address = entry.split_once("://").map_or(entry, |(_, address)| address);
        host_and_port(BOOTSTRAP, address)?;
        all.push((None, address.to_owned()));
    }
    if all.is_empty() {
        return Err(SettingsError::value(BOOTSTRAP, "missing", "HOST:PORT of a controller"));
    }
    Ok(all)
}
