//! Producer ids and transaction markers. The store is its own transaction coordinator.

use alluvium_log_manager::{Clock, LeaderRequest, Log, SystemClock};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    Timestamp, TxnOutcome,
};

use crate::error::Result;
use crate::state_log::{StateLog, key};
use crate::units::from_offset;

/// Kafka allocates producer ids from 0, so these do not collide if a broker adopts the log.
const FIRST_ID: i64 = 1 << 62;

/// The producer of the markers between atomic writes that share a transaction. It has no records.
pub(crate) const SEPARATOR_ID: ProducerId = ProducerId::new(FIRST_ID - 1);

/// Kafka's transaction protocol in which a producer keeps its epoch across transactions.
pub(crate) const TRANSACTION_VERSION: i16 = 1;

/// The identity under which one transaction writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Producer {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) sequence: Sequence,
}

/// A log's idle producers. Reuse keeps the producer state from growing with each transaction.
#[derive(Debug, Default)]
pub(crate) struct ProducerPool {
    idle: Vec<Producer>,
    /// Producers whose transaction is still open because its marker could not be written.
    abandoned: Vec<(Producer, EndTxnMarker)>,
    /// The number of producers that a transaction holds.
    lent: usize,
    next_id: i64,
}

impl ProducerPool {
    /// Takes over the transactions that are open in the log. Each is to be aborted, unless the
    /// state log has its commit decision.
    pub(crate) fn adopt_open(&mut self, log: &Log, state: &StateLog, name: &str) -> Result<()> {
        let producers = log.active_producers()?;
        self.abandoned.clear();
        for entry in producers {
            let (id, epoch) = (entry.producer_id, entry.producer_epoch);
            self.next_id = self.next_id.max(id.get().saturating_add(1));
            if let Some(first) = entry.current_txn_first_offset {
                let last_decided = state.entries().number(&key::decision(name, id.get()));
                let is_decided = last_decided.is_some_and(|last| from_offset(first) <= last);
                let outcome = if is_decided { TxnOutcome::Commit } else { TxnOutcome::Abort };
                let marker = EndTxnMarker::new(outcome, entry.coordinator_epoch.unwrap_or(0));
                self.abandoned.push((Producer { id, epoch, ..Producer::default() }, marker));
            }
        }
        Ok(())
    }

    pub(crate) fn acquire(&mut self) -> Producer {
        self.lent += 1;
        self.idle.pop().unwrap_or_else(|| {
            let id = self.next_id.max(FIRST_ID);
            self.next_id = id.saturating_add(1);
            Producer { id: ProducerId::new(id), ..Producer::default() }
        })
    }

    /// Takes a producer back, or with `None` counts it as gone.
    pub(crate) fn release(&mut self, producer: Option<Producer>) {
        self.lent -= 1;
        self.idle.extend(producer);
    }

    /// Drops the idle producers, whose sequences a truncation outdates. Returns `false` instead if
    /// a transaction exists.
    pub(crate) fn retire_all(&mut self) -> bool {
        let is_idle = self.lent == 0 && self.abandoned.is_empty();
        if is_idle {
            self.idle.clear();
        }
        is_idle
    }

    pub(crate) fn abandon(&mut self, producer: Producer, outcome: TxnOutcome) {
        self.abandoned.push((producer, EndTxnMarker::new(outcome, 0)));
    }

    /// Returns whether the log is known to have had a transaction.
    pub(crate) const fn is_used(&self) -> bool {
        self.next_id > 0
    }

    pub(crate) const fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Writes the missing markers. Until then, readers stop at these transactions.
    pub(crate) fn end_abandoned(&mut self, log: &Log) -> Result<()> {
        while let Some(&(Producer { id, epoch, .. }, marker)) = self.abandoned.last() {
            let request = request(log).coordinator(TRANSACTION_VERSION);
            log.append_as_leader(&mut marker_batch(id, epoch, marker)?, request)?;
            self.abandoned.pop();
        }
        Ok(())
    }
}

/// Returns a client append request that continues the log's leader epoch.
pub(crate) fn request(log: &Log) -> LeaderRequest {
    LeaderRequest::new(log.latest_epoch().unwrap_or_default())
}

pub(crate) fn marker_batch(
    id: ProducerId,
    epoch: ProducerEpoch,
    marker: EndTxnMarker,
) -> Result<Vec<u8>> {
    marker_batch_at((Offset::new(0), SystemClock.now()), id, epoch, marker)
}

pub(crate) fn marker_batch_at(
    (offset, time): (Offset, Timestamp),
    id: ProducerId,
    epoch: ProducerEpoch,
    marker: EndTxnMarker,
) -> Result<Vec<u8>> {
    let mut builder = BatchBuilder::new(BatchSettings::end_txn(offset, id, epoch));
    builder.append_control(Some(time), &marker.into())?;
    Ok(builder.finish()?.to_vec())
}
