//! The producers of one topic: plain, short-lived idempotent and transactional.

use alluvium_log_manager::record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, ProducerEpoch, ProducerId, Sequence, TxnOutcome,
};
use alluvium_log_manager::recovery::VerificationRequest;
use alluvium_log_manager::{LeaderRequest, Offset, SimpleRecord};
use anyhow::Result;
use fastrand::Rng;

use crate::host::Host;
use crate::model::{Model, Record, UNCOMMITTED};
use crate::report::{Event, Report};
use crate::topic::Topic;

/// A key is written about once a week, so a deletion often outlasts an outage.
pub const KEYS: u8 = 96;

/// The transactional producers have the lowest ids, and keep them.
const TRANSACTIONAL_IDS: usize = 2;

pub struct Workload {
    pub topic: &'static Topic,
    pub model: Model,
    rng: Rng,
    next_producer_id: i64,
    transactional: [Transactional; TRANSACTIONAL_IDS],
    active_segment: Option<Offset>,
    /// The number of segments that have received an append.
    pub segments: i64,
}

#[derive(Default)]
struct Transactional {
    epoch: i16,
    /// The first offset of the open transaction, and how it will end.
    open: Option<(Offset, TxnOutcome)>,
}

impl Workload {
    pub fn new(topic: &'static Topic, rng: Rng) -> Self {
        Self {
            topic,
            model: Model::default(),
            rng,
            next_producer_id: 1000,
            transactional: Default::default(),
            active_segment: None,
            segments: 0,
        }
    }

    /// Appends a batch from a new producer, and begins or ends a transaction.
    pub fn step(&mut self, host: &Host, report: &mut Report) -> Result<()> {
        self.next_producer_id += 1;
        let id = ProducerId::new(self.next_producer_id);
        let settings = settings().producer(id, ProducerEpoch::new(0), Some(Sequence::new(0)));
        self.write(host, settings, true, |request| request)?;
        // Taking turns keeps a transaction open at most times, and none for long.
        let index = usize::try_from(self.next_producer_id)? % TRANSACTIONAL_IDS;
        match self.transactional[index].open {
            Some((_, outcome)) => self.end(host, index, outcome, report),
            None => self.begin(host, index),
        }
    }

    /// Appends a batch without a producer id. A failed append leaves the model unchanged.
    pub fn write_plain(&mut self, host: &Host) -> Result<()> {
        self.write(host, settings(), true, |request| request).map(drop)
    }

    /// Appends a batch that the caller keeps from being replicated.
    pub fn write_doomed(&mut self, host: &Host) -> Result<()> {
        self.write(host, settings(), false, |request| request).map(drop)
    }

    fn begin(&mut self, host: &Host, index: usize) -> Result<()> {
        self.transactional[index].epoch += 1;
        let (id, epoch) = self.identity(index)?;
        let first = Sequence::new(0);
        let verification = VerificationRequest::new(id, epoch, first);
        let guard = host.leader_log(self.topic)?.start_verification(&verification)?;
        let settings = settings().transactional(true).producer(id, epoch, Some(first));
        let commits = self.rng.bool();
        let offset = self.write(host, settings, commits, |request| {
            guard.map_or(request, |it| request.verification_guard(it))
        })?;
        let outcome = if commits { TxnOutcome::Commit } else { TxnOutcome::Abort };
        self.transactional[index].open = Some((offset, outcome));
        Ok(())
    }

    fn end(
        &mut self,
        host: &Host,
        index: usize,
        outcome: TxnOutcome,
        report: &mut Report,
    ) -> Result<()> {
        let (id, epoch) = self.identity(index)?;
        let settings = settings().transactional(true).control(true).producer(id, epoch, None);
        let mut marker = BatchBuilder::new(settings);
        marker.append_control(Some(host.now()), &EndTxnMarker::new(outcome, 1).into())?;
        self.append(host, marker.finish_mut()?, |request| request.coordinator(1))?;
        self.transactional[index].open = None;
        report.count(if outcome == TxnOutcome::Commit { Event::Commit } else { Event::Abort });
        Ok(())
    }

    /// Brings the model up to the last stable offset.
    pub fn stabilize(&mut self) {
        self.model.stabilize(self.transactional.iter().filter_map(|it| Some(it.open?.0)).min());
    }

    fn identity(&self, index: usize) -> Result<(ProducerId, ProducerEpoch)> {
        let epoch = ProducerEpoch::new(self.transactional[index].epoch);
        Ok((ProducerId::new(index.try_into()?), epoch))
    }

    /// Appends a batch of random records, and returns its first offset.
    fn write(
        &mut self,
        host: &Host,
        settings: BatchSettings,
        commits: bool,
        request: impl FnOnce(LeaderRequest) -> LeaderRequest,
    ) -> Result<Offset> {
        let now = host.now();
        let mut batch = BatchBuilder::new(settings);
        let mut rows = Vec::new();
        for _ in 0..self.rng.usize(1..=5) {
            let key = [self.rng.u8(..KEYS)];
            let byte = if commits { self.rng.u8(b'a'..=b'z') } else { UNCOMMITTED };
            let value = (self.rng.u8(..4) > 0).then(|| vec![byte; self.rng.usize(1..80)]);
            let record = SimpleRecord::new().timestamp(now).key(&key);
            batch.append(&value.as_ref().map_or(record, |it| record.value(it)))?;
            rows.push((key[0], value));
        }
        let first = self.append(host, batch.finish_mut()?, request)?;
        if commits {
            for (offset, (key, value)) in (first.get()..).map(Offset::new).zip(rows) {
                self.model.push(Record { key, value, offset, time_ms: now.get() });
            }
        }
        Ok(first)
    }

    fn append(
        &mut self,
        host: &Host,
        batch: &mut [u8],
        request: impl FnOnce(LeaderRequest) -> LeaderRequest,
    ) -> Result<Offset> {
        let first = host.append(self.topic, batch, request)?;
        let active = host.leader_log(self.topic)?.segments().last().map(|it| it.0);
        self.segments += i64::from(active != self.active_segment);
        self.active_segment = active;
        Ok(first)
    }
}

fn settings() -> BatchSettings {
    BatchSettings::new(Offset::new(0))
}
