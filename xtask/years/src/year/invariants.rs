//! What must hold for every running copy that has no flipped bit.

use alluvium_log_manager::{Isolation, Log, ReadOptions};
use anyhow::{Context, Result};

use super::incidents::Incidents;
use super::{DAYS, STEP_MS, STEPS_PER_DAY, Year};
use crate::model::{Difference, Table};
use crate::report::{Event, Fault};
use crate::topic::{COMPACT, DAY_MS, DELETE_RETENTION_MS, ROLL_MS, SEGMENT_BYTES, Topic};
use crate::workload::KEYS;

/// The days between two comparisons of all tables. The end of an incident adds one.
const TABLE_CHECK_DAYS: i64 = 5;

/// A marker needs a roll, three passes and `delete.retention.ms`, and a pass may wait for days.
const TOMBSTONE_DAYS: i64 = 14;

/// The new producers of two days, and the transactional ones. A producer expires after one day.
const MAX_PRODUCERS: i64 = 2 * STEPS_PER_DAY + 2;

/// The key of an abort marker: its version and its type.
const ABORT_KEY: [u8; 4] = [0; 4];

/// A consumer of the compacted topic, which has paused in the middle of the log.
pub struct Consumer {
    node: usize,
    table: Table,
    start_ms: i64,
}

impl Year<'_> {
    /// Checks the limits that periodic work enforces. Call this directly after that work.
    pub(super) fn check_limits(&mut self) -> Result<()> {
        for (node, topic, log) in self.copies() {
            let producers = log.active_producers()?.len();
            if i64::try_from(producers)? > MAX_PRODUCERS {
                let detail = format!("node {node} tracks {producers} producers");
                self.report.violation(Fault::ProducersKept, Some(topic), detail);
            }
            let bytes = log.size_bytes();
            // An only copy keeps one more segment, if a transaction begins in it.
            let excess = SEGMENT_BYTES * (1 + u64::from(log.copies().is_sole()));
            if topic.retention_bytes.is_some_and(|limit| bytes > limit + excess) {
                let detail = format!("node {node} has {bytes} bytes");
                self.report.violation(Fault::RetentionStopped, Some(topic), detail);
            }
        }
        Ok(())
    }

    pub(super) fn check_day(&mut self) -> Result<()> {
        let day = self.report.day;
        if day % TABLE_CHECK_DAYS != 0 {
            return Ok(());
        }
        if day - self.incidents.last_hold_day > TOMBSTONE_DAYS {
            for (node, topic, log) in self.copies().into_iter().filter(|it| it.1.compacts()) {
                self.check_tombstones(node, topic, &log)?;
            }
        }
        self.check_tables()
    }

    pub(super) fn check_year(&mut self) {
        for workload in &self.workloads {
            // Jitter halves the mean.
            let mean_ms = i64::from(DAYS) * DAY_MS / workload.segments;
            if mean_ms < ROLL_MS / 3 {
                let detail = format!("a segment lasts {mean_ms} ms of {ROLL_MS}");
                self.report.violation(Fault::ShortSegments, Some(workload.topic), detail);
            }
        }
        self.report.require([Event::Commit, Event::Abort]);
        self.report.require([Event::TableCheck, Event::ConsumerCheck, Event::TombstoneCheck]);
        self.report.require(Incidents::required(self.host.kind));
    }

    /// Compares every copy's committed table with the model.
    pub(super) fn check_tables(&mut self) -> Result<()> {
        for (node, topic, log) in self.copies() {
            self.check_table(node, topic, &log)?;
        }
        Ok(())
    }

    /// Returns the differences from the model, which it has reported.
    fn check_table(&mut self, node: usize, topic: &Topic, log: &Log) -> Result<Vec<Difference>> {
        let mut table = Table::default();
        table.consume(log, usize::MAX)?;
        let differences = self.workloads[topic.index].model.differences(&table, topic, log);
        for (fault, detail) in &differences {
            self.report.violation(*fault, Some(topic), format_args!("on node {node}, {detail}"));
        }
        let age_ms = table.oldest_ms.map_or(0, |oldest| log.now().get() - oldest);
        if topic.max_age_ms().is_some_and(|limit| age_ms > limit) && !is_renewed(topic, log)? {
            let detail = format!("node {node} has a record of {} days ago", age_ms / DAY_MS);
            self.report.violation(Fault::RetentionStopped, Some(topic), detail);
        }
        self.report.count(Event::TableCheck);
        Ok(differences)
    }

    /// Looks for old tombstones and abort markers. A commit marker stays as long as its records.
    fn check_tombstones(&mut self, node: usize, topic: &Topic, log: &Log) -> Result<()> {
        for record in
            log.reader(ReadOptions::new().isolation(Isolation::LogEnd).control_records(true))
        {
            let record = record?;
            let time = record.timestamp.context("a record has no timestamp")?;
            let days = (log.now().get() - time.get()) / DAY_MS;
            let expires = record.value.is_none() || record.key.is_some_and(|it| it == ABORT_KEY);
            if expires && days > TOMBSTONE_DAYS {
                let detail = format!("node {node} has offset {} after {days} days", record.offset);
                self.report.violation(Fault::TombstoneKept, Some(topic), detail);
            }
        }
        self.report.count(Event::TombstoneCheck);
        Ok(())
    }

    /// Starts a consumer, or lets it finish at the last step within `delete.retention.ms`.
    pub(super) fn advance_consumer(&mut self) -> Result<()> {
        let now_ms = self.host.now().get();
        let Some(mut consumer) = self.consumer.take() else {
            let node = self.rng.usize(..self.host.nodes.len());
            let count = self.rng.usize(..usize::from(KEYS));
            if let Some(log) = self.copy(node, &COMPACT) {
                let mut table = Table::default();
                table.consume(&log, count)?;
                self.consumer = Some(Consumer { node, table, start_ms: now_ms });
            }
            return Ok(());
        };
        // Each replica compacts at its own pace, so the promise holds only on one of them.
        let Some(log) = self.copy(consumer.node, &COMPACT) else { return Ok(()) };
        if now_ms + STEP_MS < consumer.start_ms + DELETE_RETENTION_MS {
            self.consumer = Some(consumer);
            return Ok(());
        }
        consumer.table.consume(&log, usize::MAX)?;
        let model = &self.workloads[COMPACT.index].model;
        let differences = model.differences(&consumer.table, &COMPACT, &log);
        if !differences.is_empty() {
            // A difference that a new reader also sees is another fault.
            let of_log = self.check_table(consumer.node, &COMPACT, &log)?;
            if let Some((_, detail)) = differences.iter().find(|it| !of_log.contains(it)) {
                self.report.violation(Fault::StaleConsumer, Some(&COMPACT), detail);
            }
        }
        self.report.count(Event::ConsumerCheck);
        Ok(())
    }

    fn copies(&self) -> Vec<(usize, &'static Topic, Log)> {
        let of_node = |node| {
            let topics = self.host.kind.topics().iter();
            topics.filter_map(move |&topic| Some((node, topic, self.copy(node, topic)?)))
        };
        (0..self.host.nodes.len()).flat_map(of_node).collect()
    }

    /// Returns a node's log, unless the node is stopped or the log has a flipped bit.
    fn copy(&self, node: usize, topic: &Topic) -> Option<Log> {
        let node = &self.host.nodes[node];
        node.log(topic).filter(|_| node.corrupt != Some(topic)).cloned()
    }
}

/// Returns whether compaction has merged the oldest records with some that retention must keep.
///
/// As in Kafka, that can repeat until the segment is full, so it puts no limit on their age.
fn is_renewed(topic: &Topic, log: &Log) -> Result<bool> {
    let Some(retention_ms) = topic.retention_ms.filter(|_| topic.compacts()) else {
        return Ok(false);
    };
    // Retention runs once a day, at any step.
    Ok(first_segment_age_ms(log)?.is_some_and(|it| it < retention_ms + 2 * DAY_MS))
}

/// Returns the age of the newest record in the first segment, if that is sealed and has records.
fn first_segment_age_ms(log: &Log) -> Result<Option<i64>> {
    let Some(&(end, _)) = log.segments().get(1) else { return Ok(None) };
    let mut newest = None;
    for record in log.reader(
        ReadOptions::new().isolation(Isolation::LogEnd).offsets(..end).control_records(true),
    ) {
        newest = newest.max(record?.timestamp);
    }
    Ok(newest.map(|it| log.now().get() - it.get()))
}
