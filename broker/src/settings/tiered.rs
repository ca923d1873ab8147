//! Kafka's broker keys for tiered storage.

use std::time::Duration;

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::node::ServerProperties;
use alluvium_tiered::{Bucket, BucketOptions, TieredError};

use super::backends::Plugin;
use super::cluster::TopicTemplate;
use super::{SettingsError, integer};

pub(super) const ENABLE: &str = "remote.log.storage.system.enable";

/// The classes whose formats the broker implements.
const CLASSES: [(&str, &str); 2] = [
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    (
        "remote.log.metadata.manager.class.name",
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
    ),
];
/// Keeps the four pools together below tokio's 512 blocking threads, which appends also use.
const MAX_THREADS: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct TieredSettings {
    url: String,
    options: BucketOptions,
    pub(crate) task_interval: Duration,
    pub(crate) copier_threads: usize,
    pub(crate) follower_threads: usize,
    pub(crate) reader_threads: usize,
    pub(crate) max_pending_reads: usize,
    pub(crate) lookup_timeout: Duration,
    pub(crate) metadata_topic: TopicTemplate,
}

impl TieredSettings {
    /// Returns `None` unless tiered storage is enabled.
    pub(crate) fn read(config: &ServerProperties) -> Result<Option<Self>, SettingsError> {
        let all = Scope { config, prefix: String::new() };
        if all.parse(ENABLE, "true or false")? != Some(true) {
            return Ok(None);
        }
        for (key, class) in CLASSES {
            if all.get(key).is_some_and(|given| given != class) {
                return Err(all.refuse(key, &format!("only the format of {class} is implemented")));
            }
        }
        for key in
            ["copy", "fetch"].map(|it| format!("remote.log.manager.{it}.max.bytes.per.second"))
        {
            if all.get(&key).is_some() {
                tracing::warn!(key, "tiered storage quotas are not enforced");
            }
        }
        with_broker_defaults(&LogConfig::default(), config.iter())
            .map_err(|source| SettingsError::Logs { source })?;
        let plugin = all.nested("remote.log.storage.manager.impl.prefix", "rsm.config.");
        let (url, options) = Plugin::read(&plugin)?;
        let ms = |key| integer(config, key, 30_000).map(|ms| Duration::from_millis(ms.into()));
        let count = |key, default| integer(config, key, default).map(|count| count as usize);
        let threads = |key, default| count(key, default).map(|count| count.min(MAX_THREADS));
        let manager = all.nested("remote.log.metadata.manager.impl.prefix", "rlmm.config.");
        Ok(Some(Self {
            url,
            options,
            task_interval: ms("remote.log.manager.task.interval.ms")?,
            copier_threads: threads("remote.log.manager.copier.thread.pool.size", 10)?,
            follower_threads: threads("remote.log.manager.follower.thread.pool.size", 2)?,
            reader_threads: threads("remote.log.reader.threads", 10)?,
            max_pending_reads: count("remote.log.reader.max.pending.tasks", 100)?,
            lookup_timeout: ms("remote.list.offsets.request.timeout.ms")?,
            metadata_topic: metadata_topic(manager)?,
        }))
    }

    /// Opens the bucket without sending a request.
    pub(crate) fn open(self) -> Result<(Self, Bucket), TieredError> {
        self.options.open(&self.url).map(|bucket| (self, bucket))
    }
}

/// Source: `TopicBasedRemoteLogMetadataManagerConfig` in Kafka.
fn metadata_topic(mut scope: Scope<'_>) -> Result<TopicTemplate, SettingsError> {
    const INTEGER: &str = "an integer";
    scope.prefix.push_str("remote.log.metadata.topic.");
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", scope.parse("min.isr", INTEGER)?.unwrap_or(2_u16).to_string()),
        (crate::topic::REMOTE_STORAGE, "false".to_owned()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", scope.parse("retention.ms", INTEGER)?.unwrap_or(-1_i64).to_string()),
    ];
    Ok(TopicTemplate {
        partitions: scope.parse("num.partitions", INTEGER)?.unwrap_or(50),
        replication_factor: scope.parse("replication.factor", INTEGER)?.unwrap_or(3),
        configs: configs.map(|(key, value)| (key.to_owned(), value)).into(),
    })
}

/// Adds the broker's `log.local.retention.*` and `log.remote.copy.lag.*` to the topic defaults.
pub(crate) fn with_broker_defaults<'a>(
    defaults: &LogConfig,
    broker: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<LogConfig, ConfigError> {
    const KEYS: [&str; 4] = [
        "local.retention.ms",
        "local.retention.bytes",
        "remote.copy.lag.ms",
        "remote.copy.lag.bytes",
    ];
    let pairs = broker.into_iter().filter_map(|(key, value)| {
        Some((key.strip_prefix("log.").filter(|key| KEYS.contains(key))?, value))
    });
    // The values are validated only for a tiered log.
    defaults.to_builder().remote_storage(true).properties(pairs)?.remote_storage(false).build()
}

/// The keys under a prefix. Errors omit their values, which can be credentials.
pub(super) struct Scope<'a> {
    config: &'a ServerProperties,
    pub(super) prefix: String,
}

impl<'a> Scope<'a> {
    fn nested(&self, key: &str, default: &str) -> Self {
        Self { config: self.config, prefix: self.get(key).unwrap_or(default).to_ascii_lowercase() }
    }

    /// Iterates over the keys that have a value.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let given = self.config.iter().filter(|(_, value)| !value.is_empty());
        given.filter_map(|(key, value)| Some((key.strip_prefix(&self.prefix)?, value)))
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.iter().find(|it| it.0 == key).map(|it| it.1)
    }

    pub(super) fn parse<T: std::str::FromStr>(
        &self,
        key: &str,
        expected: &str,
    ) -> Result<Option<T>, SettingsError> {
        let parsed = self.get(key).map(|text| text.to_ascii_lowercase().parse()).transpose();
        parsed.map_err(|_invalid| self.refuse(key, &format!("expected {expected}")))
    }

    pub(super) fn refuse(&self, key: &str, reason: &str) -> SettingsError {
        SettingsError::Unsupported { key: format!("{}{key}", self.prefix), reason: reason.into() }
    }
}
