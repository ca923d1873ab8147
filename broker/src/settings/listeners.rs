//! Parses the listeners, and finds the security protocol of each.

use std::net::SocketAddr;

use alluvium_log_manager::config::config_def::split_address;
use alluvium_log_manager::node::ServerProperties;

use super::{Channel, Protocol, SettingsError, list};

pub(super) const LISTENERS: &str = "listeners";
pub(super) const ADVERTISED: &str = "advertised.listeners";
pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";
pub(super) const INTER_BROKER: &str = "inter.broker.listener.name";
pub(super) const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
pub(super) const DEFAULT_NAME: &str = "PLAINTEXT";
const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";
/// The default in Kafka, and here once the config advertises the broker to other machines.
const KAFKA_ADDRESS: &str = ":9092";

/// One `NAME://HOST:PORT` entry.
#[derive(Clone, Debug)]
pub(super) struct Listener<'a> {
    pub(super) channel: Channel,
    pub(super) address: &'a str,
}

/// The client listeners. Controller listeners are never opened, so any protocol is safe for them.
#[derive(Debug)]
pub(super) struct Listeners<'a> {
    /// The first client listener.
    pub(super) served: Listener<'a>,
    /// The remaining client listeners.
    pub(super) others: Vec<Listener<'a>>,
    pub(super) advertised: Vec<Listener<'a>>,
    /// The inter-broker listener, if the config names one.
    pub(super) inter_broker: Option<Channel>,
}

impl<'a> Listeners<'a> {
    pub(super) fn read(config: &'a ServerProperties) -> Result<Self, SettingsError> {
        let mut listeners = client_listeners(config, LISTENERS)?.into_iter();
        let advertised = client_listeners(config, ADVERTISED)?;
        let served = match (listeners.next(), config.get(LISTENERS)) {
            (Some(first), _) => first,
            (None, Some(text)) => {
                return Err(SettingsError::value(LISTENERS, text, "a non-controller listener"));
            }
            (None, None) => Listener {
                channel: channel(config, PROTOCOL_MAP, DEFAULT_NAME)?,
                address: if advertised.iter().all(Listener::is_loopback) {
                    DEFAULT_ADDRESS
                } else {
                    KAFKA_ADDRESS
                },
            },
        };
        let named = |key| {
            let name = config.get(key).filter(|value| !value.is_empty());
            name.map(|name| channel(config, key, name)).transpose()
        };
        let inter_broker = match (named(INTER_BROKER)?, named(INTER_BROKER_PROTOCOL)?) {
            (Some(listener), Some(other)) if listener.protocol != other.protocol => {
                let expected = "no value, or the protocol of `inter.broker.listener.name`";
                return Err(SettingsError::value(INTER_BROKER_PROTOCOL, &other.name, expected));
            }
            (_, Some(it)) if protocol(&it.name).is_some_and(|own| !it.protocol.covers(own)) => {
                let expected = "a protocol that `listener.security.protocol.map` does not weaken";
                return Err(SettingsError::value(INTER_BROKER_PROTOCOL, &it.name, expected));
            }
            (listener, other) => listener.or(other),
        };
        Ok(Self { served, others: listeners.collect(), advertised, inter_broker })
    }

    /// Returns the listeners of `listeners`.
    pub(super) fn all(&self) -> impl Iterator<Item = &Listener<'a>> {
        [&self.served].into_iter().chain(&self.others)
    }

    /// Returns every client listener that the config mentions.
    pub(super) fn mentioned(&self) -> impl Iterator<Item = &Channel> {
        let listed = self.all().chain(&self.advertised).map(|it| &it.channel);
        listed.chain(&self.inter_broker)
    }

    /// Returns the advertised address of a listener.
    pub(super) fn advertised(&self, channel: &Channel) -> Option<&'a str> {
        self.advertised.iter().find(|it| it.channel == *channel).map(|it| it.address)
    }
}

impl Listener<'_> {
    fn is_loopback(&self) -> bool {
        self.address.to_ascii_lowercase().starts_with("localhost:")
            || self.address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback())
    }
}

pub(super) fn host_and_port(key: &'static str, text: &str) -> Result<(String, u16), SettingsError> {
    let parsed = split_address(text).map(|(host, port)| (host.to_owned(), port));
    parsed.ok_or_else(|| SettingsError::value(key, text, "HOST:PORT"))
}

fn controller_names(config: &ServerProperties) -> impl Iterator<Item = &str> {
    list(config.get("controller.listener.names").unwrap_or("CONTROLLER"))
}

pub(super) fn is_controller(config: &ServerProperties, name: &str) -> bool {
    controller_names(config).any(|controller| controller.eq_ignore_ascii_case(name))
}

/// Returns the listener on which brokers reach the controllers. If unmapped, it is plaintext.
pub(super) fn controller(config: &ServerProperties) -> Result<Channel, SettingsError> {
    let name = controller_names(config).next().unwrap_or("CONTROLLER");
    let protocol = match mapped(config, name)? {
        Some(text) => known_protocol("controller.listener.names", text)?,
        None => protocol(name).unwrap_or_default(),
    };
    Ok(Channel { name: name.to_ascii_uppercase(), protocol })
}

/// Returns whether `listeners` includes a controller listener.
pub(super) fn lists_controller(config: &ServerProperties) -> bool {
    let entries = list(config.get(LISTENERS).unwrap_or_default());
    entries.filter_map(|it| it.split_once("://")).any(|(name, _)| is_controller(config, name))
}

/// Returns whether the protocol map has a name. As in Kafka, a given map replaces the default.
pub(super) fn is_mapped(config: &ServerProperties, name: &str) -> Result<bool, SettingsError> {
    let is_default = config.get(PROTOCOL_MAP).is_none() && protocol(name).is_some();
    Ok(is_default || mapped(config, name)?.is_some())
}

/// Returns whether the protocol map secures a name, other than by repeating Kafka's default map.
pub(super) fn maps_secured_listener(config: &ServerProperties) -> bool {
    let entries =
        list(config.get(PROTOCOL_MAP).unwrap_or_default()).filter_map(|it| it.split_once(':'));
    let entries: Vec<_> =
        entries.map(|it| (protocol(it.0.trim()), protocol(it.1.trim()))).collect();
    let has_default = Protocol::ALL.into_iter().all(|it| entries.contains(&(Some(it), Some(it))));
    let mut secured = entries.iter().filter(|it| it.1 != Some(Protocol::Plaintext));
    secured.any(|(name, protocol)| !has_default || name.is_none() || name != protocol)
}

fn client_listeners<'a>(
    config: &'a ServerProperties,
    key: &'static str,
) -> Result<Vec<Listener<'a>>, SettingsError> {
    let mut listeners = Vec::new();
    for entry in list(config.get(key).unwrap_or_default()) {
        let split = entry.split_once("://").filter(|(_, address)| !address.contains("://"));
        let (name, address) =
            split.ok_or_else(|| SettingsError::value(key, entry, "NAME://HOST:PORT"))?;
        if !is_controller(config, name) {
            listeners.push(Listener { channel: channel(config, key, name)?, address });
        }
    }
    Ok(listeners)
}

/// Looks up a listener's protocol. An unmapped name must itself be a protocol.
fn channel(config: &ServerProperties, key: &str, name: &str) -> Result<Channel, SettingsError> {
    let protocol = known_protocol(key, mapped(config, name)?.unwrap_or(name))?;
    Ok(Channel { name: name.to_ascii_uppercase(), protocol })
}

fn mapped<'a>(config: &'a ServerProperties, name: &str) -> Result<Option<&'a str>, SettingsError> {
    let mut found = None;
    for entry in list(config.get(PROTOCOL_MAP).unwrap_or_default()) {
        let split = entry.split_once(':').filter(|(_, protocol)| !protocol.contains(':'));
        let (mapped, protocol) =
            split.ok_or_else(|| SettingsError::value(PROTOCOL_MAP, entry, "NAME:PROTOCOL"))?;
        let protocol = protocol.trim();
        if mapped.trim().eq_ignore_ascii_case(name)
            && found.replace(protocol).is_some_and(|it| it != protocol)
        {
            return Err(SettingsError::value(PROTOCOL_MAP, entry, "one protocol for each name"));
        }
    }
    Ok(found)
}

pub(super) fn protocol(text: &str) -> Option<Protocol> {
    Protocol::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(text))
}

fn known_protocol(key: &str, text: &str) -> Result<Protocol, SettingsError> {
    protocol(text).ok_or_else(|| SettingsError::Unsupported {
        key: key.to_owned(),
        reason: format!("`{text}` is not a security protocol; check `{PROTOCOL_MAP}`"),
    })
}
