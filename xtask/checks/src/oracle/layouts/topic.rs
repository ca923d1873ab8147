//! A topic written through Kafka, and the records that it must still have.

use anyhow::{Result, ensure};
use xtask_rig::kafka::{Client, Seen};

use super::node::Layout;
use super::operation::Operation;

/// The name of the idempotent producer in the client.
pub(super) const PRODUCER: &str = "idempotent";
const TRANSACTIONAL: &str = "transactional";

/// The timestamp of offset 0. Each later offset adds a millisecond.
pub(super) const BASE_TIME: i64 = 1_700_000_000_000;

/// A century. Kafka deletes nothing, and `retain --now` chooses what has expired.
pub(super) const RETENTION_MS: i64 = 100 * 365 * 86_400_000;

pub(super) const BATCH_RECORDS: i64 = 10;

/// Three batches fill a segment, so each topic has five segments.
const BATCHES: usize = 15;

pub(super) struct Topic {
    pub(super) name: String,
    pub(super) layout: Layout,
    pub(super) operation: Operation,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) records: Vec<Expected>,
}

pub(super) struct Expected {
    pub(super) record: Seen,
    pub(super) is_aborted: bool,
}

/// Creates and fills a topic for each layout and operation.
pub(super) fn produce(client: &mut Client, layouts: &[Layout]) -> Result<Vec<Topic>> {
    let mut topics = Vec::new();
    for operation in Operation::ALL {
        for (index, &layout) in layouts.iter().enumerate() {
            let name = format!("{operation:?}.{layout:?}{index}");
            let topic = Topic { name, layout, operation, start: 0, end: 0, records: Vec::new() };
            topic.create(client)?;
            topics.push(topic);
        }
    }
    // With a long linger time, each `send` is exactly one batch.
    client.run(&["open", PRODUCER, "linger.ms=20000"])?;
    let config = ["linger.ms=20000", "transactional.id=layouts", "transaction.timeout.ms=600000"];
    client.run(&[&["open", TRANSACTIONAL], &config[..]].concat())?;
    for batch in 0..BATCHES {
        let outcome = match batch {
            1 | 10 => Some("abort"),
            4 | 7 => Some("commit"),
            _ => None,
        };
        append_to_all(client, &mut topics, outcome)?;
    }
    for topic in topics.iter().filter(|topic| topic.layout == Layout::Tiered) {
        client.run(&["await", &topic.name, "local-start", &(6 * BATCH_RECORDS).to_string()])?;
    }
    Ok(topics)
}

/// Appends a batch to each topic, in one transaction if it has an `outcome`.
fn append_to_all(client: &mut Client, topics: &mut [Topic], outcome: Option<&str>) -> Result<()> {
    // A transaction marker carries the wall-clock time, which would decide the retention.
    let (mut inside, outside): (Vec<_>, Vec<_>) = topics
        .iter_mut()
        .partition(|topic| outcome.is_some() && topic.operation != Operation::Retain);
    for topic in outside {
        topic.append(client, PRODUCER, false)?;
    }
    let Some(outcome) = outcome else { return Ok(()) };
    client.run(&["begin", TRANSACTIONAL])?;
    for topic in &mut inside {
        topic.append(client, TRANSACTIONAL, outcome == "abort")?;
    }
    client.run(&["end", TRANSACTIONAL, outcome])?;
    for topic in inside {
        // The coordinator writes the marker after it has answered the producer.
        topic.end += 1;
        client.run(&["await", &topic.name, "end", &topic.end.to_string()])?;
    }
    Ok(())
}

impl Topic {
    /// Returns the topic's config overrides as `key=value`.
    pub(super) fn config(&self) -> Vec<String> {
        let mut fixed = vec!["internal.segment.bytes=4000", "index.interval.bytes=300"];
        if self.layout == Layout::Tiered {
            // Three segments stay local.
            fixed.extend(["remote.storage.enable=true", "local.retention.bytes=9000"]);
        } else if self.operation == Operation::Compact {
            fixed.push("cleanup.policy=compact");
        }
        let retention = if self.operation == Operation::Retain { RETENTION_MS } else { -1 };
        let times = [format!("retention.ms={retention}"), format!("segment.ms={RETENTION_MS}")];
        fixed.into_iter().map(str::to_owned).chain(times).collect()
    }

    fn create(&self, client: &mut Client) -> Result<()> {
        client.create(&self.name, self.config())?;
        // Waiting for the log keeps Kafka's choice of disks in creation order.
        client.run(&["await", &self.name, "end", "0"]).map(drop)
    }

    fn append(&mut self, client: &mut Client, producer: &str, is_aborted: bool) -> Result<()> {
        let records = self.send(client, producer)?;
        self.records.extend(records.into_iter().map(|record| Expected { record, is_aborted }));
        self.end += BATCH_RECORDS;
        Ok(())
    }

    fn send(&self, client: &mut Client, producer: &str) -> Result<Vec<Seen>> {
        let offsets = self.end..self.end + BATCH_RECORDS;
        let records: Vec<Seen> = offsets.map(|offset| Seen::sample(offset, BASE_TIME)).collect();
        let first = client.send(producer, &self.name, &records)?[0].0;
        ensure!(first == self.end, "{}: appended at {first}, expected {}", self.name, self.end);
        Ok(records)
    }

    /// Checks that Kafka continues the log at the expected end offset.
    pub(super) fn check_append(&self, client: &mut Client) -> Result<()> {
        self.send(client, PRODUCER).map(drop)
    }

    /// Checks that a consumer gets exactly the expected records in `start..end`.
    pub(super) fn check_records(&self, client: &mut Client, isolation: &str) -> Result<()> {
        let (start, end, served) = client.read(&self.name, isolation, self.end)?;
        let range = self.start..self.end;
        ensure!((start..end) == range, "the offsets are {start}..{end}, expected {range:?}");
        let expected: Vec<Seen> = (self.records.iter())
            .filter(|it| range.contains(&it.record.offset))
            .filter(|it| !it.is_aborted || isolation == "read_uncommitted")
            .map(|it| it.record.clone())
            .collect();
        let only_in = |one: &[Seen], other: &[Seen]| -> Vec<i64> {
            one.iter().filter(|it| !other.contains(it)).map(|it| it.offset).collect()
        };
        ensure!(
            served == expected,
            "missing offsets {:?}, unexpected offsets {:?}",
            only_in(&expected, &served),
            only_in(&served, &expected)
        );
        Ok(())
    }
}
