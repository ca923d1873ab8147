//! The offsets topic of a single node, which leads every partition and is its only replica.

use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::{Durability, Isolation, LeaderRequest, Log, ReadOptions};
use alluvium_replication::Acks;
use kafka_protocol::ResponseError;
use tokio::sync::OnceCell;

use super::{Standalone, Topics};
use crate::blocking::Pool;
use crate::error::chain;
use crate::groups::{Coordinator, OffsetsLog, Outcome, partition_for};
use crate::settings::GroupSettings;
use crate::topic::{OFFSETS_TOPIC, Topic, leader_epoch};

/// The records per partition that are checked against an unconfirmed partition count.
const SAMPLED_RECORDS: usize = 100;

/// Creates `__consumer_offsets` on first use and loads it into the coordinator.
#[derive(Debug)]
pub(crate) struct OffsetsTopic {
    /// Whether partitions may be missing. A wrong partition count would hide committed offsets.
    is_incomplete: bool,
    /// Whether a commit is answered only once it is on disk.
    needs_sync: bool,
    opened: OnceCell<()>,
}

impl OffsetsTopic {
    pub(crate) fn new(report: &StartReport, durability: Durability) -> Self {
        let is_incomplete = report.dirs.iter().any(|dir| {
            dir.failure.is_some() || dir.not_loaded.iter().any(|it| it.0.topic() == OFFSETS_TOPIC)
        });
        Self {
            is_incomplete,
            needs_sync: Acks::All.needs_sync(1, durability),
            opened: OnceCell::new(),
        }
    }
}

impl Standalone {
    /// Starts loading the offsets topic if it exists.
    pub(crate) async fn resume_offsets(&self, groups: &Coordinator, admin: &Pool) {
        if self.topics.by_name(OFFSETS_TOPIC).is_some()
            && let Err(reason) = self.open_offsets(groups, admin).await
        {
            tracing::error!(reason, "consumer groups are unavailable");
        }
    }

    /// Creates the offsets topic if necessary and starts loading it, once.
    pub(crate) async fn open_offsets(
        &self,
        groups: &Coordinator,
        admin: &Pool,
    ) -> Result<(), String> {
        if self.offsets_topic.is_incomplete {
            return Err(format!("a log directory or a partition of {OFFSETS_TOPIC} is offline"));
        }
        let load = || load_all(&self.topics, groups, admin, self.offsets_topic.needs_sync);
        self.offsets_topic.opened.get_or_try_init(load).await.copied()
    }
}

async fn load_all(
    topics: &Topics,
    groups: &Coordinator,
    admin: &Pool,
    needs_sync: bool,
) -> Result<(), String> {
    let settings = groups.settings();
    if settings.replication_factor.is_some_and(|factor| factor > 1) {
        tracing::warn!("ignoring `offsets.topic.replication.factor`: this is the only broker");
    }
    let create = || topics.create(&settings.offsets_topic());
    let created = admin.run(create).await;
    let topic = created
        .or_else(|error| topics.by_name(OFFSETS_TOPIC).ok_or(error))
        .map_err(|error| format!("cannot create {OFFSETS_TOPIC}: {}", chain(&error)))?;
    let count = admin.run(|| partition_count(topics, &topic, settings)).await?;
    for index in 0..count {
        if let Some(log) = topic.log(index) {
            groups.load(index, count, LocalLog { log: log.clone(), needs_sync });
        } else {
            tracing::error!("{OFFSETS_TOPIC}-{index} is missing, so its groups are unavailable");
        }
    }
    Ok(())
}

/// Returns the count by which the stored groups were partitioned.
///
/// The directories give too low a count if the last ones are missing. Every group would then hash
/// to another partition and appear to have no offsets.
fn partition_count(
    topics: &Topics,
    topic: &Topic,
    settings: &GroupSettings,
) -> Result<i32, String> {
    let recorded = topics.kafka_partition_count(topic.id);
    let count = i32::try_from(recorded.unwrap_or(topic.logs.len())).unwrap_or(i32::MAX);
    if recorded.is_some() || u32::try_from(count) == Ok(settings.partition_count) {
        return Ok(count);
    }
    for (index, log) in topic.partitions() {
        let problem = match log {
            None => "is missing",
            Some(log) if first_groups(log).any(|it| partition_for(&it, count) != Some(index)) => {
                "was written with another partition count"
            }
            Some(_) => continue,
        };
        return Err(format!(
            "{OFFSETS_TOPIC} is incomplete: partition {index} of {count} {problem}; restore the \
             missing directories, or set `offsets.topic.num.partitions={count}` if that is correct"
        ));
    }
    Ok(count)
}

/// Returns the groups of a log's first records. Loading reports unreadable records.
fn first_groups(log: &Log) -> impl Iterator<Item = String> {
    let records = log
        .reader(ReadOptions::new().isolation(Isolation::LogEnd))
        .into_iter()
        .map_while(Result::ok);
    records.take(SAMPLED_RECORDS).filter_map(|record| {
        let key = record.key.as_deref()?;
        alluvium_metadata::Coordinator::Group.decode(key, None).ok()?.key.get("group").ok()
    })
}

/// A log without followers.
struct LocalLog {
    log: Log,
    needs_sync: bool,
}

impl OffsetsLog for LocalLog {
    fn log(&self) -> &Log {
        &self.log
    }

    async fn append(&self, batch: Vec<u8>) -> Outcome {
        let log = &self.log;
        let appended = async {
            let request = LeaderRequest::new(leader_epoch(log));
            let last = log.append_as_leader_async(batch, request).await?.last_offset;
            if let Some(last) = last.filter(|_| self.needs_sync) {
                log.commit_through_async(last).await?;
            }
            if !log.copies().is_sole() {
                log.unblock(log.serving().append_lane(), Log::advance_high_watermark).await?;
            }
            anyhow::Ok(())
        };
        appended.await.map_err(|error| {
            tracing::error!("cannot append to {OFFSETS_TOPIC}: {error:#}");
            ResponseError::CoordinatorNotAvailable
        })
    }
}
