//! The offsets topic of a single node, which leads every partition and is its only replica.

use alluvium_log_manager::{LeaderRequest, Log, StartReport};
use kafka_protocol::ResponseError;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

use super::{OFFSETS_TOPIC, OffsetsLog, Outcome};
use crate::api::chain;
use crate::broker::Node;
use crate::settings::GroupSettings;
use crate::store::{NewTopic, TopicError, leader_epoch};

/// Creates `__consumer_offsets` on first use and loads it into the coordinator.
#[derive(Debug)]
pub(crate) struct Standalone {
    /// Whether partitions may be missing. A wrong partition count would hide committed offsets.
    is_incomplete: bool,
    opened: OnceCell<()>,
}

impl Standalone {
    pub(crate) fn new(report: &StartReport) -> Self {
        let is_incomplete = report.dirs.iter().any(|dir| {
            dir.failure.is_some() || dir.not_loaded.iter().any(|it| it.0.topic() == OFFSETS_TOPIC)
        });
        Self { is_incomplete, opened: OnceCell::new() }
    }

    /// Starts loading the topic if it exists.
    pub(crate) async fn resume(&self, node: &Node) {
        if node.topics.by_name(OFFSETS_TOPIC).is_some()
            && let Err(reason) = self.open(node).await
        {
            tracing::error!(reason, "consumer groups are unavailable");
        }
    }

    /// Creates the topic if necessary and starts loading it, once. Returns the reason on failure.
    pub(crate) async fn open(&self, node: &Node) -> Result<(), String> {
        if self.is_incomplete {
            return Err(format!("a log directory or a partition of {OFFSETS_TOPIC} is offline"));
        }
        let opened = self.opened.get_or_try_init(|| load_all(node)).await;
        opened.copied().map_err(|error| format!("cannot create {OFFSETS_TOPIC}: {}", chain(&error)))
    }
}

async fn load_all(node: &Node) -> Result<(), TopicError> {
    let settings = &node.settings.groups;
    if settings.replication_factor.is_some_and(|factor| factor > 1) {
        tracing::warn!("ignoring `offsets.topic.replication.factor`: this is the only broker");
    }
    let create = || node.topics.create(&offsets_topic(settings));
    let created = node.run_blocking(&node.admin_permits, create).await;
    let topic = created.or_else(|error| node.topics.by_name(OFFSETS_TOPIC).ok_or(error))?;
    let count = i32::try_from(topic.logs.len()).unwrap_or(i32::MAX);
    for (index, log) in topic.partitions() {
        if let Some(log) = log {
            node.groups.load(index, count, LocalLog(log.clone()));
        } else {
            tracing::error!("{OFFSETS_TOPIC}-{index} is missing, so its groups are unavailable");
        }
    }
    Ok(())
}

/// Returns the offsets topic as Kafka creates it.
pub(crate) fn offsets_topic(settings: &GroupSettings) -> NewTopic {
    let overrides = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("segment.bytes", &settings.segment_bytes.to_string()),
    ];
    NewTopic {
        name: OFFSETS_TOPIC.to_owned(),
        partition_count: settings.partition_count,
        overrides: overrides.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
    }
}

/// A log without followers, in which a batch is committed as soon as it is appended.
struct LocalLog(Log);

impl OffsetsLog for LocalLog {
    fn log(&self) -> &Log {
        &self.0
    }

    async fn append(&self, mut batch: Vec<u8>) -> Outcome {
        let log = self.0.clone();
        let appended = spawn_blocking(move || {
            log.append_as_leader(&mut batch, LeaderRequest::new(leader_epoch(&log)))?;
            log.increment_high_watermark(log.log_end_offset())?;
            anyhow::Ok(())
        });
        appended.await.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| {
            tracing::error!("cannot append to {OFFSETS_TOPIC}: {error:#}");
            ResponseError::CoordinatorNotAvailable
        })
    }
}
