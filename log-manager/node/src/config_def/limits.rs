//! Checks the limits that depend on other keys.
//!
//! Source: `KafkaConfig`, `GroupCoordinatorConfig` and `ShareGroupConfig` in Kafka.

use super::server::{Checked, Validator};
use super::{Resource, is_host, list};

/// Pairs of keys whose first value must not exceed the second.
const ORDERED: [(&str, &str); 6] = [
    ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
    ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
    ("group.share.max.size", "group.share.max.share.sessions"),
    ("group.streams.min.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
    ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
    ("group.streams.num.warmup.replicas", "group.streams.max.warmup.replicas"),
];

pub(super) fn check(config: &Validator<'_>) -> Vec<Checked> {
    let rules =
        [node_id, retention, cleaner, queue, idle_time, addresses, protocols, tags, cordons];
    let mut all = Vec::from(rules.map(|rule| rule(config)));
    all.extend(ORDERED.map(|(low, high)| at_most(config, low, high)));
    for (key, min) in [("log.roll.ms", 1), ("log.roll.jitter.ms", 0), ("log.cleaner.threads", 1)] {
        let expected = format!("at least {min}");
        all.push(config.number(key).and_then(|it| config.ensure(key, it >= min, &expected)));
    }
    for key in
        ["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"]
    {
        let is_known = config.number(key).map(|it| (0..=4).contains(&it));
        all.push(is_known.and_then(|it| config.ensure(key, it, "a codec ID from 0 to 4")));
    }
    let groups = ["group.consumer.", "group.share.", "group.streams."];
    for group in groups.into_iter().filter(|it| config.has_prefix(it)) {
        let key = |name: &str| format!("{group}{name}");
        all.push(below(config, &key("heartbeat.interval.ms"), &key("session.timeout.ms")));
        let min = key("min.");
        for name in Resource::Broker.public_keys().filter_map(|it| it.name.strip_prefix(&min)) {
            all.push(at_most(config, &format!("{min}{name}"), &key(name)));
            all.push(at_most(config, &key(name), &format!("{group}max.{name}")));
        }
    }
    all
}

fn at_most(config: &Validator<'_>, low: &str, high: &str) -> Checked {
    let limit = config.number(high)?;
    config.ensure(low, config.number(low)? <= limit, &format!("at most `{high}` ({limit})"))
}

fn below(config: &Validator<'_>, low: &str, high: &str) -> Checked {
    let limit = config.number(high)?;
    config.ensure(low, config.number(low)? < limit, &format!("less than `{high}` ({limit})"))
}

fn node_id(config: &Validator<'_>) -> Checked {
    let id = config.number("node.id")?;
    let is_same = !config.has("broker.id") || config.number("broker.id")? == id;
    config.ensure("broker.id", is_same, &format!("the value of `node.id` ({id})"))
}

fn retention(config: &Validator<'_>) -> Checked {
    let finer = ["log.retention.ms", "log.retention.minutes"].into_iter().find(|it| config.has(it));
    let key = finer.unwrap_or("log.retention.hours");
    config.ensure(key, config.number(key)? != 0, "-1 or at least 1")
}

fn cleaner(config: &Validator<'_>) -> Checked {
    let key = "log.cleaner.dedupe.buffer.size";
    let bytes = config.number(key)? / config.number("log.cleaner.threads")?.max(1);
    config.ensure(key, bytes > 1 << 20, "more than 1 MiB for each of `log.cleaner.threads`")
}

fn queue(config: &Validator<'_>) -> Checked {
    let key = "queued.max.request.bytes";
    if config.number(key)? <= 0 {
        return Ok(());
    }
    at_most(config, "socket.request.max.bytes", key)
}

fn idle_time(config: &Validator<'_>) -> Checked {
    let key = "connections.max.idle.ms";
    if config.number(key)? < 0 {
        return Ok(());
    }
    below(config, "connection.failed.authentication.delay.ms", key)
}

fn addresses(config: &Validator<'_>) -> Checked {
    let (limit, key) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
    let overrides = config.text(key)?;
    let is_valid =
        |(host, count): (&str, &str)| is_host(host.trim()) && count.trim().parse::<i32>().is_ok();
    let are_valid = list(overrides).all(|it| it.rsplit_once(':').is_some_and(is_valid));
    config.ensure(key, are_valid, "a list of HOST:COUNT")?;
    let admits = config.number(limit)? > 0 || !overrides.is_empty();
    config.ensure(limit, admits, &format!("at least 1 without `{key}`"))
}

fn protocols(config: &Validator<'_>) -> Checked {
    let key = "group.coordinator.rebalance.protocols";
    config.ensure(key, config.items(key)?.contains("classic"), "a list that includes classic")
}

fn tags(config: &Validator<'_>) -> Checked {
    let key = "group.streams.rack.aware.assignment.tags";
    config.ensure(key, config.items(key)?.len() == list(config.text(key)?).count(), "distinct tags")
}

fn cordons(config: &Validator<'_>) -> Checked {
    let key = "cordoned.log.dirs";
    let dirs = config.items(if config.has("log.dirs") { "log.dirs" } else { "log.dir" })?;
    let cordoned = config.items(key)?;
    let is_valid = cordoned == ["*"].into() || cordoned.is_subset(&dirs);
    config.ensure(key, is_valid || !config.has_role("broker")?, "* or entries of `log.dirs`")
}
