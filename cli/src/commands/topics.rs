//! `alluvium topics`: size, replica assignment and effective config of each topic.

mod remote;
mod show;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use alluvium_log_manager::inspect::{DiskUsage, Replica};
use alluvium_log_manager::node::{ConfigSource, PartitionPath, TopicConfig, UnknownConfig};
use alluvium_metadata::{Configs, InternalLog, PartitionImage, TopicImage};
use clap::Args;

use crate::bucket::BucketArgs;
use crate::console::Console;
use crate::disks::{DiskArgs, Disks, report};
use crate::error::CliError;
use crate::live::recheck_any;

/// List topics by size, with their replicas and effective configs
///
/// Sizes include indexes, future and stray replicas, and files awaiting deletion. Replica
/// assignments and topic configs come from the metadata log. For a bucket URL, it lists what the
/// backup recorded. Read-only.
#[derive(Args, Debug)]
pub(crate) struct TopicsArgs {
    /// Describe this topic's directories and each config value with its source (repeatable)
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,

    /// Print JSON Lines, one object per topic
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    disks: DiskArgs,

    #[command(flatten)]
    bucket: BucketArgs,
}

struct Topic<'a> {
    name: &'a str,
    image: Option<&'a TopicImage>,
    /// `None` for the metadata log, to which topic configs do not apply.
    config: Option<TopicConfig>,
    /// The topic's overrides in the metadata log, including keys that do not affect storage.
    overrides: Option<&'a Configs>,
    replicas: Vec<(&'a Replica, DiskUsage)>,
}

impl<'a> Topic<'a> {
    fn new(name: &'a str, replicas: Vec<(&'a Replica, DiskUsage)>, disks: &'a Disks) -> Self {
        let current = replicas.iter().find(|(replica, _)| replica.is_current());
        let config = match current.and_then(|(it, _)| PartitionPath::resolve(&it.path).ok()) {
            Some(partition) => disks.node.config(&partition),
            None => disks.node.topic_config(name),
        };
        let config = Some(config).filter(|_| name != InternalLog::ClusterMetadata.topic());
        let image = disks.image().and_then(|image| image.topic(name));
        let overrides = disks.image().map(|image| image.topic_configs(name));
        Self { name, image, config, overrides, replicas }
    }

    fn bytes(&self) -> u64 {
        self.replicas.iter().map(|(_, usage)| usage.bytes).sum()
    }

    fn deleted_bytes(&self) -> u64 {
        self.replicas.iter().map(|(_, usage)| usage.deleted_bytes).sum()
    }

    fn partition_count(&self) -> Option<usize> {
        Some(self.image?.partitions().count())
    }

    fn replication_factor(&self) -> Option<usize> {
        let first = self.image?.partition(0)?;
        Some(first.replicas.len().saturating_sub(first.adding_replicas.len()))
    }

    /// Returns a replica's assignment, unless it belongs to an earlier topic with this name.
    fn assignment(&self, replica: &Replica) -> Option<&PartitionImage> {
        let image = self.image.filter(|it| replica.topic_id.is_none_or(|id| id == it.id()))?;
        image.partition(replica.name.partition)
    }

    fn unknown(&self) -> Option<&UnknownConfig> {
        self.config.as_ref()?.unknown()
    }

    fn values(&self) -> BTreeMap<&str, (&str, ConfigSource)> {
        let overrides = self.overrides.into_iter().flatten();
        let mut values: BTreeMap<_, _> =
            overrides.map(|(key, it)| (&**key, (&**it, ConfigSource::Topic))).collect();
        let effective = self.config.iter().flat_map(TopicConfig::values);
        values.extend(effective.map(|(key, it)| (key, (&*it.value, it.source))));
        values
    }
}

/// Runs the command.
pub(crate) fn run(args: &TopicsArgs, console: &mut Console) -> Result<(), CliError> {
    match args.bucket.url(&args.disks.dirs, &[])? {
        Some(url) => remote::run(url, args, console),
        None => recheck_any(&args.disks.dirs, console, |console| run_once(args, console)),
    }
}

fn run_once(args: &TopicsArgs, console: &mut Console) -> Result<(), CliError> {
    let disks = args.disks.open(console)?;
    let mut found: BTreeMap<&str, Vec<_>> =
        args.topic.iter().map(|it| (&**it, Vec::new())).collect();
    for replica in disks.inventory.replicas().iter().filter(|it| disks.selects(it)) {
        let name = &*replica.name.topic;
        if args.topic.is_empty() || found.contains_key(name) {
            match replica.usage() {
                Ok(usage) => found.entry(name).or_default().push((replica, usage)),
                Err(error) => report(error, console)?,
            }
        }
    }
    let mut topics: Vec<_> =
        found.into_iter().map(|(name, it)| Topic::new(name, it, &disks)).collect();
    if let Some(topic) = topics.iter().find(|it| it.replicas.is_empty() && it.image.is_none()) {
        return Err(CliError::NotOnDisk { kind: "topic", name: topic.name.to_owned() });
    }
    topics.sort_by_cached_key(|topic| Reverse(topic.bytes()));
    if args.json {
        return topics.iter().try_for_each(|topic| show::json(topic, console));
    }
    show::summary(&topics, console)?;
    topics.iter().take(args.topic.len()).try_for_each(|topic| show::details(topic, console))
}
