//! The broker's part of the fixture, written and read through Kafka's Java client.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use alluvium_record_format::{Entries, Entry, Position};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::kafka::{Client, Kafka, Seen};

use super::workload::NOW;
use super::{compare, read, record};
use crate::conformance::Alluvium;

/// The topics and their configs. The default retention would delete all of their records.
const TOPICS: [(&str, &str); 3] = [
    ("ledger", "retention.ms=-1"),
    ("table.v1", "cleanup.policy=compact"),
    ("trimmed", "retention.ms=-1"),
];

const RECORDS: i64 = 20;

/// The group, topic, offset and metadata of each commit. The second replaces the first.
const COMMITS: [[&str; 4]; 4] = [
    ["billing", "ledger", "4", "replaced"],
    ["billing", "ledger", "11", "batch \"7\""],
    ["billing", "table.v1", "20", "at the end"],
    ["search", "trimmed", "9", "-"],
];

/// The broker settings. The default retention would expire the committed offsets after a week.
const SETTINGS: [&str; 3] = [
    "offsets.retention.minutes=2147483647",
    "offsets.topic.num.partitions=3",
    "group.initial.rebalance.delay.ms=0",
];

/// Starts the broker twice on the directory and compares what a client sees.
pub(super) fn check(work: &Path, binary: &Path, kafka: &Kafka) -> Result<()> {
    let data = work.join("broker");
    let first_unused = next_producer_id(&data)?;
    serve(kafka, binary, &data, |client| compare(&data, &describe(client)?))?;
    serve(kafka, binary, &data, |client| {
        compare(&data, &describe(client)?)?;
        client.run(&["open", "producer"])?;
        let sent = client.send("producer", "ledger", &[Seen::sample(RECORDS, NOW)])?;
        ensure!(sent[0].0 == RECORDS, "appended at offset {}, expected {RECORDS}", sent[0].0);
        client.run(&["commit", "billing", "ledger", "21", "new"])?;
        let offsets = client.run(&["groups"])?;
        let is_committed = offsets.iter().any(|line| line == "group billing ledger-0 21 new");
        ensure!(is_committed, "the new commit is missing from {offsets:?}");
        Ok(())
    })?;
    let id = last_producer_id(&data.join("ledger-0"))?;
    ensure!(id >= first_unused, "producer ID {id} was reserved by the earlier release");
    Ok(())
}

/// Compares the committed offsets that `alluvium groups` reads, which needs no broker.
pub(super) fn check_stored_offsets(work: &Path, alluvium: &Alluvium) -> Result<()> {
    compare(&work.join("groups"), &stored_offsets(work, alluvium)?)
}

/// Writes the directory and its description.
pub(super) fn write(work: &Path, binary: &Path, alluvium: &Alluvium) -> Result<()> {
    let data = work.join("broker");
    serve(&Kafka::ready()?, binary, &data, |client| {
        client.run(&["open", "producer", "compression.type=lz4"])?;
        let records: Vec<Seen> = (0..RECORDS).map(|number| Seen::sample(number, NOW)).collect();
        for (topic, config) in TOPICS {
            client.run(&["create", topic, config, "index.interval.bytes=300"])?;
            for batch in records.chunks(5) {
                client.send("producer", topic, batch)?;
            }
        }
        client.run(&["delete", "trimmed", "7"])?;
        for [group, topic, offset, metadata] in COMMITS {
            client.run(&["commit", group, topic, offset, metadata])?;
        }
        record(&data, &describe(client)?)
    })?;
    fs::remove_file(data.with_extension("log"))?;
    record(&work.join("groups"), &stored_offsets(work, alluvium)?)
}

fn serve(
    kafka: &Kafka,
    binary: &Path,
    data: &Path,
    body: impl FnOnce(&mut Client) -> Result<()>,
) -> Result<()> {
    let log = data.with_extension("log");
    let broker = Broker::start(binary, data, &log, &SETTINGS)?;
    body(&mut Client::start(kafka, &broker.bootstrap())?)?;
    broker.stop()
}

fn describe(client: &mut Client) -> Result<String> {
    let mut text = String::new();
    for (topic, _) in TOPICS {
        writeln!(text, "topic {topic} {}", client.run(&["describe", topic])?.join(" "))?;
        for line in client.run(&["read", topic, "read_committed", &RECORDS.to_string()])? {
            writeln!(text, "{line}")?;
        }
    }
    for line in client.run(&["groups"])? {
        writeln!(text, "{line}")?;
    }
    Ok(text)
}

fn stored_offsets(work: &Path, alluvium: &Alluvium) -> Result<String> {
    let mut text = String::new();
    let output = alluvium.stdout(work, &["groups", "--json", "broker"])?;
    for line in String::from_utf8(output)?.lines() {
        let group: Value = serde_json::from_str(line)?;
        for commit in group["offsets"].as_array().context("a group has no `offsets` field")? {
            let fields = ["topic", "partition", "offset", "metadata", "commit_timestamp"];
            let values = fields.map(|field| commit[field].to_string());
            writeln!(text, "{} {}", group["group"], values.join(" "))?;
        }
    }
    Ok(text)
}

fn next_producer_id(data: &Path) -> Result<i64> {
    let text = read(&data.join("alluvium-producer-ids.properties"))?;
    Ok(text.rsplit_once('=').context("the producer ID file is empty")?.1.trim().parse()?)
}

fn last_producer_id(partition: &Path) -> Result<i64> {
    let bytes = fs::read(workspace::segments(partition)?.last().context("no segment")?)?;
    match Entries::new(&bytes, Position::new(0)).last() {
        Some(Ok(Entry::Batch(batch))) => Ok(batch.header().producer_id_raw()),
        _ => bail!("{} does not end with a valid batch", partition.display()),
    }
}
