//! The broker's part of the fixture, written and read through Kafka's Java client.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use alluvium_record_format::{Entries, Entry, Position};
use anyhow::{Context, Result, bail, ensure};

use super::workload::NOW;
use super::{compare, read, record};
use crate::example_broker::ExampleBroker;
use crate::kafka::{Client, Kafka, Seen};
use crate::workspace;

/// The topics and their configs. The default retention would delete all of their records.
const TOPICS: [(&str, &str); 3] = [
    ("ledger", "retention.ms=-1"),
    ("table.v1", "cleanup.policy=compact"),
    ("trimmed", "retention.ms=-1"),
];

const RECORDS: i64 = 20;

/// Starts the broker twice on the directory and compares what a client sees.
pub(super) fn check(work: &Path) -> Result<()> {
    let (kafka, data) = (Kafka::ready()?, work.join("broker"));
    let first_unused = next_producer_id(&data)?;
    serve(&kafka, &data, |client| compare(&data, &describe(client)?))?;
    serve(&kafka, &data, |client| {
        compare(&data, &describe(client)?)?;
        client.run(&["open", "producer"])?;
        let sent = client.send("producer", "ledger", &[Seen::sample(RECORDS, NOW)])?;
        ensure!(sent[0].0 == RECORDS, "appended at offset {}, expected {RECORDS}", sent[0].0);
        Ok(())
    })?;
    let id = last_producer_id(&data.join("ledger-0"))?;
    ensure!(id >= first_unused, "producer ID {id} was reserved by the earlier release");
    Ok(())
}

/// Writes the directory and its description.
pub(super) fn write(work: &Path) -> Result<()> {
    let data = work.join("broker");
    serve(&Kafka::ready()?, &data, |client| {
        client.run(&["open", "producer", "compression.type=lz4"])?;
        let records: Vec<Seen> = (0..RECORDS).map(|number| Seen::sample(number, NOW)).collect();
        for (topic, config) in TOPICS {
            client.run(&["create", topic, config, "index.interval.bytes=300"])?;
            for batch in records.chunks(5) {
                client.send("producer", topic, batch)?;
            }
        }
        client.run(&["delete", "trimmed", "7"])?;
        record(&data, &describe(client)?)
    })
}

fn serve(kafka: &Kafka, data: &Path, body: impl FnOnce(&mut Client) -> Result<()>) -> Result<()> {
    let log = workspace::scratch().join("compat-broker.log");
    let broker = ExampleBroker::start(&ExampleBroker::build()?, data, &log)?;
    body(&mut Client::start(kafka, &broker.address)?)?;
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
