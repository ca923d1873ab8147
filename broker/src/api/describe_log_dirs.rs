//! `DescribeLogDirs`: lists each log directory's capacity and partitions.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use alluvium_log_manager::Log;
use alluvium_platform::file::disk_space;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::codes;
use crate::access::Access;
use crate::state::BrokerState;

pub(super) fn handle(
    state: &BrokerState,
    access: &Access<'_>,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(error) = access.cluster() {
        return DescribeLogDirsResponse::default().with_error_code(error.code());
    }
    let wanted = wanted(request);
    let mut results: Vec<_> = state
        .manager
        .live_dirs()
        .iter()
        .map(|dir| describe(state, dir, &wanted).with_error_code(codes::NONE))
        .collect();
    for (dir, _reason) in state.manager.offline_dirs() {
        let result = DescribeLogDirsResult::default()
            .with_log_dir(text(&dir))
            .with_error_code(ResponseError::KafkaStorageError.code());
        results.push(result.with_total_bytes(UNKNOWN).with_usable_bytes(UNKNOWN));
    }
    DescribeLogDirsResponse::default().with_error_code(codes::NONE).with_results(results)
}

fn describe(state: &BrokerState, dir: &Path, wanted: &Wanted<'_>) -> DescribeLogDirsResult {
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let mut partitions = state.manager.partitions();
    partitions.sort();
    for partition in &partitions {
        let (topic, index) = (partition.topic(), partition.partition());
        if wanted.as_ref().is_none_or(|wanted| wanted.contains(&(topic, index)))
            && let Ok(log) = state.manager.log(partition)
            && log.dir().path().parent() == Some(dir)
        {
            topics.entry(topic.to_owned()).or_default().push(partition_of(index, &log));
        }
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        DescribeLogDirsTopic::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partitions(partitions)
    });
    let (total, usable) = capacity(dir).unwrap_or((UNKNOWN, UNKNOWN));
    DescribeLogDirsResult::default()
        .with_log_dir(text(dir))
        .with_topics(topics.collect())
        .with_total_bytes(total)
        .with_usable_bytes(usable)
}

/// Returns the file system's total bytes and the bytes available to unprivileged users.
fn capacity(dir: &Path) -> Option<(i64, i64)> {
    let stats = disk_space(dir).inspect_err(|error| {
        tracing::debug!(%error, dir = %dir.display(), "failed to read disk capacity");
    });
    let stats = stats.ok()?;
    let bytes = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    Some((bytes(stats.total_bytes), bytes(stats.free_bytes)))
}

const UNKNOWN: i64 = -1;

/// The requested partitions, or `None` for all.
type Wanted<'a> = Option<HashSet<(&'a str, i32)>>;

fn wanted(request: &DescribeLogDirsRequest) -> Wanted<'_> {
    let topics = request.topics.as_ref()?.iter();
    let all =
        topics.flat_map(|topic| topic.partitions.iter().map(|&it| (topic.topic.as_str(), it)));
    Some(all.collect())
}

fn partition_of(index: i32, log: &Log) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition::default()
        .with_partition_index(index)
        .with_partition_size(i64::try_from(log.size_bytes()).unwrap_or(i64::MAX))
        .with_offset_lag(0)
        .with_is_future_key(false)
}

fn text(dir: &Path) -> StrBytes {
    StrBytes::from_string(dir.to_string_lossy().into_owned())
}
