//! The table and JSON output of `topics`.

use std::collections::BTreeSet;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::node::ConfigSource;
use alluvium_segment::PartitionDirState;
use serde_json::{Value, json};

use super::Topic;
use crate::columns::{self, cell};
use crate::console::Console;
use crate::error::CliError;
use crate::readable::Bytes;

pub(super) fn summary(topics: &[Topic<'_>], console: &mut Console) -> Result<(), CliError> {
    if topics.is_empty() {
        console.print(format_args!("no topics\n"));
    }
    let defaults = LogConfig::kafka().to_properties();
    let rows = topics.iter().map(|topic| {
        let own = topic.values().into_iter().filter(|(_, it)| it.1 <= ConfigSource::InternalTopic);
        // A stored config can have every key, so Kafka's default values say nothing.
        let own = own.filter(|(key, (value, source))| {
            *source != ConfigSource::Stored
                || defaults.get(*key).map(String::as_str) != Some(*value)
        });
        let mut config: Vec<_> = own.map(|(key, (value, _))| format!("{key}={value}")).collect();
        config.extend(topic.unknown().map(|_| "(unknown)".to_owned()));
        [
            topic.name.to_owned(),
            Bytes(topic.bytes()).to_string(),
            Bytes(topic.deleted_bytes()).to_string(),
            topic.replicas.iter().filter(|(it, _)| it.is_current()).count().to_string(),
            cell(topic.partition_count()),
            cell(topic.replication_factor()),
            config.join(" "),
        ]
    });
    let headings =
        ["topic", ">size", ">deleting", ">local", ">partitions", ">replicas", "topic config"];
    columns::print(headings, rows.collect(), console)?;
    let reasons = topics.iter().filter_map(|topic| Some(topic.unknown()?.to_string()));
    for reason in reasons.collect::<BTreeSet<_>>() {
        console.report(format_args!("alluvium: unknown config: {reason}"))?;
    }
    Ok(())
}

pub(super) fn details(topic: &Topic<'_>, console: &mut Console) -> Result<(), CliError> {
    let rows = topic.replicas.iter().map(|(replica, usage)| {
        let assignment = topic.assignment(replica);
        [
            Bytes(usage.bytes).to_string(),
            Bytes(usage.deleted_bytes).to_string(),
            cell(assignment.and_then(|it| it.leader)),
            cell(assignment.map(|it| json!(it.replicas))),
            cell(assignment.map(|it| json!(it.isr))),
            replica.path.display().to_string(),
        ]
    });
    console.print(format_args!("\n{}\n", topic.name));
    columns::print(
        [">size", ">deleting", ">leader", "replicas", "isr", "directory"],
        rows.collect(),
        console,
    )?;
    console.print(format_args!("\n"));
    let rows = topic
        .values()
        .into_iter()
        .map(|(key, (value, source))| [key.to_owned(), value.to_owned(), source.to_string()]);
    columns::print(["config", "value", "source"], rows.collect(), console)
}

pub(super) fn json(topic: &Topic<'_>, console: &mut Console) -> Result<(), CliError> {
    let directories = topic.replicas.iter().map(|(replica, usage)| {
        let assignment = topic.assignment(replica);
        let state = match replica.name.state {
            PartitionDirState::Delete(_) => "delete",
            PartitionDirState::Future(_) => "future",
            PartitionDirState::Stray(_) => "stray",
            _ => "current",
        };
        json!({
            "path": replica.path.to_string_lossy(),
            "partition": replica.name.partition,
            "state": state,
            "bytes": usage.bytes,
            "deleted_bytes": usage.deleted_bytes,
            "leader": assignment.and_then(|it| it.leader),
            "replicas": assignment.map(|it| &it.replicas),
            "isr": assignment.map(|it| &it.isr),
        })
    });
    let config = topic
        .values()
        .into_iter()
        .map(|(key, (value, source))| (key, json!({ "value": value, "source": code(source) })));
    let object = json!({
        "topic": topic.name,
        "topic_id": topic.image.map(|it| it.id().to_string()),
        "bytes": topic.bytes(),
        "deleted_bytes": topic.deleted_bytes(),
        "partitions": topic.partition_count(),
        "replication_factor": topic.replication_factor(),
        "directories": directories.collect::<Value>(),
        "config": config.collect::<Value>(),
        "config_unknown": topic.unknown().map(ToString::to_string),
    });
    console.print(format_args!("{object}\n"));
    console.spill()
}

const fn code(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Override => "override",
        ConfigSource::Stored => "stored",
        ConfigSource::Topic => "topic",
        ConfigSource::InternalTopic => "internal_topic",
        ConfigSource::DynamicBroker => "dynamic_broker",
        ConfigSource::DynamicCluster => "dynamic_cluster",
        ConfigSource::ServerProperties => "server_properties",
        _ => "default",
    }
}
