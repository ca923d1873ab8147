//! One log's part of a round: a single transaction with the batches of all its writes.
//!
//! No marker of that transaction may precede the sync. A marker of another producer therefore
//! separates the writes, so that each takes the same offsets as it would alone.

use std::collections::HashMap;
use std::sync::Arc;

use alluvium_log_manager::append::{AppendOrigin, LeaderAppend, Prepared};
use alluvium_log_manager::{AppendError, LogConfig};
use alluvium_record_format::{
    BatchSettings, EndTxnMarker, LeaderEpoch, Offset, ProducerEpoch, Sequence, TxnOutcome,
};
use parking_lot::MutexGuard;

use super::write::Append;
use crate::disk::entries::{Change, key, set};
use crate::disk::partition::{commit_below, raise_high_watermark};
use crate::log::OpenLog;
use crate::log::append::Exclusive;
use crate::log::keys::condition::{KeyCondition, Last};
use crate::log::producers::{Producer, SEPARATOR_ID, marker_batch};
use crate::values::encode::encode;
use crate::values::error::{Error, Result};
use crate::values::options::Durability;
use crate::values::units::{from_offset, to_offset};

/// The most bytes of batches in one write, so that the journal takes it.
const CHUNK_BYTES: u32 = 128 << 10;

pub(super) struct Output<'a> {
    pub(super) log: &'a Arc<OpenLog>,
    config: LogConfig,
    epoch: LeaderEpoch,
    append: LeaderAppend,
    producer: Producer,
    is_producer_reusable: bool,
    /// The log end offset before the round.
    start: u64,
    bytes: Vec<u8>,
    /// The end of each batch in `bytes`.
    batch_ends: Vec<usize>,
    /// The offset after the last batch.
    next: u64,
    /// The number of batches, `next` and the sequence after the last accepted write.
    accepted: (usize, u64, Sequence),
    /// Set if a write of the round has a condition on a key.
    keys: Option<Keys<'a>>,
    gate: Exclusive<'a>,
}

/// The last record of each key that the round appends.
struct Keys<'a> {
    accepted: HashMap<&'a [u8], Last>,
    /// Those of the current write.
    current: HashMap<&'a [u8], Last>,
    _no_trim: MutexGuard<'a, u64>,
}

impl<'a> Output<'a> {
    /// Excludes the log's other writers until the output is dropped.
    pub(super) fn lock(log: &'a Arc<OpenLog>, checks_keys: bool) -> Result<Self> {
        let raw = &log.raw;
        raw.hosting().check_open()?;
        let gate = log.exclude_writers()?;
        log.write_markers(&gate)?;
        if log.disk.durability == Durability::Buffered {
            raw.hosting().prepare_commit()?;
        }
        let (start, producer) = (from_offset(raw.log_end_offset()), log.producers.acquire());
        let keys = checks_keys.then(|| Keys {
            accepted: HashMap::new(),
            current: HashMap::new(),
            _no_trim: log.exclude_trims(&gate),
        });
        let epoch = raw.latest_epoch().unwrap_or_default();
        log.visibility.freeze_end(Some(start));
        Ok(Self {
            log,
            config: raw.config(),
            epoch,
            append: LeaderAppend::new(epoch, raw.now()),
            producer,
            is_producer_reusable: true,
            start,
            bytes: Vec::new(),
            batch_ends: Vec::new(),
            next: start,
            accepted: (0, start, producer.sequence),
            keys,
            gate,
        })
    }

    /// Checks and encodes a batch of the current write, and returns its first offset.
    pub(super) fn add(&mut self, append: &'a Append) -> Result<u64> {
        let Append { expected, latest, records, .. } = append;
        let end = self.accepted.1 + u64::from(self.accepted.0 > 0);
        let first = self.next.max(end);
        self.log.check_end(*expected, end, first - end)?;
        latest.iter().try_for_each(|it| self.check_key(it))?;
        if let Some(keys) = &mut self.keys {
            keys.current.extend((first..).zip(records).filter_map(|(offset, it)| {
                Some((it.key.as_deref()?, Last { offset, is_tombstone: it.value.is_none() }))
            }));
        }
        if records.is_empty() {
            return Ok(self.log.visibility.reveal(first));
        }
        if self.next < end {
            let marker = EndTxnMarker::new(TxnOutcome::Commit, 0);
            let mut separator =
                marker_batch(&self.log.raw, SEPARATOR_ID, ProducerEpoch::default(), marker)?;
            self.push(&mut separator, AppendOrigin::Coordinator)?;
        }
        let Producer { id, epoch, sequence } = self.producer;
        let settings = BatchSettings::new(Offset::new(0)).producer(id, epoch, Some(sequence));
        encode(
            &self.config.clone(),
            self.log.raw.now(),
            settings.transactional(true),
            records,
            |batch, count| {
                self.producer.sequence = sequence.wrapping_add(count);
                self.push(batch, AppendOrigin::Client).map(|()| first)
            },
        )
    }

    fn check_key(&self, condition: &KeyCondition) -> Result<()> {
        let (log, key) = (self.log, &*condition.key);
        if self.keys.as_ref().is_some_and(|it| it.current.contains_key(key)) {
            let name = log.name();
            return Err(Error::invalid(format!(
                "an atomic write to log `{name}` has a condition on a key that it has already \
                 appended; put the key's records in one batch"
            )));
        }
        match self.keys.as_ref().and_then(|it| it.accepted.get(key)) {
            Some(last) => condition.compare(log, Some(*last)),
            None => condition.check(log),
        }
    }

    fn push(&mut self, batch: &mut [u8], origin: AppendOrigin) -> Result<()> {
        let checked = Prepared::check(batch, &self.config, self.append.origin(origin));
        let Some(mut prepared) = checked.map_err(AppendError::from)? else { return Ok(()) };
        let count = u64::from(prepared.offset_count());
        let batch = prepared.assign(to_offset(self.next)).map_err(AppendError::from)?;
        let (size, limit) = (batch.bytes().len(), self.config.roll_bytes());
        if size > limit as usize {
            return Err(Error::invalid(format!(
                "a batch of {size} bytes exceeds the segment size, {limit}"
            )));
        }
        self.bytes.extend_from_slice(batch.bytes());
        self.batch_ends.push(self.bytes.len());
        self.next += count;
        Ok(())
    }

    /// Keeps or discards the batches of the current write.
    pub(super) fn end_write(&mut self, is_accepted: bool) {
        if let Some(keys) = &mut self.keys {
            keys.accepted.extend(keys.current.drain().filter(|_| is_accepted));
        }
        if is_accepted {
            self.accepted = (self.batch_ends.len(), self.next, self.producer.sequence);
        } else {
            (_, self.next, self.producer.sequence) = self.accepted;
            self.batch_ends.truncate(self.accepted.0);
            self.bytes.truncate(self.batch_ends.last().copied().unwrap_or(0));
        }
    }

    /// Writes the batches to the page cache.
    pub(super) fn write(&mut self) -> Result<()> {
        let (raw, _admitted) = (&self.log.raw, self.log.disk.reserve.admit_append());
        let (limit, mut done) = (CHUNK_BYTES.min(self.config.roll_bytes()) as usize, 0);
        for (index, &end) in self.batch_ends.iter().enumerate() {
            if self.batch_ends.get(index + 1).is_none_or(|next| next - done > limit) {
                let appended = raw.append_as_follower(&self.bytes[done..end], self.epoch);
                appended
                    .map_err(|it| Error::from(it).needing_reopen(raw.hosting().needs_recovery()))?;
                done = end;
            }
        }
        self.log.size_check.count(done);
        Ok(())
    }

    /// Returns the entry of the state log that commits the transaction, if it has records.
    pub(super) fn decision(&self) -> Option<Change> {
        let key = || key::decision(self.log.name(), self.producer.id.get());
        (self.next > self.start).then(|| set(key(), self.next - 1))
    }

    pub(super) fn sync(&self) -> Result<()> {
        commit_below(&self.log.raw, to_offset(self.next)).map(drop)
    }

    /// Writes the marker without a sync. After a failure, the next read or write repeats that.
    pub(super) fn end(&mut self, outcome: TxnOutcome) {
        let (log, raw) = (self.log, &self.log.raw);
        let (end, is_commit) = (from_offset(raw.log_end_offset()), outcome == TxnOutcome::Commit);
        self.is_producer_reusable = is_commit;
        if self.next > self.start && end > self.start {
            log.producers.abandon(self.producer, outcome);
            let is_marked = log.write_markers(&self.gate).is_ok();
            self.is_producer_reusable &= is_marked;
            if is_commit {
                let end = log.visibility.reveal(end + 1);
                // Recovery would write the same marker, so readers need not wait for its sync.
                drop(is_marked.then(|| raise_high_watermark(raw, to_offset(end))));
            }
        }
        log.visibility.freeze_end(None);
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        self.log.visibility.freeze_end(None);
        self.log.producers.release(self.is_producer_reusable.then_some(self.producer));
    }
}
