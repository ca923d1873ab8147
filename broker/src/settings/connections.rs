//! The keys that limit connections.

use std::net::IpAddr;

use super::{Key, Layers, list};

pub(crate) const MAX: &str = "max.connections";
pub(crate) const RATE: &str = "max.connection.creation.rate";
pub(crate) const PER_IP: &str = "max.connections.per.ip";
pub(crate) const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// The default of [`MAX`]. Kafka has no limit.
pub(crate) const DEFAULT_MAX: u32 = 10_000;

/// Parses the `HOST:COUNT` entries of [`OVERRIDES`]. Yields `None` for an invalid one.
pub(crate) fn overrides(text: &str) -> impl Iterator<Item = Option<(&str, u32)>> {
    list(text).map(|entry| {
        let (host, count) = entry.rsplit_once(':')?;
        let is_name =
            |it: &str| it.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it));
        let host = Some(host.trim()).filter(|it| is_name(it) || it.parse::<IpAddr>().is_ok());
        host.filter(|it| !it.is_empty()).zip(count.trim().parse::<i32>().ok()?.try_into().ok())
    })
}

/// Returns the first invalid limit's key, and the reason. Source: `KafkaConfig.validateValues`.
pub(super) fn check(layers: Layers<'_>) -> Result<(), (&str, String)> {
    for (name, value) in layers.file.iter().filter(|it| !it.1.is_empty()) {
        if let Some(key) = Key::of_broker(name).filter(|it| [MAX, RATE, PER_IP].contains(&it.name))
        {
            key.check(value).map_err(|reason| (name, reason))?;
        }
    }
    let text = layers.get(OVERRIDES).unwrap_or_default();
    let has_gap = !text.is_empty() && text.split_terminator(',').any(|it| it.trim().is_empty());
    if has_gap || overrides(text).any(|it| it.is_none()) {
        return Err((OVERRIDES, "expected HOST:COUNT, separated by commas".into()));
    }
    if text.is_empty() && layers.get(PER_IP).is_some_and(|it| it.parse() == Ok(0)) {
        return Err((PER_IP, format!("0 refuses every client unless `{OVERRIDES}` is set")));
    }
    Ok(())
}
