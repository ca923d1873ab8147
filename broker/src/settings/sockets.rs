//! Decides which sockets the broker opens, and with which protocol.
//!
//! No socket has less protection than the config asks for or advertises. The broker completes a
//! partial config only where that cannot expose a socket.

use alluvium_auth::tls;
use alluvium_log_manager::config::config_def::{split_listener, split_mechanism};
use alluvium_log_manager::node::ServerProperties;

use super::listeners::{
    self, ADVERTISED, DEFAULT_NAME, INTER_BROKER, INTER_BROKER_PROTOCOL, LISTENERS, Listeners,
    PROTOCOL_MAP, host_and_port,
};
use super::security::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM, MECHANISMS};
use super::unsupported::{self, refusal};
use super::{Args, Channel, Key, Protocol, Settings, SettingsError};

const JAAS: &str = "sasl.jaas.config";

/// The listeners to open, and a cluster member's outbound channels.
pub(super) struct Sockets<'a> {
    pub(super) listeners: Listeners<'a>,
    pub(super) outbound: Option<Outbound>,
}

/// The listeners of other nodes that a cluster member connects to.
pub(super) struct Outbound {
    pub(super) controller: Channel,
    pub(super) inter_broker: Channel,
}

impl<'a> Sockets<'a> {
    /// Selects the sockets in either mode, or refuses a config that would leave one unprotected.
    pub(super) fn select(
        config: &'a ServerProperties,
        settings: &Settings,
        args: &Args,
    ) -> Result<Self, SettingsError> {
        let listeners = Listeners::read(config)?;
        for channel in listeners.mentioned() {
            settings.security.check(&settings.secured(channel), settings.tls.is_some())?;
        }
        let controller = args.cluster.then(|| listeners::controller(config)).transpose()?;
        let open: Vec<_> = listeners.all().map(|it| settings.secured(&it.channel)).collect();
        let rules = Rules { config, listeners: &listeners, open, controller };
        rules.check_unopened()?;
        rules.check_advertised()?;
        rules.check_spelling()?;
        rules.check_keys()?;
        rules.check_flags(args)?;
        if rules.names_secured_listener() {
            rules.check_controller()?;
            rules.check_plaintext()?;
        }
        unsupported::check(config, &rules.channels().cloned().collect::<Vec<_>>(), args.cluster)?;
        let outbound = rules.outbound()?;
        Ok(Self { listeners, outbound })
    }
}

/// The inputs of the checks.
struct Rules<'a> {
    config: &'a ServerProperties,
    listeners: &'a Listeners<'a>,
    /// The client listeners, with the TLS that `--tls-cert` adds; at least one.
    open: Vec<Channel>,
    /// `None` in standalone mode.
    controller: Option<Channel>,
}

impl Rules<'_> {
    /// Checks the names that `listeners` lacks. Their clients can reach any open listener instead.
    fn check_unopened(&self) -> Result<(), SettingsError> {
        for (key, wanted) in self.unopened() {
            let auth = self.config.get(&(wanted.prefix() + tls::CLIENT_AUTH));
            let needs_certificate = auth.and_then(|it| demand(tls::CLIENT_AUTH, it)).is_some();
            let is_weaker =
                |it: &&Channel| needs_certificate || !it.protocol.covers(wanted.protocol);
            if let Some(open) = self.open.iter().find(is_weaker) {
                let reason = format!(
                    "`listeners` lacks {wanted}, and the broker would open {open}; \
                     add the missing listener"
                );
                return Err(refusal(key, &reason));
            }
            tracing::warn!(key, name = wanted.name, "not opening a name that `listeners` lacks");
        }
        Ok(())
    }

    /// Checks that no listener advertises the address of a less secure one.
    fn check_advertised(&self) -> Result<(), SettingsError> {
        for wanted in self.listeners.advertised.iter().filter(|it| !it.address.ends_with(":0")) {
            let mut weaker =
                self.open.iter().filter(|it| !it.protocol.covers(wanted.channel.protocol));
            if let Some(open) =
                weaker.find(|it| self.listeners.advertised(it) == Some(wanted.address))
            {
                let reason =
                    format!("{} has the address of {open}; correct its port", wanted.channel);
                return Err(refusal(ADVERTISED, &reason));
            }
        }
        Ok(())
    }

    /// Checks that no security key is lost because it is spelled for a container.
    fn check_spelling(&self) -> Result<(), SettingsError> {
        for (key, value) in self.config.iter() {
            let (mut meant, value) = from_environment(key, value);
            // An image turns the underscores of a listener name into dots.
            for prefix in self.channels().map(Channel::prefix) {
                meant = meant.replace(&prefix.replace('_', "."), &prefix);
            }
            let is_secured = match &*meant {
                LISTENERS | ADVERTISED | PROTOCOL_MAP => {
                    ["SSL", "SASL"].iter().any(|it| value.to_ascii_uppercase().contains(it))
                }
                other => demand(unprefixed(other).1, value).is_some(),
            };
            if is_secured && self.config.get(&meant).is_none() {
                return Err(refusal(key, &format!("it has no effect; write `{meant}=VALUE`")));
            }
        }
        Ok(())
    }

    /// Checks that a listener enforces its own authentication keys. Without `listeners`, nothing
    /// asks for the default listener, so it must also satisfy every other security key.
    fn check_keys(&self) -> Result<(), SettingsError> {
        for (key, value) in self.config.iter() {
            let (name, short) = unprefixed(key);
            let Some(wanted) = demand(short, value) else { continue };
            let covers = |it: &Channel| it.protocol.covers(wanted);
            let own =
                name.and_then(|name| self.channels().find(|it| it.name.eq_ignore_ascii_case(name)));
            if let Some(own) =
                own.filter(|it| !covers(it) && [JAAS, tls::CLIENT_AUTH].contains(&short))
            {
                let reason = format!(
                    "listener {own} cannot enforce it; change `{PROTOCOL_MAP}`, or remove the key"
                );
                return Err(refusal(key, &reason));
            }
            let is_used = match name {
                Some(name) if listeners::is_controller(self.config, name) => true,
                Some(_) if [JAAS, tls::CLIENT_AUTH].contains(&short) => own.is_some(),
                Some(_) => covers(&self.open[0]),
                None => self.channels().any(covers),
            };
            if !is_used {
                self.require_listeners(key)?;
            }
        }
        Ok(())
    }

    /// Checks that the flags do not put the first listener in the place of a more secure one.
    fn check_flags(&self, args: &Args) -> Result<(), SettingsError> {
        if args.jaas_config.is_some() && !self.channels().any(|it| it.protocol.has_sasl()) {
            return Err(refusal("--jaas-config", "no listener uses SASL; add one to `listeners`"));
        }
        if args.advertise.as_ref().is_some_and(|it| it.contains("://")) {
            return Err(refusal(
                "--advertise",
                "it takes HOST:PORT; set the protocol in `listeners`",
            ));
        }
        let first = &self.open[0];
        for other in self.listeners.all().filter(|it| !first.protocol.covers(it.channel.protocol)) {
            let port = host_and_port(LISTENERS, other.address)?.1;
            let advertised = self.listeners.advertised(&other.channel).unwrap_or(other.address);
            let flag = match (args.listen, &args.advertise) {
                (Some(it), _) if port != 0 && it.port() == port => "--listen",
                (_, Some(it)) if port != 0 && is_same_address(it, advertised) => "--advertise",
                _ => continue,
            };
            let reason = format!(
                "it gives the address of {} to the first listener, {first}; reorder `listeners`",
                other.channel
            );
            return Err(refusal(flag, &reason));
        }
        Ok(())
    }

    /// Returns whether any listener uses TLS or SASL, even if only the protocol map names it.
    fn names_secured_listener(&self) -> bool {
        let controller = listeners::controller(self.config).ok();
        self.listeners.mentioned().chain(&controller).any(|it| it.protocol != Protocol::Plaintext)
            || listeners::maps_secured_listener(self.config)
    }

    /// Checks that the controller connection of a secured config is not plaintext by default.
    fn check_controller(&self) -> Result<(), SettingsError> {
        let mut plaintext = self.controller.iter().filter(|it| it.protocol == Protocol::Plaintext);
        plaintext.try_for_each(|it| self.require_mapped(it))
    }

    /// Applies Kafka's rules to a secured config that also opens a plaintext listener.
    ///
    /// Source: `KafkaConfig.validateValues` in Kafka.
    fn check_plaintext(&self) -> Result<(), SettingsError> {
        let Some(open) = self.open.iter().find(|it| it.protocol == Protocol::Plaintext) else {
            return Ok(());
        };
        self.channels().try_for_each(|it| self.require_mapped(it))?;
        let advertised: Vec<_> =
            self.listeners.advertised.iter().map(|it| &*it.channel.name).collect();
        let has = |key| self.config.get(key).is_some_and(|it| !it.is_empty());
        let is_hidden = |name: &&str| has(ADVERTISED) && !advertised.contains(name);
        let (key, step) = if let Some((key, channel)) = self.unopened().next() {
            (key, format!("add {} to `listeners`", channel.name))
        } else if has(INTER_BROKER) && has(INTER_BROKER_PROTOCOL) {
            (INTER_BROKER_PROTOCOL, format!("set only `{INTER_BROKER}`"))
        } else if let Some(name) = self.inter_broker_name().filter(is_hidden) {
            (ADVERTISED, format!("advertise the inter-broker listener, {name}"))
        } else if has(ADVERTISED) && advertised.is_empty() {
            (ADVERTISED, "advertise a non-controller listener".into())
        } else if (1..advertised.len()).any(|at| advertised[..at].contains(&advertised[at])) {
            (ADVERTISED, "advertise each name once".into())
        } else if self.controller.is_some() && listeners::lists_controller(self.config) {
            (LISTENERS, "remove the controller listener".into())
        } else {
            return Ok(());
        };
        Err(refusal(key, &format!("Kafka would not open {open} with this secured config; {step}")))
    }

    fn outbound(&self) -> Result<Option<Outbound>, SettingsError> {
        let Some((controller, name)) = self.controller.clone().zip(self.inter_broker_name()) else {
            return Ok(None);
        };
        let mechanism = self.config.get(CONTROLLER_MECHANISM);
        if mechanism.is_some_and(|it| demand(MECHANISMS, it).is_some()) {
            self.check_controller()?;
        }
        let missing = || SettingsError::value(INTER_BROKER, name, "a name in `listeners`");
        let inter_broker = self.open.iter().find(|it| it.name == name).ok_or_else(missing)?.clone();
        Ok(Some(Outbound { controller, inter_broker }))
    }

    fn require_listeners(&self, key: &str) -> Result<(), SettingsError> {
        if self.config.get(LISTENERS).is_some() {
            return Ok(());
        }
        let default = &self.open[0];
        Err(refusal(key, &format!("the default listener, {default}, ignores it; set `listeners`")))
    }

    fn require_mapped(&self, channel: &Channel) -> Result<(), SettingsError> {
        if listeners::is_mapped(self.config, &channel.name)? {
            return Ok(());
        }
        let name = &channel.name;
        let reason = format!(
            "a config with TLS or SASL must map all of its listeners; add `{name}:PROTOCOL`"
        );
        Err(refusal(PROTOCOL_MAP, &reason))
    }

    /// Iterates over the names that `listeners` lacks, each with the key that mentions it.
    fn unopened(&self) -> impl Iterator<Item = (&'static str, &Channel)> {
        let has_name = self.config.get(INTER_BROKER).is_some_and(|it| !it.is_empty());
        let key = if has_name { INTER_BROKER } else { INTER_BROKER_PROTOCOL };
        let advertised = self.listeners.advertised.iter().map(|it| (ADVERTISED, &it.channel));
        advertised
            .chain(self.listeners.inter_broker.iter().map(move |it| (key, it)))
            .filter(|(_, channel)| self.open.iter().all(|it| it.name != channel.name))
    }

    /// Returns the name of the inter-broker listener. Only a cluster member has a default.
    fn inter_broker_name(&self) -> Option<&str> {
        let default = self.controller.as_ref().map(|_| DEFAULT_NAME);
        self.listeners.inter_broker.as_ref().map(|it| &*it.name).or(default)
    }

    fn channels(&self) -> impl Iterator<Item = &Channel> {
        self.open.iter().chain(&self.controller)
    }
}

/// Compares two addresses. An empty host in `advertised` stands for any name of this machine.
fn is_same_address(given: &str, advertised: &str) -> bool {
    given.eq_ignore_ascii_case(advertised)
        || (advertised.starts_with(':') && given.ends_with(advertised))
}

/// Returns the property that a line of an environment, YAML or JSON file stands for.
fn from_environment<'a>(key: &'a str, value: &'a str) -> (String, &'a str) {
    let assignment = value.split_once('=').filter(|_| matches!(key, "export" | "-"));
    let (key, value) = assignment.unwrap_or((key, value));
    let [key, value] = [key, value].map(|it| it.trim_matches(['"', '\'', ',', ' ']));
    let key = key.to_ascii_lowercase();
    let variable =
        key.strip_prefix("kafka_").map(|it| it.trim_start_matches("cfg_").replace('_', "."));
    (variable.unwrap_or(key), value)
}

/// Returns a key's listener name, and the key without its listener and mechanism prefixes.
fn unprefixed(key: &str) -> (Option<&str>, &str) {
    let (name, short) = split_listener(key);
    (name, if name.is_some() { split_mechanism(short).1 } else { short })
}

/// Returns the weakest protocol that provides what a key without prefixes asks for.
fn demand(short: &str, value: &str) -> Option<Protocol> {
    let wanted = match short {
        tls::CLIENT_AUTH if value.eq_ignore_ascii_case("requested") => return None,
        tls::CLIENT_AUTH | tls::KEY_STORE | tls::KEY | "ssl.keystore.filename" => Protocol::Ssl,
        JAAS | MECHANISMS | INTER_BROKER_MECHANISM | "sasl.kerberos.service.name" => {
            Protocol::SaslPlaintext
        }
        "security.protocol" => listeners::protocol(value)?,
        _ => return None,
    };
    let is_off = value.is_empty() || value.eq_ignore_ascii_case("none");
    (!is_off && !Key::of_broker(short).is_some_and(|it| it.is_default(value))).then_some(wanted)
}
