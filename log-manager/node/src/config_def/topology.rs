//! Checks that a node's roles, listeners and voters agree. Source: `KafkaConfig` in Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::server::{Checked, Failure, Validator, require};
use super::{Resource, is_host, list, split_address, split_voter};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const INTER_BROKER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const WILDCARD: &str = "0.0.0.0";

pub(super) fn check(config: &Validator<'_>) -> [Checked; 7] {
    [quorum, auto_join, ports, controller_listeners, advertised, inter_broker, early_start]
        .map(|rule| rule(config))
}

fn malformed(key: &str, entry: &str, form: &str) -> Failure {
    Failure::Violated(format!("`{key}` has the entry {entry:.255}, expected {form}"))
}

/// Parses `HOST:PORT`, and removes the brackets of an IPv6 address.
fn address(text: &str) -> Option<(&str, u16)> {
    let (host, port) = split_address(text)?;
    Some((host.trim_matches(['[', ']']), port)).filter(|it| is_host(it.0))
}

fn controller_host(text: &str) -> Option<&str> {
    address(text.split_once("://").map_or(text, |it| it.1)).map(|it| it.0)
}

fn quorum(config: &Validator<'_>) -> Checked {
    let (mut ids, servers) = (BTreeSet::new(), config.items(BOOTSTRAP)?);
    if let Some(entry) = servers.iter().find(|it| controller_host(it).is_none()) {
        return Err(malformed(BOOTSTRAP, entry, "HOST:PORT"));
    }
    for entry in config.items(VOTERS)? {
        let voter =
            split_voter(entry).filter(|it| controller_host(it.1).is_some_and(|it| it != WILDCARD));
        ids.insert(i64::from(
            voter.ok_or_else(|| malformed(VOTERS, entry, "a routable ID@HOST:PORT"))?.0,
        ));
    }
    if ids.is_empty() {
        return require(!servers.is_empty(), format!("`{BOOTSTRAP}` or `{VOTERS}` is required"));
    }
    let (id, is_controller) = (config.number("node.id")?, config.has_role("controller")?);
    let expected = if is_controller { "with this controller's" } else { "without this broker's" };
    let expected = format!("a list {expected} `node.id` ({id})");
    config.ensure(VOTERS, ids.contains(&id) == is_controller, &expected)
}

fn auto_join(config: &Validator<'_>) -> Checked {
    let key = "controller.quorum.auto.join.enable";
    let is_off = config.text(key)?.eq_ignore_ascii_case("false");
    config.ensure(key, is_off || config.has_role("controller")?, "false on a broker")
}

/// Returns the security protocol of a listener.
fn protocol(config: &Validator<'_>, name: &str) -> Checked<String> {
    let known = Resource::Broker.key(INTER_BROKER_PROTOCOL).ok_or(Failure::Undecided)?;
    let mut found = None;
    for entry in list(&config.text(PROTOCOL_MAP)?.to_ascii_uppercase()) {
        let pair = entry.rsplit_once(':').filter(|it| known.check(it.1).is_ok());
        let form = || malformed(PROTOCOL_MAP, entry, &format!("NAME:{}", known.bounds));
        let (mapped, protocol) = pair.ok_or_else(form)?;
        if mapped.trim().eq_ignore_ascii_case(name) {
            found = Some(protocol.trim().to_owned());
        }
    }
    // Without a map and without a secured listener, controller listeners default to plaintext.
    if found.is_none() && !config.has(PROTOCOL_MAP) {
        let controllers = config.items(CONTROLLER_NAMES)?;
        let names = list(config.text(LISTENERS)?).filter_map(|it| it.split(':').next());
        let mut names = names.chain(controllers.iter().copied()).map(str::to_ascii_uppercase);
        if controllers.contains(&*name.to_ascii_uppercase())
            && !names.any(|it| it != "PLAINTEXT" && known.has_word(&it))
        {
            return Ok("PLAINTEXT".into());
        }
    }
    found.ok_or_else(|| Failure::Violated(format!("`{PROTOCOL_MAP}` lacks the listener {name}")))
}

/// Returns the host and port of each listener in `key`, by upper-case name.
fn listeners<'a>(config: &Validator<'a>, key: &str) -> Checked<BTreeMap<String, (&'a str, u16)>> {
    let mut all = BTreeMap::new();
    for entry in config.items(key)? {
        let parsed = entry.rsplit_once("://").and_then(|it| Some((it.0, address(it.1)?)));
        let (name, address) = parsed.ok_or_else(|| malformed(key, entry, "NAME://HOST:PORT"))?;
        protocol(config, name)?;
        let is_new = all.insert(name.to_ascii_uppercase(), address).is_none();
        config.ensure(key, is_new, "distinct listener names")?;
    }
    Ok(all)
}

/// Checks that only an IPv4 and an IPv6 address share a port (KIP-797).
fn ports(config: &Validator<'_>) -> Checked {
    let all: Vec<_> = listeners(config, LISTENERS)?.into_values().filter(|it| it.1 != 0).collect();
    let is_ipv4 = |host: &str| host.parse().ok().map(|it: IpAddr| it.is_ipv4());
    let are_distinct = all.iter().enumerate().all(|(at, (host, port))| {
        let mut sharing = all[..at].iter().filter(|it| it.1 == *port);
        sharing.all(|it| is_ipv4(it.0).zip(is_ipv4(host)).is_some_and(|it| it.0 != it.1))
    });
    config.ensure(LISTENERS, are_distinct, "distinct ports")
}

fn controller_listeners(config: &Validator<'_>) -> Checked {
    let (names, all) = (config.items(CONTROLLER_NAMES)?, listeners(config, LISTENERS)?);
    let is_controller = config.has_role("controller")?;
    let expected = if is_controller { "upper-case names in" } else { "on a broker no name in" };
    let is_valid = names.iter().all(|it| all.contains_key(*it) == is_controller);
    config.ensure(CONTROLLER_NAMES, is_valid, &format!("{expected} `{LISTENERS}`"))?;
    names.iter().try_for_each(|it| protocol(config, it).map(drop))?;
    let is_valid = config.has_role("broker")? || all.len() == names.len();
    config.ensure(LISTENERS, is_valid, "only controller listeners without the broker role")
}

fn advertised_key(config: &Validator<'_>) -> &'static str {
    if config.has(ADVERTISED) { ADVERTISED } else { LISTENERS }
}

fn advertised(config: &Validator<'_>) -> Checked {
    let (key, bound) = (advertised_key(config), listeners(config, LISTENERS)?);
    for (name, (host, _)) in listeners(config, key)? {
        let is_controller = config.items(CONTROLLER_NAMES)?.contains(&*name);
        if !is_controller && config.has_role("broker")? {
            config.ensure(key, bound.contains_key(&name), "only names that `listeners` has")?;
        }
        let error = format!("{name} advertises {WILDCARD}; set a routable host in `{ADVERTISED}`");
        require(host != WILDCARD || (is_controller && key == LISTENERS), error)?;
    }
    Ok(())
}

fn inter_broker(config: &Validator<'_>) -> Checked {
    let is_named = config.has(INTER_BROKER);
    let error = format!("both `{INTER_BROKER}` and `{INTER_BROKER_PROTOCOL}` are set; remove one");
    require(!(is_named && config.has(INTER_BROKER_PROTOCOL)), error)?;
    let key = if is_named { INTER_BROKER } else { INTER_BROKER_PROTOCOL };
    let name = config.text(key)?.to_ascii_uppercase();
    let is_controller = config.items(CONTROLLER_NAMES)?.contains(&*name);
    let is_valid = if config.has_role("broker")? {
        !is_controller && listeners(config, advertised_key(config))?.contains_key(&name)
    } else {
        !(is_controller && is_named)
    };
    config.ensure(key, is_valid, "the name of an advertised broker listener")?;
    let protocol = if is_named { protocol(config, &name)? } else { name };
    if !protocol.starts_with("SASL") {
        return Ok(());
    }
    let key = "sasl.mechanism.inter.broker.protocol";
    let is_enabled = config.items("sasl.enabled.mechanisms")?.contains(config.text(key)?);
    config.ensure(key, is_enabled, "one of `sasl.enabled.mechanisms`")
}

fn early_start(config: &Validator<'_>) -> Checked {
    let (key, all) = ("early.start.listeners", listeners(config, LISTENERS)?);
    let is_valid = config.items(key)?.iter().all(|it| all.contains_key(*it));
    config.ensure(key, is_valid, "upper-case names in `listeners`")
}
