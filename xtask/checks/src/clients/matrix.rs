//! The codec matrix: every client reads every codec from every client.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};

use super::install::{CODECS, Installed, LISTED};
use super::suite::{Checks, Suite, concurrently, passed};

/// Records in each topic: enough for a batch to be worth compressing.
const COUNT: usize = 100;

/// Returns the expected case count with every client installed.
pub(super) const fn listed() -> usize {
    // The extra case per writer checks that it used the codec.
    LISTED.len() * CODECS.len() * (LISTED.len() + 1)
}

/// Writes with each client, reads everything with each client, and prints the matrix.
pub(super) fn run(suite: Suite<'_>) -> Checks {
    let mut checks = concurrently(suite.clients, |writer| write_all(suite, writer));
    let reads = concurrently(suite.clients, |reader| read_all(suite, reader));
    let names: Vec<_> = suite.clients.iter().map(|client| client.listed.name.to_owned()).collect();
    let cell = |codecs| format!("{}/{}", passed(codecs), CODECS.len());
    let cells: Vec<_> = reads.chunks(CODECS.len()).map(cell).collect();
    let mut lines = vec![line("", &names)];
    lines.extend(names.iter().zip(cells.chunks(names.len())).map(|(name, row)| line(name, row)));
    println!("passing codecs (rows: reader, columns: writer):\n{}", lines.join("\n"));
    checks.extend(reads);
    checks
}

fn line(name: &str, cells: &[String]) -> String {
    let cells = cells.iter().map(|cell| format!(" {cell:>13}"));
    format!("{name:<14}{}", cells.collect::<String>())
}

/// Writes one topic per codec.
fn write_all(suite: Suite<'_>, writer: &Installed) -> Checks {
    let (topics, count) = (topics(suite, writer), COUNT.to_string());
    let mut args = vec!["write", &count];
    args.extend(topics.iter().zip(CODECS).flat_map(|(topic, codec)| [topic.as_str(), codec]));
    let wrote = suite.prepare(&topics).and_then(|()| suite.output(writer, &args));
    let check = |(topic, codec): (&String, &str)| {
        let checked = match &wrote {
            Ok(_) => check_codec(suite, topic, codec),
            Err(error) => Err(anyhow!("{error:#}")),
        };
        (format!("{} writes {codec}", writer.listed.name), checked)
    };
    topics.iter().zip(CODECS).map(check).collect()
}

/// Reads every writer's topics. The checks are ordered by writer, then by codec.
fn read_all(suite: Suite<'_>, reader: &Installed) -> Checks {
    let topics: Vec<_> = suite.clients.iter().flat_map(|writer| topics(suite, writer)).collect();
    let found = read(suite, reader, &topics);
    let check = |topic: &String| {
        let checked = match &found {
            Ok(found) => check_records(found.get(topic).map_or(&[][..], Vec::as_slice)),
            Err(error) => Err(anyhow!("{error:#}")),
        };
        (format!("{} reads {topic}", reader.listed.name), checked)
    };
    topics.iter().map(check).collect()
}

fn topics(suite: Suite<'_>, writer: &Installed) -> [String; CODECS.len()] {
    CODECS.map(|codec| format!("{}-{codec}", suite.name("by", writer)))
}

/// Offset, key and value of each record.
type Records = Vec<(String, String, String)>;

fn read(
    suite: Suite<'_>,
    reader: &Installed,
    topics: &[String],
) -> Result<BTreeMap<String, Records>> {
    let count = COUNT.to_string();
    let mut args = vec!["read", &count];
    args.extend(topics.iter().map(String::as_str));
    let out = suite.output(reader, &args)?;
    let mut found: BTreeMap<String, Records> = BTreeMap::new();
    for line in out.lines() {
        if let [topic, offset, key, value] = line.split('\t').collect::<Vec<_>>()[..] {
            let record = (offset.to_owned(), key.to_owned(), value.to_owned());
            found.entry(topic.to_owned()).or_default().push(record);
        }
    }
    Ok(found)
}

fn check_records(found: &[(String, String, String)]) -> Result<()> {
    ensure!(found.len() == COUNT, "{} records of {COUNT}", found.len());
    for (i, (offset, key, value)) in found.iter().enumerate() {
        let (expected, start) = (i.to_string(), format!("v{i}-xxx"));
        ensure!(*offset == expected && *key == format!("k{i}"), "record {i}: {offset} {key}");
        ensure!(value.starts_with(&start) && value.len() == start.len() + 47, "value {value}");
    }
    Ok(())
}

/// Checks that the log has a batch in this codec. Some clients silently fall back to none.
fn check_codec(suite: Suite<'_>, topic: &str, codec: &str) -> Result<()> {
    let stored = suite.driver(&["codecs", &COUNT.to_string(), topic])?;
    ensure!(stored.lines().any(|found| found == codec), "no batch is in {codec}");
    Ok(())
}
