//! The records of the two logs, and the model of what a consumer must get.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use alluvium_log_manager::record_format::{
    EndTxnMarker, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, TxnOutcome,
};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{BatchBuilder, BatchSettings, LeaderRequest, Log, Offset, SimpleRecord};
use alluvium_recovery::VerificationRequest;
use alluvium_store::{Record, Transaction};
use anyhow::{Context, Result, ensure};

use super::answers::{Answers, Row, list, rows};

/// A letter writes that key, and a capital deletes it. `(` and `)` enclose a committed transaction,
/// and `[` and `]` an aborted one. `|` rolls, `*` compacts and `<` trims the first record.
pub(super) const EVENTS: (&str, &str) = ("events", "ab(c)[d]e|f[g|]|(h|i)[j]k|lm|(n)[o]p<");
/// The tombstone is the first dirty record, so that a raised cleaner checkpoint skips it.
pub(super) const TABLE: (&str, &str) = ("table", "abb(c)[d]|eeb|*Af|(c)[e]g|h");

pub(super) fn config(topic: &str) -> Vec<(&'static str, &'static str)> {
    let mut keys = vec![("index.interval.bytes", "100"), ("segment.index.bytes", "240")];
    keys.push(("file.delete.delay.ms", "0"));
    if topic == TABLE.0 {
        keys.extend([("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
        // Only the checker starts a compaction.
        keys.extend([("min.cleanable.dirty.ratio", "1"), ("max.compaction.lag.ms", "86400000")]);
    } else {
        keys.push(("retention.ms", "86400000"));
    }
    keys
}

/// What has been written.
#[derive(Debug, Default)]
pub(super) struct Model {
    /// The time of each step of each history.
    times: BTreeMap<&'static str, Vec<i64>>,
    /// The committed records of each log, from its log start offset on.
    pub(super) committed: BTreeMap<&'static str, Vec<Row>>,
    /// A `retention.bytes` of `events`, and the first offset that it must keep.
    pub(super) limit: (u64, i64),
}

/// The interface through which a history is written.
#[derive(Clone, Copy)]
pub(super) enum Writer<'a> {
    Raw(&'a Log),
    Store(&'a alluvium_store::Log),
}

impl Model {
    /// Returns the timestamp of a step, or one after all records.
    pub(super) fn time(&self, topic: &str, step: usize) -> i64 {
        let times = &self.times[topic];
        times.get(step).copied().unwrap_or_else(|| times[times.len() - 1] + 60_000)
    }

    /// Returns the timestamp of the next step. Timestamps rise, because no lookup can know that a
    /// lost record was as new as the next.
    fn tick(&mut self, topic: &'static str) -> i64 {
        let times = self.times.entry(topic).or_default();
        std::thread::sleep(Duration::from_millis(2));
        times.push(SystemClock.now().get());
        times[times.len() - 1]
    }

    pub(super) fn write(
        &mut self,
        (topic, script): (&'static str, &str),
        writer: Writer<'_>,
        compact: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let log = match writer {
            Writer::Raw(log) => log,
            Writer::Store(log) => log.raw(),
        };
        let (mut session, mut kept) = (Session { writer, sequence: 0, open: None }, Vec::new());
        let mut is_aborted = false;
        for (step, letter) in script.chars().enumerate() {
            let time = self.tick(topic);
            match letter {
                '(' | '[' => (is_aborted, session.open) = (letter == '[', Some(session.begin())),
                ')' | ']' => session.end(std::mem::take(&mut is_aborted), time)?,
                '|' => drop(log.roll()?),
                '*' => compact()?,
                '<' => drop((log.delete_records(Some(Offset::new(1)))?, kept.remove(0))),
                _ => {
                    let key = letter.to_ascii_lowercase().to_string();
                    let value = letter.is_lowercase().then(|| format!("v{step}"));
                    let row = Row { offset: log.log_end_offset().get(), key, value };
                    session.append(&row, time)?;
                    kept.extend((!is_aborted).then_some(row));
                }
            }
        }
        if let (true, [.., sealed, active]) = (topic == EVENTS.0, &log.segments()[..]) {
            self.limit = ((sealed.1 + active.1).into(), sealed.0.get());
        }
        self.committed.insert(topic, kept);
        Ok(())
    }

    /// Fails unless the `answers` of the undamaged directory are complete, and match the model.
    pub(super) fn check(&self, answers: &Answers) -> Result<()> {
        let failed: Vec<_> = answers.iter().filter(|it| it.1.is_none()).map(|it| it.0).collect();
        ensure!(failed.is_empty(), "without a fault, these fail: {failed:?}");
        let (events, table) = (&self.committed[EVENTS.0], &self.committed[TABLE.0]);
        for (question, right) in [("events fetch", list(events)), ("table fetch rows", rows(table))]
        {
            let found = answers.get(question).cloned().flatten().context(question)?;
            ensure!(found == right, "without a fault, {question} is {found}, not {right}");
        }
        Ok(())
    }
}

const PRODUCER: (ProducerId, ProducerEpoch) = (ProducerId::new(7), ProducerEpoch::new(0));

struct Session<'a> {
    writer: Writer<'a>,
    sequence: i32,
    open: Option<Open>,
}

enum Open {
    Raw,
    Store(Box<Transaction>),
}

impl Session<'_> {
    fn begin(&self) -> Open {
        match self.writer {
            Writer::Raw(_) => Open::Raw,
            Writer::Store(log) => Open::Store(log.transaction().into()),
        }
    }

    fn append(&mut self, Row { key, value, .. }: &Row, time_ms: i64) -> Result<()> {
        let log = match self.writer {
            Writer::Raw(log) => log,
            Writer::Store(log) => {
                let record = value.as_deref().map(|it| Record::new(key.as_str(), it));
                let time = SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms.try_into()?);
                let record =
                    [record.unwrap_or_else(|| Record::tombstone(key.as_str())).timestamp(time)];
                match &mut self.open {
                    Some(Open::Store(transaction)) => drop(transaction.append(record)?),
                    _ => drop(log.append(record)?),
                }
                return Ok(());
            }
        };
        let record = SimpleRecord::new().key(key.as_bytes()).timestamp(time_ms.into());
        let record = value.as_ref().map_or(record, |it| record.value(it.as_bytes()));
        if self.open.is_none() {
            return Ok(log.append_records(&[record]).map(drop)?);
        }
        let ((id, epoch), sequence) = (PRODUCER, Sequence::new(self.sequence));
        self.sequence += 1;
        let settings = BatchSettings::default().producer(id, epoch, Some(sequence));
        let mut batch = BatchBuilder::new(settings.transactional(true));
        batch.append(&record)?;
        let guard = log.start_verification(&VerificationRequest::new(id, epoch, sequence))?;
        let request = LeaderRequest::new(LeaderEpoch::new(0));
        let request = guard.map_or(request, |it| request.verification_guard(it));
        log.append_as_leader(batch.finish_mut()?, request)?;
        Ok(())
    }

    fn end(&mut self, is_aborted: bool, time_ms: i64) -> Result<()> {
        match (self.open.take(), self.writer) {
            (Some(Open::Store(it)), _) if is_aborted => it.abort()?,
            (Some(Open::Store(it)), _) => drop(it.commit()?),
            (_, Writer::Raw(log)) => {
                let outcome = if is_aborted { TxnOutcome::Abort } else { TxnOutcome::Commit };
                let mut batch = BatchBuilder::new(BatchSettings::end_txn(
                    Offset::new(0),
                    PRODUCER.0,
                    PRODUCER.1,
                ));
                batch
                    .append_control(Some(time_ms.into()), &EndTxnMarker::new(outcome, 0).into())?;
                let request = LeaderRequest::new(LeaderEpoch::new(0)).coordinator(1);
                log.append_as_leader(batch.finish_mut()?, request)?;
                log.advance_high_watermark()?;
            }
            _ => anyhow::bail!("no transaction is open"),
        }
        Ok(())
    }
}
