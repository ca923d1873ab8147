//! Derives the topic config under which a new cluster keeps what the old one kept.

use std::collections::BTreeMap;

use alluvium_log_manager::{ConfigSource, LogConfig, TopicDefaults};
use alluvium_tiered::archive::ArchivedLog;

use super::source::Source;
use crate::console::Console;
use crate::error::CliError;

type Values = BTreeMap<String, String>;

/// Returns the values that the topic or its brokers had set. `logs` has one copy from each
/// broker, the newest first.
pub(super) fn effective(
    topic: &str,
    logs: &[ArchivedLog],
    source: &Source<'_>,
    console: &mut Console,
) -> Result<Values, CliError> {
    let mut known: Vec<_> = logs.iter().filter_map(ArchivedLog::effective_config).collect();
    let mut config = known.first().cloned().unwrap_or_default();
    // Another node can have newer metadata than those with the topic's partitions.
    let listed = source
        .image()
        .filter(|it| logs[0].topic_id().is_some_and(|id| it.topic_by_id(id).is_some()));
    if let Some(image) = listed.filter(|_| source.locations.len() > 1) {
        let newest = TopicDefaults::new(&LogConfig::default())
            .dynamic(image, None)
            .topic_config(image, topic);
        let stated = newest.values().filter(|it| it.1.source < ConfigSource::Default);
        config.extend(stated.map(|(key, it)| (key.to_owned(), it.value.clone())));
        known.push(config.clone());
    }
    let (defaults, settings) = (LogConfig::default().to_properties(), &source.args.settings);
    let is_open = |key: &&str| settings.iter().all(|it| it.0 != *key);
    for key in ["cleanup.policy", "retention.ms", "retention.bytes"].into_iter().filter(is_open) {
        let values = known.iter().map(|it| it.get(key).unwrap_or(&defaults[key]));
        // No limit is -1. The policy that deletes the least is `compact`.
        let reach = |it: &&String| it.parse().map_or((*it == "compact").into(), i64::cast_unsigned);
        if let Some(longest) = values.clone().max_by_key(reach)
            && values.clone().any(|it| it != longest)
        {
            console.note(
                topic.as_ref(),
                None,
                format_args!("the backups disagree on {key}; using {longest}"),
            )?;
            config.insert(key.into(), longest.clone());
        }
    }
    let key = "retention.ms";
    let is_stated = config.contains_key(key) || logs.iter().any(|it| it.knows_config(key));
    let deletes = config.get("cleanup.policy").is_none_or(|it| it.contains("delete"));
    if is_open(&key) && deletes && (known.is_empty() || !is_stated) {
        let lack = if known.is_empty() { "has no config" } else { "was made without --config" };
        console.note(topic.as_ref(), None, format_args!("the backup {lack}; using {key}=-1"))?;
        config.insert(key.into(), "-1".into());
    }
    config.extend(settings.iter().cloned());
    Ok(config)
}
