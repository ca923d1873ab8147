//! Our operations on the shared topics.

use std::path::Path;

use alluvium_log_manager::{LeaderRequest, Log, LogManager, NewLog};
use alluvium_record_format::{LeaderEpoch, Offset, Timestamp, Uuid};
use alluvium_recovery::TopicPartition;
use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::topics::Topic;
use crate::oracle::plan::{Content, Planned};

/// Creates and fills a log with the topic ID that Kafka assigned.
pub(super) fn create(manager: &LogManager, topic: &mut Topic, topic_id: Uuid) -> Result<()> {
    let partition = TopicPartition::new(topic.name.as_str(), 0);
    let log = manager.get_or_create(&partition, &NewLog::new().is_new().topic_id(topic_id))?;
    for batch in std::mem::take(&mut topic.plan) {
        log.append_as_follower(&batch.build()?, LeaderEpoch::new(batch.leader_epoch))?;
        topic.appended(&batch, batch.base_offset, batch.append_time);
    }
    log.update_high_watermark(log.log_end_offset())?;
    Ok(())
}

/// Appends as leader. Each idempotent batch is sent twice and must be deduplicated.
pub(super) fn append(log: &Log, topic: &mut Topic, batches: &[Planned]) -> Result<()> {
    for batch in batches {
        let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(0));
        let is_marker = matches!(batch.content, Content::Marker { .. });
        let request = LeaderRequest::new(epoch);
        let request = if is_marker { request.coordinator(1) } else { request };
        let appended = log.append_as_leader(&mut batch.build()?, request)?;
        let base = appended.first_offset.context("nothing was appended")?.get();
        let expected = topic.model.end();
        ensure!(base == expected, "appended at {base}, not at the end {expected}");
        topic.appended(batch, base, appended.log_append_time.map(Timestamp::get));
        if batch.producer.is_some() && !is_marker {
            let again = log.append_as_leader(&mut batch.build()?, request)?;
            let is_known = again.is_duplicate && again.first_offset == appended.first_offset;
            ensure!(is_known, "a duplicate was appended: {again:?}");
        }
    }
    log.update_high_watermark(log.log_end_offset())?;
    Ok(())
}

/// Appends half a batch to the active segment, as an interrupted write would.
pub(super) fn tear(data: &Path, topic: &Topic) -> Result<()> {
    let dir = data.join(format!("{}-0", topic.name));
    let last = xtask::workspace::segments(&dir)?.pop().context("the partition has no segment")?;
    let mut bytes = fs::read(&last)?;
    let mut batch = Planned::new(topic.model.end(), super::topics::records(0, 4, 0)).build()?;
    batch.truncate(batch.len() - 9);
    bytes.extend(batch);
    Ok(fs::write(&last, bytes)?)
}

/// Deletes the records below `offset`.
pub(super) fn delete_before(log: &Log, offset: i64) -> Result<()> {
    let start = log.delete_records(Some(Offset::new(offset)))?;
    ensure!(start.get() == offset, "the log starts at {start}, not at {offset}");
    Ok(())
}
