//! Runs Kafka's Java clients in one JVM that outlives broker restarts.

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;

use super::Kafka;
use crate::process::Responder;

/// A record as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    pub offset: i64,
    pub append_time: bool,
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Seen {
    /// Returns a record for `offset` with one of 17 keys and a unique 100-byte value.
    /// Its timestamp is `base_time + offset`.
    pub fn sample(offset: i64, base_time: i64) -> Self {
        Self {
            offset,
            append_time: false,
            timestamp: base_time + offset,
            key: Some(format!("key-{:02}", offset % 17).into_bytes()),
            value: Some(format!("{offset:0100}").into_bytes()),
            headers: Vec::new(),
        }
    }
}

/// A JVM with clients of one broker: `xtask/java/src/harness/Client.java`.
#[derive(Debug)]
pub struct Client(Responder);

impl Client {
    /// Starts the JVM.
    pub fn start(kafka: &Kafka, bootstrap: &str) -> Result<Self> {
        Self::start_class(kafka, "harness.Client", bootstrap)
    }

    /// Starts another class that has the same line protocol.
    pub fn start_class(kafka: &Kafka, main: &str, bootstrap: &str) -> Result<Self> {
        let mut java = kafka.java_with(&kafka.short_lived_options("off"), main);
        Responder::start(java.arg(bootstrap)).map(Self)
    }

    /// Runs a command documented in `Client.java` and returns the response lines.
    pub fn run(&mut self, words: &[&str]) -> Result<Vec<String>> {
        let what = || words.iter().take(3).copied().collect::<Vec<_>>().join(" ");
        let first = self.0.ask(&words.join("\t")).with_context(what)?;
        let Some(count) = first.strip_prefix("ok ") else { bail!("`{}`: {first}", what()) };
        let count: usize = count.parse().context("invalid line count in the response")?;
        (0..count).map(|_| self.0.line()).collect()
    }

    /// Creates a topic with one partition. Each config has the form `key=value`.
    pub fn create(
        &mut self,
        topic: &str,
        configs: impl IntoIterator<Item: ToString>,
    ) -> Result<()> {
        let configs: Vec<_> = configs.into_iter().map(|it| it.to_string()).collect();
        let mut words = vec!["create", topic];
        words.extend(configs.iter().map(String::as_str));
        self.run(&words).map(drop)
    }

    /// Sends the records together and returns the offset and timestamp of each.
    pub fn send(
        &mut self,
        producer: &str,
        topic: &str,
        records: &[Seen],
    ) -> Result<Vec<(i64, i64)>> {
        let texts: Vec<String> = records.iter().map(text).collect();
        let mut words = vec!["send", producer, topic];
        words.extend(texts.iter().map(String::as_str));
        let answers = self.run(&words)?;
        ensure!(answers.len() == records.len(), "not every record is acknowledged");
        answers.iter().map(|line| pair(line)).collect()
    }

    /// Returns a topic's start offset, end offset and records. Waits briefly for it to reach `end`.
    pub fn read(
        &mut self,
        topic: &str,
        isolation: &str,
        end: i64,
    ) -> Result<(i64, i64, Vec<Seen>)> {
        let answers = self.run(&["read", topic, isolation, &end.to_string()])?;
        let (head, lines) = answers.split_first().context("the response has no offset range")?;
        let (begin, end) = pair(head)?;
        let records = lines.iter().map(|line| parse(line)).collect::<Result<Vec<Seen>>>()?;
        Ok((begin, end, records))
    }
}

fn pair(line: &str) -> Result<(i64, i64)> {
    let (left, right) = line.split_once('\t').context("two numbers")?;
    Ok((left.parse()?, right.parse()?))
}

fn text(record: &Seen) -> String {
    let bytes = |it: &Option<Vec<u8>>| it.as_ref().map_or("*".to_owned(), |it| BASE64.encode(it));
    let mut parts = vec![record.timestamp.to_string(), bytes(&record.key), bytes(&record.value)];
    for (name, value) in &record.headers {
        parts.extend([BASE64.encode(name), bytes(value)]);
    }
    parts.join(",")
}

fn parse(line: &str) -> Result<Seen> {
    let mut words = line.split('\t');
    let mut word = || words.next().with_context(|| format!("invalid record `{line}`"));
    let (offset, kind, record) = (word()?.parse()?, word()?, word()?);
    let bytes = |text: &str| match text {
        "*" => Ok(None),
        text => BASE64.decode(text).map(Some),
    };
    let parts: Vec<&str> = record.split(',').collect();
    let [time, key, value, headers @ ..] = &*parts else { bail!("invalid record `{line}`") };
    let header = |pair: &[&str]| {
        Ok((bytes(pair[0])?.unwrap_or_default(), bytes(pair.get(1).copied().unwrap_or("*"))?))
    };
    Ok(Seen {
        offset,
        append_time: kind == "LogAppendTime",
        timestamp: time.parse()?,
        key: bytes(key)?,
        value: bytes(value)?,
        headers: headers.chunks(2).map(header).collect::<Result<_>>()?,
    })
}
