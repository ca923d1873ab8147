//! Producer ids and transaction markers. The store is its own transaction coordinator.

use alluvium_log_manager::Log;
use alluvium_record_format::{
    EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence, TxnOutcome,
};
use parking_lot::Mutex;

use crate::disk::entries::key;
use crate::disk::partition::{marker_batch_at, request};
use crate::disk::state_log::StateLog;
use crate::values::error::Result;
use crate::values::units::from_offset;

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
pub(crate) struct Producers(Mutex<Pool>);

#[derive(Debug, Default)]
struct Pool {
    idle: Vec<Producer>,
    /// Producers whose transaction is still open because its marker could not be written.
    abandoned: Vec<(Producer, EndTxnMarker)>,
    /// The number of producers that a transaction holds.
    lent: usize,
    next_id: i64,
}

impl Producers {
    /// Takes over the transactions that are open in the log. Each is to be aborted, unless the
    /// state log has its commit decision.
    pub(crate) fn adopt_open(&self, log: &Log, state: &StateLog, name: &str) -> Result<()> {
        let pool = &mut *self.0.lock();
        let producers = log.active_producers()?;
        pool.abandoned.clear();
        for entry in producers {
            let (id, epoch) = (entry.producer_id, entry.producer_epoch);
            pool.next_id = pool.next_id.max(id.get().saturating_add(1));
            if let Some(first) = entry.current_txn_first_offset {
                let last_decided = state.entries().number(&key::decision(name, id.get()));
                let is_decided = last_decided.is_some_and(|last| from_offset(first) <= last);
                let outcome = if is_decided { TxnOutcome::Commit } else { TxnOutcome::Abort };
                let marker = EndTxnMarker::new(outcome, entry.coordinator_epoch.unwrap_or(0));
                pool.abandoned.push((Producer { id, epoch, ..Producer::default() }, marker));
            }
        }
        Ok(())
    }

    pub(crate) fn acquire(&self) -> Producer {
        let pool = &mut *self.0.lock();
        pool.lent += 1;
        pool.idle.pop().unwrap_or_else(|| {
            let id = pool.next_id.max(FIRST_ID);
            pool.next_id = id.saturating_add(1);
            Producer { id: ProducerId::new(id), ..Producer::default() }
        })
    }

    /// Takes a producer back, or with `None` counts it as gone.
    pub(crate) fn release(&self, producer: Option<Producer>) {
        let pool = &mut *self.0.lock();
        pool.lent -= 1;
        pool.idle.extend(producer);
    }

    /// Drops the idle producers, whose sequences a truncation outdates. Returns `false` instead if
    /// a transaction exists.
    pub(crate) fn retire_all(&self) -> bool {
        let pool = &mut *self.0.lock();
        let is_idle = pool.lent == 0 && pool.abandoned.is_empty();
        if is_idle {
            pool.idle.clear();
        }
        is_idle
    }

    pub(crate) fn abandon(&self, producer: Producer, outcome: TxnOutcome) {
        let pool = &mut *self.0.lock();
        pool.abandoned.push((producer, EndTxnMarker::new(outcome, 0)));
    }

    /// Returns whether the log is known to have had a transaction.
    pub(crate) fn is_used(&self) -> bool {
        self.0.lock().next_id > 0
    }

    pub(crate) fn has_abandoned(&self) -> bool {
        !self.0.lock().abandoned.is_empty()
    }

    /// Writes the missing markers. Until then, readers stop at these transactions. Calls `ended`
    /// before another thread can see that none is missing.
    pub(crate) fn end_abandoned(&self, log: &Log, ended: impl FnOnce()) -> Result<()> {
        let pool = &mut *self.0.lock();
        if pool.abandoned.is_empty() {
            return Ok(());
        }
        while let Some(&(Producer { id, epoch, .. }, marker)) = pool.abandoned.last() {
            let request = request(log).coordinator(TRANSACTION_VERSION);
            log.append_as_leader(&mut marker_batch(log, id, epoch, marker)?, request)?;
            pool.abandoned.pop();
        }
        ended();
        Ok(())
    }
}

pub(crate) fn marker_batch(
    log: &Log,
    id: ProducerId,
    epoch: ProducerEpoch,
    marker: EndTxnMarker,
) -> Result<Vec<u8>> {
    marker_batch_at((Offset::new(0), log.now()), id, epoch, marker)
}
