//! Producer ids and transaction markers. The store is its own transaction coordinator.

use alluvium_log_manager::{Clock, LeaderRequest, Log, SystemClock};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, EndTxnMarker, Offset, ProducerEpoch, ProducerId, Sequence,
    Timestamp, TxnOutcome,
};

use crate::error::Result;

/// Kafka allocates producer ids from 0, so these do not collide if a broker adopts the log.
const FIRST_ID: i64 = 1 << 62;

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
#[derive(Debug)]
pub(crate) struct ProducerPool {
    idle: Vec<Producer>,
    /// Producers whose transaction is still open because its marker could not be written.
    /// Each comes with the coordinator epoch for that marker.
    abandoned: Vec<(Producer, i32)>,
    next_id: i64,
}

impl ProducerPool {
    /// Aborts the transactions that an earlier process left open, then syncs the log and makes all
    /// of it readable. After a shortage, the aborts are left for the maintenance thread.
    pub(crate) fn recover(log: &Log) -> Result<Self> {
        let mut pool = Self { idle: Vec::new(), abandoned: Vec::new(), next_id: FIRST_ID };
        for entry in log.active_producers()? {
            pool.next_id = pool.next_id.max(entry.producer_id.get().saturating_add(1));
            if entry.current_txn_first_offset.is_some() {
                let (id, epoch) = (entry.producer_id, entry.producer_epoch);
                let producer = Producer { id, epoch, ..Producer::default() };
                pool.abandoned.push((producer, entry.coordinator_epoch.unwrap_or(0)));
            }
        }
        pool.abort_abandoned(log).or_else(|error| error.shortage().map(drop).ok_or(error))?;
        log.commit(log.log_end_offset())?;
        log.increment_high_watermark(log.log_end_offset())?;
        log.track_start();
        Ok(pool)
    }

    pub(crate) fn acquire(&mut self) -> Producer {
        self.idle.pop().unwrap_or_else(|| {
            let id = ProducerId::new(self.next_id);
            self.next_id = self.next_id.saturating_add(1);
            Producer { id, ..Producer::default() }
        })
    }

    pub(crate) fn release(&mut self, producer: Producer) {
        self.idle.push(producer);
    }

    pub(crate) fn abandon(&mut self, producer: Producer) {
        self.abandoned.push((producer, 0));
    }

    pub(crate) const fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Aborts the abandoned transactions, which would hide all later records from readers.
    pub(crate) fn abort_abandoned(&mut self, log: &Log) -> Result<()> {
        while let Some(&(producer, coordinator_epoch)) = self.abandoned.last() {
            log.prepare_commit()?;
            abort(log, producer.id, producer.epoch, coordinator_epoch)?;
            self.abandoned.pop();
        }
        Ok(())
    }
}

fn abort(log: &Log, id: ProducerId, epoch: ProducerEpoch, coordinator_epoch: i32) -> Result<()> {
    let marker = EndTxnMarker::new(TxnOutcome::Abort, coordinator_epoch);
    let mut batch = marker_batch(id, epoch, marker)?;
    log.append_as_leader(&mut batch, request(log).coordinator(TRANSACTION_VERSION))?;
    Ok(())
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
