//! Kafka's side of the rounds, driven through its Java clients.

use std::fs;
use std::path::Path;
use std::time::Duration;

use alluvium_record_format::TxnOutcome;
use anyhow::{Context, Result, ensure};
use xtask_rig::kafka::{Client, Kafka, Seen};
use xtask_rig::wait::until;

use super::topics::{LIVE, LOG_START, Topic, records};
use crate::oracle::ours::View;

/// The producer whose open transaction spans every kill.
const LIVE_PRODUCER: &str = "live";

/// The transactional ID that a new client reuses in each round.
const AGAIN_PRODUCER: &str = "again";

/// The clients. Producers outlive each round, so the broker must recover their sequence numbers.
pub(super) struct Clients {
    client: Client,
    open: Vec<String>,
}

impl Clients {
    /// Starts the clients.
    pub(super) fn start(kafka: &Kafka, bootstrap: &str) -> Result<Self> {
        Ok(Self { client: Client::start(kafka, bootstrap)?, open: Vec::new() })
    }

    /// Creates the topics.
    pub(super) fn create(&mut self, topics: &[Topic]) -> Result<()> {
        for topic in topics {
            let settings = topic.settings.iter().map(|(key, value)| format!("{key}={value}"));
            self.client.create(&topic.name, settings)?;
        }
        Ok(())
    }

    /// Returns a consumer's view of the topic.
    pub(super) fn read(&mut self, topic: &str, isolation: &str, end: i64) -> Result<View> {
        let (begin, end, records) = self.client.read(topic, isolation, end)?;
        Ok(View { begin, end, records })
    }

    /// Produces idempotent records to every topic, and transactions to two of them.
    pub(super) fn produce(&mut self, topics: &mut [Topic], round: i64, now: i64) -> Result<()> {
        for topic in topics {
            match &*topic.name {
                LIVE => self.live(topic, round, now)?,
                "transactions" => self.again(topic, round, now)?,
                _ => {
                    let codec = topic.codec.name();
                    let config = format!("compression.type={codec}");
                    self.ready(codec, &[&config, "linger.ms=5"])?;
                    self.send(codec, topic, false, round, now)?;
                }
            }
        }
        Ok(())
    }

    /// Ends the previous round's transaction and begins one that stays open across the kill.
    fn live(&mut self, topic: &mut Topic, round: i64, now: i64) -> Result<()> {
        self.ready(LIVE_PRODUCER, &["transactional.id=live", "transaction.timeout.ms=900000"])?;
        if topic.model.has_open(LIVE_PRODUCER) {
            let outcome = if round == 2 { TxnOutcome::Commit } else { TxnOutcome::Abort };
            self.end(LIVE_PRODUCER, topic, outcome)?;
        }
        self.client.run(&["begin", LIVE_PRODUCER])?;
        self.send(LIVE_PRODUCER, topic, true, round, now)
    }

    /// Runs two transactions from a new producer with the same transactional ID.
    fn again(&mut self, topic: &mut Topic, round: i64, now: i64) -> Result<()> {
        if self.open.iter().any(|open| open == AGAIN_PRODUCER) {
            self.client.run(&["close", AGAIN_PRODUCER])?;
            self.open.retain(|open| open != AGAIN_PRODUCER);
        }
        self.ready(AGAIN_PRODUCER, &["transactional.id=again", "compression.type=lz4"])?;
        for outcome in [TxnOutcome::Commit, TxnOutcome::Abort] {
            self.client.run(&["begin", AGAIN_PRODUCER])?;
            self.send(AGAIN_PRODUCER, topic, true, round, now)?;
            self.end(AGAIN_PRODUCER, topic, outcome)?;
        }
        Ok(())
    }

    /// Advances one topic's log start offset and waits for the checkpoint, so that it survives the
    /// kill.
    pub(super) fn delete(&mut self, topics: &mut [Topic], data: &Path, round: i64) -> Result<()> {
        let topic = topics.iter_mut().find(|topic| topic.name == LOG_START);
        let topic = topic.context("the topic is missing")?;
        let offset = topic.model.end() - 3 - round;
        let answer = self.client.run(&["delete", LOG_START, &offset.to_string()])?;
        ensure!(answer == [offset.to_string()], "the log starts at {answer:?}, not {offset}");
        topic.model.delete_before(offset);
        let (file, line) =
            (data.join("log-start-offset-checkpoint"), format!("{LOG_START} 0 {offset}"));
        until(Duration::from_secs(20), "the log start in the checkpoint", || {
            Ok(fs::read_to_string(&file).unwrap_or_default().lines().any(|it| it == line))
        })
    }

    fn send(
        &mut self,
        producer: &str,
        topic: &mut Topic,
        in_transaction: bool,
        round: i64,
        now: i64,
    ) -> Result<()> {
        let append_time = topic.name.starts_with("append-time");
        let planned = records(round * 13, 6, now);
        let to_send: Vec<Seen> = planned.iter().map(|record| record.seen(0, None)).collect();
        let sent = self.client.send(producer, &topic.name, &to_send)?;
        for (record, (offset, time)) in planned.iter().zip(sent) {
            let expected = topic.model.end();
            ensure!(
                offset == expected,
                "{}: appended at {offset}, expected {expected}",
                topic.name
            );
            let record = record.seen(offset, append_time.then_some(time));
            topic.model.record(record, in_transaction.then_some(producer));
        }
        Ok(())
    }

    fn end(&mut self, producer: &str, topic: &mut Topic, outcome: TxnOutcome) -> Result<()> {
        let word = if outcome == TxnOutcome::Commit { "commit" } else { "abort" };
        self.client.run(&["end", producer, word])?;
        topic.model.end_transaction(producer, outcome);
        Ok(())
    }

    /// Opens a producer that is not open yet.
    fn ready(&mut self, producer: &str, config: &[&str]) -> Result<()> {
        if !self.open.iter().any(|open| open == producer) {
            let words = [&["open", producer], config].concat();
            self.client.run(&words)?;
            self.open.push(producer.to_owned());
        }
        Ok(())
    }
}
