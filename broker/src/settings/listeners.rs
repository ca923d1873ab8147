//! Selects the listener to serve and checks the security protocol of every client listener.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use alluvium_log_manager::ServerProperties;

use super::{SettingsError, list};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const DEFAULT_NAME: &str = "PLAINTEXT";
const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";

/// One `NAME://HOST:PORT` entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listener<'a> {
    pub(super) name: &'a str,
    pub(super) address: &'a str,
}

/// The client listeners. Controller listeners are never opened, so any protocol is safe for them.
#[derive(Debug)]
pub(super) struct Listeners<'a> {
    /// The first client listener.
    pub(super) served: Listener<'a>,
    /// The remaining client listeners, which stay closed.
    pub(super) closed: Vec<Listener<'a>>,
    pub(super) advertised: Option<Listener<'a>>,
}

impl<'a> Listeners<'a> {
    /// Parses the listeners, and fails if one needs security that the broker does not provide.
    pub(super) fn read(config: &'a ServerProperties, has_tls: bool) -> Result<Self, SettingsError> {
        let mut listeners = client_listeners(config, "listeners", has_tls)?.into_iter();
        let served = match (listeners.next(), config.get("listeners")) {
            (Some(first), _) => first,
            (None, Some(text)) => {
                return Err(SettingsError::value("listeners", text, "a non-controller listener"));
            }
            (None, None) => {
                check_listener(config, PROTOCOL_MAP, DEFAULT_NAME, has_tls)?;
                Listener { name: DEFAULT_NAME, address: DEFAULT_ADDRESS }
            }
        };
        let given = |key| config.get(key).filter(|value| !value.is_empty());
        if let Some(name) = given("inter.broker.listener.name") {
            check_listener(config, "inter.broker.listener.name", name, has_tls)?;
        }
        for key in ["security.inter.broker.protocol", "security.protocol"] {
            given(key).map_or(Ok(()), |protocol| check_protocol(key, protocol, has_tls))?;
        }
        let all = client_listeners(config, "advertised.listeners", has_tls)?;
        let matching = all.iter().find(|it| it.name.eq_ignore_ascii_case(served.name));
        let advertised = matching.or(all.first()).copied();
        Ok(Self { served, closed: listeners.collect(), advertised })
    }
}

impl Listener<'_> {
    /// Returns the address to bind. An empty host means every interface.
    pub(super) fn socket_addr(&self) -> Result<SocketAddr, SettingsError> {
        let (host, port) = host_and_port("listeners", self.address)?;
        let ip = match host.to_ascii_lowercase().as_str() {
            "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            host => host.trim_matches(['[', ']']).parse().map_err(|_name| {
                let expected = "an IP address, `localhost` or an empty host";
                SettingsError::value("listeners", self.address, expected)
            })?,
        };
        Ok(SocketAddr::new(ip, port))
    }
}

pub(super) fn host_and_port(key: &'static str, text: &str) -> Result<(String, u16), SettingsError> {
    let split = text.rsplit_once(':');
    let parsed = split.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parsed.ok_or_else(|| SettingsError::value(key, text, "HOST:PORT"))
}

pub(super) fn is_controller(config: &ServerProperties, name: &str) -> bool {
    let names = config.get("controller.listener.names").unwrap_or("CONTROLLER");
    list(names).any(|controller| controller.eq_ignore_ascii_case(name))
}

pub(super) fn client_listeners<'a>(
    config: &'a ServerProperties,
    key: &'static str,
    has_tls: bool,
) -> Result<Vec<Listener<'a>>, SettingsError> {
    let mut listeners = Vec::new();
    for entry in list(config.get(key).unwrap_or_default()) {
        let split = entry.split_once("://").filter(|(_, address)| !address.contains("://"));
        let (name, address) =
            split.ok_or_else(|| SettingsError::value(key, entry, "NAME://HOST:PORT"))?;
        if !is_controller(config, name) {
            check_listener(config, key, name, has_tls)?;
            listeners.push(Listener { name, address });
        }
    }
    Ok(listeners)
}

/// Checks a listener's mapped protocol. An unmapped name must itself be a protocol.
pub(super) fn check_listener(
    config: &ServerProperties,
    key: &str,
    name: &str,
    has_tls: bool,
) -> Result<(), SettingsError> {
    let mut is_mapped = false;
    for entry in list(config.get(PROTOCOL_MAP).unwrap_or_default()) {
        let split = entry.split_once(':').filter(|(_, protocol)| !protocol.contains(':'));
        let (mapped, protocol) =
            split.ok_or_else(|| SettingsError::value(PROTOCOL_MAP, entry, "NAME:PROTOCOL"))?;
        if mapped.trim().eq_ignore_ascii_case(name) {
            check_protocol(key, protocol.trim(), has_tls)?;
            is_mapped = true;
        }
    }
    if is_mapped { Ok(()) } else { check_protocol(key, name, has_tls) }
}

fn check_protocol(key: &str, protocol: &str, has_tls: bool) -> Result<(), SettingsError> {
    let reason = match protocol.to_ascii_uppercase().as_str() {
        "PLAINTEXT" => return Ok(()),
        "SSL" if has_tls => return Ok(()),
        "SSL" => "SSL requires standalone mode, --tls-cert, --tls-key and the `tls` feature".into(),
        sasl @ ("SASL_PLAINTEXT" | "SASL_SSL") => {
            format!("{sasl} requires SASL, which is not implemented; use PLAINTEXT or SSL")
        }
        _ => format!("`{protocol}` is not a security protocol; check `{PROTOCOL_MAP}`"),
    };
    Err(SettingsError::Unsupported { key: key.to_owned(), reason })
}
