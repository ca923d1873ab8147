//! Broker settings from command-line flags and a Kafka properties file.

mod args;
mod backends;
mod cluster;
pub(crate) mod connections;
pub(crate) mod dynamic;
mod endpoint;
mod error;
mod groups;
mod jaas_file;
mod layers;
mod listeners;
mod providers;
mod security;
mod sockets;
mod sources;
#[cfg(test)]
mod tests;
mod tiered;
mod unsupported;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use alluvium_log_manager::BrokerConfig;
use alluvium_log_manager::Durability;
pub(crate) use alluvium_log_manager::config::config_def::{Key, Resource, Type, Update, list};
use alluvium_log_manager::node::ServerProperties;
use alluvium_metadata::Configs;

pub use self::args::{Args, KernelTlsMode, ReadAheadMode};
pub(crate) use self::cluster::ClusterSettings;
pub(crate) use self::endpoint::Endpoint;
pub use self::error::SettingsError;
pub(crate) use self::groups::GroupSettings;
pub(crate) use self::layers::{Layers, Source, Synonym};
use self::listeners::{Listeners, host_and_port};
pub(crate) use self::security::{Channel, Protocol, SecuritySettings, is_security_key, unusable};
use self::sockets::Sockets;
pub(crate) use self::tiered::{TieredSettings, with_broker_defaults};

const ACKS_DURABILITY: &str = "alluvium.acks.durability";

/// The broker's settings.
///
/// # Examples
///
/// ```
/// use alluvium_broker::{Args, Settings};
/// use clap::Parser;
///
/// let read = |set| Settings::read(&Args::parse_from(["broker", "--data", "data", "--set", set]));
/// assert_eq!(read("num.partitions=3")?.partition_count, 3);
/// assert!(read("listeners=SASL_SSL://localhost:9093").is_err());
/// # Ok::<(), alluvium_broker::SettingsError>(())
/// ```
#[doc(alias = "KafkaConfig")]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
#[expect(clippy::partial_pub_fields, reason = "the private fields record what `read` was given")]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The log storage config.
    pub logs: BrokerConfig,
    /// The address of a standalone broker's first listener. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// Its advertised host and port. Defaults to the listener's own.
    pub advertise: Option<(String, u16)>,
    /// `node.id`. Defaults to the ID in `meta.properties`, or 1.
    pub node_id: Option<i32>,
    /// `cluster.id` for unformatted log directories. Defaults to a random ID.
    pub cluster_id: Option<String>,
    /// The address of the Prometheus endpoint.
    pub metrics: Option<SocketAddr>,
    /// Whether the endpoint also reports each partition's size, segment count and offsets.
    pub partition_metrics: bool,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `delete.topic.enable`.
    pub delete_topics: bool,
    /// `min.insync.replicas` for topics without an override. It is capped at the replica count.
    pub min_in_sync_replicas: u32,
    /// `alluvium.acks.durability`: what `acks=all` and an offset commit wait for if no other broker
    /// is in sync.
    pub acks_durability: Durability,
    /// `metadata.log.dir`: the location of Kafka's metadata log, if not in a log directory.
    pub metadata_log_dir: Option<PathBuf>,
    /// See [`Args::allow_unsupported_metadata`].
    pub allow_unsupported_metadata: bool,
    /// See [`Args::recreate_lost_partitions`].
    pub recreate_lost_partitions: bool,
    /// `num.partitions`: the default partition count of new topics.
    pub partition_count: u32,
    /// `socket.request.max.bytes`: a larger frame closes the connection.
    pub max_request_bytes: u32,
    /// `fetch.max.bytes`: the size limit of a fetch response. The first batch may exceed it.
    pub max_fetch_bytes: u32,
    /// `max.connections`.
    pub max_connections: u32,
    /// `queued.max.request.bytes`: the memory limit for in-flight requests.
    pub max_in_flight_bytes: u32,
    /// `connections.max.idle.ms`: the time without a request after which a connection is closed.
    pub max_idle_ms: u64,
    /// The timeout in milliseconds to receive each MiB of a request, or to make progress on sending
    /// a response.
    pub stall_ms: u64,
    /// Page cache hints for sequential consumers.
    pub read_ahead: ReadAheadMode,
    /// The PEM files with the TLS certificate chain and private key.
    pub tls: Option<(PathBuf, PathBuf)>,
    pub(crate) groups: GroupSettings,
    /// When to use kernel TLS.
    pub kernel_tls: KernelTlsMode,
    /// `None` in standalone mode.
    pub(crate) cluster: Option<ClusterSettings>,
    pub(crate) tiered: Option<TieredSettings>,
    /// The listeners to open; at least one.
    pub(crate) listeners: Vec<Endpoint>,
    /// This node's and the cluster's dynamic configs on a Kafka disk that is served standalone.
    pub(crate) disk_configs: [Configs; 2],
    pub(crate) security: SecuritySettings,
    /// The config file and `--set` values.
    static_config: ServerProperties,
    pub(crate) has_config_file: bool,
}

impl Settings {
    /// Returns the default settings, which listen on a free loopback port.
    #[must_use]
    pub fn new(logs: BrokerConfig) -> Self {
        let listen = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
        let channel =
            Channel { name: listeners::DEFAULT_NAME.to_owned(), protocol: Protocol::Plaintext };
        Self {
            logs,
            listen,
            advertise: None,
            node_id: None,
            cluster_id: None,
            metrics: None,
            partition_metrics: false,
            auto_create_topics: true,
            delete_topics: true,
            min_in_sync_replicas: 1,
            acks_durability: Durability::GroupCommit,
            metadata_log_dir: None,
            allow_unsupported_metadata: false,
            recreate_lost_partitions: false,
            partition_count: 1,
            max_request_bytes: 100 << 20,
            max_fetch_bytes: 55 << 20,
            max_connections: connections::DEFAULT_MAX,
            max_in_flight_bytes: 256 << 20,
            max_idle_ms: 600_000,
            stall_ms: 30_000,
            read_ahead: ReadAheadMode::default(),
            tls: None,
            groups: GroupSettings::default(),
            kernel_tls: KernelTlsMode::default(),
            cluster: None,
            tiered: None,
            listeners: vec![Endpoint::at(channel, listen)],
            disk_configs: Default::default(),
            security: SecuritySettings::default(),
            static_config: ServerProperties::default(),
            has_config_file: false,
        }
    }

    /// Reads the properties file and applies the flags on top of it.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid setting, and with [`SettingsError::Unsupported`] on a security or
    /// safety setting that the broker does not implement.
    pub fn read(args: &Args) -> Result<Self, SettingsError> {
        let (config, capitalized) = sources::read(args)?;
        let (logs, unknown) = BrokerConfig::from_properties(config.iter())
            .map_err(|source| SettingsError::Logs { source })?;
        for key in unknown {
            tracing::warn!("{key}");
        }
        let mut settings = Self::new(logs);
        settings.tls = args.tls_cert.clone().zip(args.tls_key.clone());
        settings.kernel_tls = args.kernel_tls;
        settings.security = SecuritySettings::read(&config, args)?;
        let Sockets { listeners, outbound } = settings.apply_protections(&config, args)?;
        settings.apply_static(&config)?;
        settings.listeners = Endpoint::all(&listeners, args)?;
        if let Some(outbound) = outbound {
            let cluster = ClusterSettings::read(&config, &settings, outbound)?;
            security::check_case(&cluster, &capitalized)?;
            settings.security.inter_broker = Some(cluster.inter_broker.clone());
            for (channel, key) in cluster.outbound() {
                let scoped = settings.security.scoped(channel, &Configs::new())?;
                settings.security.login(channel, &scoped, key)?;
            }
            settings.cluster = Some(cluster);
        } else {
            settings.expose_first_listener(&config, &listeners, args)?;
        }
        settings.metrics = args.metrics;
        settings.partition_metrics = args.partition_metrics;
        settings.read_ahead = args.read_ahead;
        settings.allow_unsupported_metadata = args.allow_unsupported_metadata;
        settings.recreate_lost_partitions = args.recreate_lost_partitions;
        settings.has_config_file = args.config.is_some();
        settings.static_config = config;
        Ok(settings)
    }

    /// Sets the public fields that describe a standalone broker's first listener.
    fn expose_first_listener(
        &mut self,
        config: &ServerProperties,
        listeners: &Listeners<'_>,
        args: &Args,
    ) -> Result<(), SettingsError> {
        let Endpoint { channel, bind, .. } = &self.listeners[0];
        let mut advertised = listeners.advertised(channel);
        if self.listeners.len() == 1 {
            let protocol = self.secured(channel).protocol;
            let other = listeners.advertised.iter().find(|it| protocol.covers(it.channel.protocol));
            advertised = advertised.or(other.map(|it| it.address));
            let own =
                config.get(&(channel.prefix() + connections::MAX)).and_then(|it| it.parse().ok());
            self.max_connections = self.max_connections.min(own.unwrap_or(u32::MAX));
        }
        self.listen = *bind;
        self.advertise = match (&args.advertise, advertised) {
            (Some(text), _) => Some(host_and_port("--advertise", text)?),
            (None, Some(it)) => Some(host_and_port("advertised.listeners", it)?),
            (None, None) => None,
        };
        Ok(())
    }

    /// Returns the listeners, with the caller's changes to the public fields.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let mut all = self.listeners.clone();
        if let (Some(first), None) = (all.first_mut(), &self.cluster) {
            if first.bind != self.listen {
                *first = Endpoint::at(first.channel.clone(), self.listen);
            }
            if let Some(address) = self.advertise.clone() {
                (first.host, first.port) = address;
            }
        }
        all
    }

    /// Returns a channel with the protocol that it has once the PEM files have turned TLS on.
    pub(crate) fn secured(&self, channel: &Channel) -> Channel {
        let protocol = match channel.protocol {
            protocol if self.cluster.is_some() => protocol,
            Protocol::Plaintext if self.tls.is_some() => Protocol::Ssl,
            Protocol::SaslPlaintext if self.tls.is_some() => Protocol::SaslSsl,
            protocol => protocol,
        };
        Channel { protocol, ..channel.clone() }
    }

    /// Returns a static config that is a non-negative integer, or Kafka's default.
    pub(crate) fn number(&self, key: &'static str) -> Result<u64, SettingsError> {
        let text =
            self.static_config.get(key).or_else(|| Key::of_broker(key)?.default).unwrap_or("unset");
        text.parse().map_err(|_other| SettingsError::value(key, text, "a non-negative integer"))
    }

    /// Returns the config file and the `--set` values.
    pub(crate) const fn static_config(&self) -> &ServerProperties {
        &self.static_config
    }

    /// Checks and applies dynamic broker configs, which take precedence over static ones.
    pub(crate) fn apply_dynamic(
        &mut self,
        own: &Configs,
        cluster: &Configs,
    ) -> Result<(), SettingsError> {
        self.disk_configs = [own.clone(), cluster.clone()];
        let mut pairs: Vec<_> = self.static_config.iter().collect();
        let mut changed = None;
        for (key, value) in cluster.iter().chain(own) {
            changed = changed
                .or(Some(key.as_str()).filter(|key| is_security_key(key) && !value.is_empty()));
            pairs.push((key, value));
        }
        let merged = pairs.into_iter().collect();
        let listeners = self.apply_protections(&merged, &Args::default())?.listeners;
        let mut pairs = listeners.all().zip(&self.listeners);
        let differs = pairs.any(|(new, old)| new.channel.protocol != old.channel.protocol);
        let changed = changed.or(differs.then_some("listeners"));
        let reason = "a standalone broker takes its security settings only from --config and --set";
        changed.map_or(Ok(()), |key| {
            Err(SettingsError::Unsupported { key: key.into(), reason: reason.into() })
        })
    }

    /// Returns whether the config relies on controllers in other processes.
    pub(crate) fn is_member_config(&self) -> bool {
        let voters = self.static_config.get("controller.quorum.voters").unwrap_or_default();
        unsupported::only_role(&self.static_config, "broker").is_some()
            || voters.matches('@').count() > 1
    }

    /// Disables offset expiry on a Kafka disk, unless the operator supplied the retention time.
    pub(crate) fn distrust_default_offset_retention(&mut self) {
        if !self.has_config_file && self.static_config.get(GroupSettings::RETENTION).is_none() {
            tracing::warn!(
                "offsets will not expire without --config or `offsets.retention.minutes`"
            );
            self.groups.retention_ms = None;
        }
    }

    /// Applies or rejects the security and safety settings that can also be dynamic.
    fn apply_protections<'a>(
        &mut self,
        config: &'a ServerProperties,
        args: &Args,
    ) -> Result<Sockets<'a>, SettingsError> {
        self.min_in_sync_replicas =
            integer(config, "min.insync.replicas", self.min_in_sync_replicas)?;
        self.acks_durability = match config.get(ACKS_DURABILITY) {
            None | Some("synced") => Durability::GroupCommit,
            Some("page-cache") => Durability::PageCache,
            Some(text) => {
                return Err(SettingsError::value(
                    ACKS_DURABILITY,
                    text,
                    "`synced` or `page-cache`",
                ));
            }
        };
        let none = &Configs::new();
        connections::check(Layers { own: none, cluster: none, file: config }).map_err(
            |(key, reason)| match config.get(key) {
                Some(text) if key.ends_with(connections::MAX) => {
                    SettingsError::value(connections::MAX, text, "an integer from 0 to 2147483647")
                }
                _ => unsupported::refusal(key, &reason),
            },
        )?;
        let max = config.get(connections::MAX).and_then(|it| it.parse().ok());
        self.max_connections = max.unwrap_or(self.max_connections);
        Sockets::select(config, self, args)
    }

    fn apply_static(&mut self, config: &ServerProperties) -> Result<(), SettingsError> {
        // Kafka's default for these keys is -1, which means unset.
        let given = |key| config.get(key).filter(|text| *text != "-1").map(|text| (key, text));
        if let Some((key, text)) = given("node.id").or_else(|| given("broker.id")) {
            let id = text.parse().ok().filter(|id| *id >= 0);
            self.node_id =
                Some(id.ok_or_else(|| SettingsError::value(key, text, "a non-negative integer"))?);
        }
        if let Some((key, text)) = given("queued.max.request.bytes") {
            match text.parse::<i64>() {
                Ok(..=0) => {}
                Ok(bytes) => {
                    self.max_in_flight_bytes =
                        i32::try_from(bytes).unwrap_or(i32::MAX).cast_unsigned();
                }
                Err(_) => return Err(SettingsError::value(key, text, "a number of bytes")),
            }
        }
        self.groups = GroupSettings::read(config)?;
        self.tiered = TieredSettings::read(config)?;
        self.cluster_id = config.get("cluster.id").map(str::to_owned);
        self.metadata_log_dir =
            config.get("metadata.log.dir").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        self.auto_create_topics = is_enabled(config, "auto.create.topics.enable")?;
        self.delete_topics = is_enabled(config, "delete.topic.enable")?;
        self.partition_count = integer(config, "num.partitions", self.partition_count)?;
        self.max_request_bytes =
            integer(config, "socket.request.max.bytes", self.max_request_bytes)?;
        self.max_fetch_bytes = integer(config, "fetch.max.bytes", self.max_fetch_bytes)?;
        self.max_in_flight_bytes = self.max_in_flight_bytes.max(self.max_request_bytes);
        if let Some(text) = config.get("connections.max.idle.ms") {
            self.max_idle_ms = idle_ms(text)?;
        }
        Ok(())
    }
}

/// Parses a boolean that defaults to true.
fn is_enabled(config: &ServerProperties, key: &'static str) -> Result<bool, SettingsError> {
    let text = config.get(key).unwrap_or("true");
    text.to_ascii_lowercase()
        .parse()
        .map_err(|_other| SettingsError::value(key, text, "true or false"))
}

fn integer(
    config: &ServerProperties,
    key: &'static str,
    default: u32,
) -> Result<u32, SettingsError> {
    config.get(key).map_or(Ok(default), |text| positive(key, text))
}

fn positive(key: &'static str, text: &str) -> Result<u32, SettingsError> {
    match text.parse() {
        Ok(number @ 1..=0x7fff_ffff) => Ok(number),
        _ => Err(SettingsError::value(key, text, "an integer from 1 to 2147483647")),
    }
}

/// Parses the idle timeout. As in Kafka, a negative value disables it.
fn idle_ms(text: &str) -> Result<u64, SettingsError> {
    let invalid =
        |_no_number| SettingsError::value("connections.max.idle.ms", text, "milliseconds");
    let parsed = text.trim().parse::<i64>().map_err(invalid)?;
    Ok(u64::try_from(parsed).unwrap_or(u64::MAX))
}
