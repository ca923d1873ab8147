//! Checks broker and topic configs.

use std::path::{Path, PathBuf};

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::config::config_def::Validator;
use alluvium_log_manager::node::{ConfigSource, Node, NodeError, ServerProperties};

use super::Finding;
use super::pitfall::Pitfall;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::{Bytes, Span};
use crate::settings::{TopicArgs, source_of};

/// Checks the broker defaults and each topic's overrides. Invalid values are reported and skipped.
pub(super) fn check(
    args: &TopicArgs,
    node: &Node,
    console: &mut Console,
) -> Result<Vec<Finding>, CliError> {
    let file = args.file().unwrap_or_else(|| Path::new("the settings"));
    let validator =
        Validator::new(args.node.server()?.into_iter().flat_map(ServerProperties::iter));
    for error in node.errors() {
        match error {
            NodeError::Config {
                origin: ConfigSource::ServerProperties,
                source: ConfigError::Value { key, .. },
                ..
            } if validator.is_provided(key) => {
                let text = format_args!("not checked: a config provider supplies `{key}`");
                console.note(file, None, text)?;
            }
            _ => console.failure(&args.invalid(error, ""))?,
        }
    }
    let defaults = node.topic_config("");
    let is_dynamic = |key: &&str| {
        matches!(
            source_of(&defaults, key),
            ConfigSource::DynamicBroker | ConfigSource::DynamicCluster
        )
    };
    let mut found = Vec::new();
    check_log(defaults.config(), |pitfall, keys, text| {
        let dynamic = Path::new("the broker's settings in the cluster");
        let subject = if keys.iter().any(is_dynamic) { dynamic } else { file };
        found.push(Finding::new(pitfall, subject, text));
    });
    let inherited = found.len();
    for key in args.node.server()?.into_iter().flat_map(ServerProperties::ignored_topic_keys) {
        let text = format!("{key} is a topic key, which has another name for a broker");
        found.push(Finding::new(Pitfall::MisspelledSetting, file, text));
    }
    for key in node.unknown_keys() {
        if key.may_belong_to_plugin() {
            console.note(file, None, format_args!("{key}"))?;
        } else {
            found.push(Finding::new(Pitfall::MisspelledSetting, file, key.to_string()));
        }
    }
    for topic in node.metadata_log().into_iter().flat_map(|log| log.image().topics()) {
        let config = node.topic_config(topic.name());
        for error in config.errors() {
            console.failure(&args.invalid(error, topic.name()))?;
        }
        let subject = PathBuf::from(format!("topic {}", topic.name()));
        check_log(config.config(), |pitfall, _, text| {
            if found[..inherited].iter().all(|finding| finding.text != text) {
                found.push(Finding::new(pitfall, &subject, text));
            }
        });
    }
    Ok(found)
}

/// Returns whether the `--config` file turns the log cleaner off.
pub(super) fn is_cleaner_disabled(args: &TopicArgs) -> Result<bool, CliError> {
    let Some(file) = args.node.server()? else { return Ok(false) };
    let is = |key, off| file.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case(off));
    Ok(is("log.cleaner.enable", "false") || is("log.cleaner.threads", "0"))
}

/// Calls `add` for each pitfall in `log`, with the keys that cause it.
fn check_log(log: &LogConfig, mut add: impl FnMut(Pitfall, &[&str], String)) {
    if log.flush_messages() == 1 {
        add(Pitfall::FlushEveryMessage, &["flush.messages"], "flush.messages is 1".to_owned());
    }
    let bytes = log.roll_bytes().into();
    if bytes < TINY_SETTING_BYTES {
        add(
            Pitfall::TinySegments,
            &["segment.bytes"],
            format!("segment.bytes is {bytes}, {}", Bytes(bytes)),
        );
    }
    if log.roll_ms() < TINY_SETTING_MS {
        let (ms, span) = (log.roll_ms(), Span(log.roll_ms()));
        add(Pitfall::TinySegments, &["segment.ms"], format!("segments roll after {ms} ms, {span}"));
    }
    let policy = log.cleanup_policy();
    if policy.compacts() && bytes >= LARGE_BYTES && log.roll_ms() > LARGE_MS {
        let text = format!("cleanup.policy includes compact, and segment.bytes is {bytes}");
        add(Pitfall::LargeCompactedSegments, &["cleanup.policy", "segment.bytes"], text);
    }
    if let Some(keep_ms) = log.retention_ms()
        && policy.deletes()
        && keep_ms < log.roll_ms()
    {
        let (keep, roll) = (Span(keep_ms), Span(log.roll_ms()));
        let (roll_ms, most) = (log.roll_ms(), Span(log.roll_ms().saturating_add(keep_ms)));
        add(
            Pitfall::RetentionBelowRoll,
            &["retention.ms", "segment.ms"],
            format!(
                "retention.ms is {keep_ms} ({keep}), segment.ms {roll_ms} ({roll}): records stay \
                 for up to {most}"
            ),
        );
    }
}

/// The segment size that is too large for a compacted topic: Kafka's default.
pub(super) const LARGE_BYTES: u64 = 1 << 30;

/// The roll interval up to which the segment size does not matter.
const LARGE_MS: u64 = 86_400_000;

const TINY_SETTING_BYTES: u64 = 10 << 20;
const TINY_SETTING_MS: u64 = 600_000;
