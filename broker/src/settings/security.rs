//! The security settings: each listener's protocol, TLS and SASL configs, and the authorizer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use alluvium_auth::jaas::LoginModule;
use alluvium_auth::sasl::{Login, Mechanism};
use alluvium_auth::{Config, ConfigError, tls};
use alluvium_log_manager::config::config_def::split_mechanism;
use alluvium_log_manager::node::ServerProperties;
use alluvium_metadata::{Authorizer, Configs};

use super::jaas_file::JaasFile;
use super::listeners::is_controller;
use super::{Args, ClusterSettings, Endpoint, SettingsError, providers, unsupported};

pub(super) const AUTHORIZER: &str = "authorizer.class.name";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
pub(super) const SUPER_USERS: &str = "super.users";
pub(super) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
pub(super) const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const REAUTH: &str = "connections.max.reauth.ms";
/// Kafka's default for every mechanism key.
const DEFAULT_MECHANISM: &str = "GSSAPI";

/// A security protocol. The discriminants are Kafka's IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl Protocol {
    pub(crate) const ALL: [Self; 4] =
        [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub(crate) const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub(crate) const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// Returns whether this protocol has every protection of `other`.
    pub(super) const fn covers(self, other: Self) -> bool {
        (self.has_tls() || !other.has_tls()) && (self.has_sasl() || !other.has_sasl())
    }
}

/// A listener's name and protocol, on this broker or on the nodes that it connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Channel {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
}

impl Channel {
    /// Returns the prefix of the keys that apply only to this listener.
    pub(crate) fn prefix(&self) -> String {
        format!("listener.name.{}.", self.name.to_ascii_lowercase())
    }
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.protocol.name())
    }
}

/// A mechanism that a listener offers.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) mechanism: Mechanism,
    pub(crate) modules: Vec<LoginModule>,
    /// The time after which a client must authenticate again.
    pub(crate) lifetime: Option<Duration>,
}

/// The source of every listener's security configs.
#[derive(Clone, Debug, Default)]
pub(crate) struct SecuritySettings {
    config: ServerProperties,
    jaas: JaasFile,
    /// The inter-broker listener, in cluster mode.
    pub(crate) inter_broker: Option<Channel>,
}

/// Returns whether a key configures TLS or SASL, with or without a prefix.
pub(crate) fn is_security_key(key: &str) -> bool {
    key.split('.').any(|part| ["ssl", "sasl"].contains(&part)) || key.ends_with(REAUTH)
}

impl SecuritySettings {
    pub(super) fn read(config: &ServerProperties, args: &Args) -> Result<Self, SettingsError> {
        let mut settings = Self { config: config.clone(), ..Self::default() };
        if let Some(path) = &args.jaas_config {
            settings.jaas = JaasFile::read(path).map_err(|it| unusable(None, it))?;
        }
        Ok(settings)
    }

    /// Returns the configs that a channel uses. Listener-prefixed keys override the others, and
    /// dynamic configs override static ones.
    pub(crate) fn scoped(
        &self,
        channel: &Channel,
        dynamic: &Configs,
    ) -> Result<Config, SettingsError> {
        let dynamic = dynamic
            .iter()
            .filter(|it| is_security_key(it.0))
            .map(|(key, value)| (&**key, value.trim()));
        // Errors quote the other values, so a remote client could read a secret through one.
        let is_secret = |key: &str| {
            [".password", tls::KEY, tls::CHAIN, ".certificates"].iter().any(|it| key.ends_with(it))
        };
        if let Some((key, _)) = dynamic.clone().find(|it| it.1.contains("${") && !is_secret(it.0)) {
            let reason = "dynamically, only passwords and PEM text can use `${...}`";
            return Err(unusable(None, ConfigError::new(key, reason)));
        }
        let prefix = channel.prefix();
        let (mut shared, mut own) = (Vec::new(), Vec::new());
        for (key, value) in self.config.iter().chain(dynamic).filter(|it| is_security_key(it.0)) {
            let (list, short) = match key.strip_prefix(&prefix) {
                Some(short) => (&mut own, short),
                // As in Kafka, a SASL listener requests certificates only by its own key.
                None if key == tls::CLIENT_AUTH && channel.protocol.has_sasl() => continue,
                None if key.starts_with("listener.name.") => continue,
                None => (&mut shared, key),
            };
            list.push((short, (key, value)));
        }
        self.used(channel, &shared.into_iter().chain(own).collect())
    }

    /// Checks and resolves the configs that a channel's protocol and mechanisms use. `given` has
    /// each full key and its value, by the key without the listener prefix.
    fn used(
        &self,
        channel: &Channel,
        given: &BTreeMap<&str, (&str, &str)>,
    ) -> Result<Config, SettingsError> {
        let is_outbound = is_controller(&self.config, &channel.name);
        let selectors: &[_] = match &self.inter_broker {
            _ if is_outbound => &[CONTROLLER_MECHANISM],
            Some(it) if it == channel => &[MECHANISMS, INTER_BROKER_MECHANISM],
            _ => &[MECHANISMS],
        };
        let is_enabled = |mechanism: &str| {
            let mut names =
                selectors.iter().filter_map(|it| given.get(it)).flat_map(|it| super::list(it.1));
            names.any(|it| it.eq_ignore_ascii_case(mechanism) || it.contains("${"))
        };
        let mut config = Config::default();
        for (&scoped, &(key, value)) in given {
            let (mechanism, short) = split_mechanism(scoped);
            if unsupported::is_channel_key(short)
                && unsupported::applies(short, channel.protocol)
                && mechanism.is_none_or(is_enabled)
                && !(is_outbound && short.starts_with("sasl.server."))
                && unsupported::check_value(key, short, value)?
            {
                config = config.with(scoped, providers::resolve(&self.config, key, value)?);
            }
        }
        Ok(config)
    }

    /// Returns the mechanisms that a listener offers, given its configs.
    pub(crate) fn offers(
        &self,
        channel: &Channel,
        config: &Config,
    ) -> Result<Vec<Offer>, SettingsError> {
        let mut names: Vec<_> = config.list(MECHANISMS).collect();
        names.extend(names.is_empty().then_some(DEFAULT_MECHANISM));
        let offer = |name| {
            let mechanism = Mechanism::parse(MECHANISMS, name)?;
            let own = format!("{}.{REAUTH}", mechanism.name().to_ascii_lowercase());
            let ms = config.get(&own).or_else(|| config.get(REAUTH)).unwrap_or("0").parse::<i64>();
            let ms = ms.map_err(|_other| ConfigError::new(REAUTH, "expected milliseconds"))?;
            Ok(Offer {
                mechanism,
                modules: self.jaas.login_modules(channel, config, mechanism)?,
                lifetime: u64::try_from(ms).ok().filter(|it| *it > 0).map(Duration::from_millis),
            })
        };
        let offers = names.into_iter().filter(|_| channel.protocol.has_sasl()).map(offer);
        offers.collect::<Result<_, _>>().map_err(|it| unusable(Some(channel), it))
    }

    /// Returns the credentials for connecting to a channel, with the mechanism that `key` names.
    pub(crate) fn login(
        &self,
        channel: &Channel,
        config: &Config,
        key: &str,
    ) -> Result<Option<Login>, SettingsError> {
        let login = || {
            let mechanism = Mechanism::parse(key, config.get(key).unwrap_or(DEFAULT_MECHANISM))?;
            Login::new(mechanism, &self.jaas.login_modules(channel, config, mechanism)?)
        };
        channel
            .protocol
            .has_sasl()
            .then(login)
            .transpose()
            .map_err(|it| unusable(Some(channel), it))
    }

    /// Checks that a cluster member could start with these dynamic configs. If they replace
    /// `previous`, also checks that brokers would trust each other, and that each certificate keeps
    /// its advertised host.
    pub(crate) fn check_dynamic(
        &self,
        cluster: &ClusterSettings,
        dynamic: &Configs,
        previous: Option<&Configs>,
    ) -> Result<(), SettingsError> {
        for Endpoint { channel, host, .. } in &cluster.listeners {
            let config = self.scoped(channel, dynamic)?;
            let checked = match channel.protocol.has_tls() {
                true if previous.is_some() && *channel == cluster.inter_broker => {
                    tls::check_peers(&config)
                }
                true => tls::server(&config).map(drop),
                false => continue,
            };
            checked.map_err(|error| unusable(Some(channel), error))?;
            if let Some(previous) = previous
                && self.scoped(channel, previous).is_ok_and(|it| tls::check_name(&it, host).is_ok())
            {
                tls::check_name(&config, host).map_err(|error| unusable(Some(channel), error))?;
            }
        }
        Ok(())
    }

    /// Checks a listener's settings, without reading its stores.
    pub(super) fn check(
        &self,
        channel: &Channel,
        has_pem_flags: bool,
    ) -> Result<(), SettingsError> {
        let config = self.scoped(channel, &Configs::new())?;
        self.offers(channel, &config)?;
        let has_key =
            has_pem_flags || config.get(tls::KEY_STORE).or_else(|| config.get(tls::KEY)).is_some();
        if channel.protocol.has_tls() && !has_key {
            let reason = "TLS requires a key store, or --tls-cert and --tls-key in standalone mode";
            return Err(unusable(Some(channel), ConfigError::new(tls::KEY_STORE, reason)));
        }
        Ok(())
    }
}

/// Fails if a secured cluster member has a security key with capitals. Kafka ignores such a key, so
/// applying it could admit clients that the Java brokers refuse.
pub(super) fn check_case(cluster: &ClusterSettings, keys: &[String]) -> Result<(), SettingsError> {
    let mut channels = cluster.listeners.iter().map(|it| &it.channel).chain([&cluster.controller]);
    if cluster.authorizer.is_none() && channels.all(|it| it.protocol == Protocol::Plaintext) {
        return Ok(());
    }
    let found = keys.iter().find(|key| {
        let key = key.to_ascii_lowercase();
        is_security_key(&key) || [AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE].contains(&&*key)
    });
    let reason = "Kafka ignores a key with capitals; remove it, or use lower case on every node";
    found.map_or(Ok(()), |key| Err(unusable(None, ConfigError::new(key, reason))))
}

/// Converts an error in the configs of `channel`.
pub(crate) fn unusable(channel: Option<&Channel>, error: ConfigError) -> SettingsError {
    let ConfigError { mut key, mut reason, .. } = error;
    if let Some(channel) = channel {
        reason = format!("listener {channel}: {reason}");
        // This key exists only with a prefix.
        if key.ends_with(".sasl.jaas.config") {
            key.insert_str(0, &channel.prefix());
        }
    }
    SettingsError::Unsupported { key, reason }
}

/// Returns the configured authorizer, if any.
pub(super) fn authorizer(config: &ServerProperties) -> Result<Option<Authorizer>, SettingsError> {
    let refuse = |key, reason| Err(unusable(None, ConfigError::new(key, reason)));
    match config.get(AUTHORIZER).unwrap_or_default() {
        "" => return Ok(None),
        STANDARD_AUTHORIZER => {}
        _ => return refuse(AUTHORIZER, format!("only {STANDARD_AUTHORIZER} is implemented")),
    }
    let users =
        providers::resolve(config, SUPER_USERS, config.get(SUPER_USERS).unwrap_or_default())?;
    let users: Vec<_> = users.split(';').map(str::trim).filter(|it| !it.is_empty()).collect();
    if let Some(user) = users.iter().find(|it| !it.contains(':')) {
        return refuse(SUPER_USERS, format!("expected User:NAME, separated by `;`, not `{user}`"));
    }
    // As in Kafka, every other value denies.
    let is_open = config.get(ALLOW_EVERYONE).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    Ok(Some(Authorizer::new(users).allow_without_acls(is_open)))
}
