//! Identifies the batches of aborted transactions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::RangeInclusive;

use alluvium_record_format::{BatchHeader, Offset, ProducerId};
use alluvium_sparse_index::AbortedTxn;

/// Identifies the batches that a `read_committed` consumer skips.
///
/// Source: `CompletedFetch` in Kafka's consumer.
#[derive(Clone, Debug, Default)]
pub struct AbortFilter {
    /// The first offset, last offset and producer of each transaction not yet reached.
    pending: BinaryHeap<Reverse<(Offset, Offset, ProducerId)>>,
    /// The last offset of each producer's current aborted transaction.
    current: BTreeMap<ProducerId, Offset>,
}

impl AbortFilter {
    /// Adds an aborted transaction. It ends at the producer's next marker at the latest, so the
    /// range may end at [`Offset::MAX`].
    pub fn insert(&mut self, producer: ProducerId, offsets: RangeInclusive<Offset>) {
        self.pending.push(Reverse((*offsets.start(), *offsets.end(), producer)));
    }

    /// Removes all transactions.
    pub fn clear(&mut self) {
        self.pending.clear();
        self.current.clear();
    }

    /// Returns whether a batch holds aborted data. Pass every batch in order, markers included.
    #[inline]
    pub fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        let attributes = header.attributes();
        let producer = header.producer_id().filter(|_| attributes.is_transactional());
        let Some(producer) = producer else { return false };
        while let Some(&Reverse((first, last, producer))) = self.pending.peek()
            && first <= header.last_offset()
        {
            // One batch of a transaction can be listed in addition to the whole.
            self.current.entry(producer).and_modify(|it| *it = last.max(*it)).or_insert(last);
            self.pending.pop();
        }
        if attributes.is_control() {
            self.current.remove(&producer);
        }
        self.current.get(&producer).is_some_and(|last| header.base_offset() <= *last)
    }
}

impl Extend<AbortedTxn> for AbortFilter {
    fn extend<I: IntoIterator<Item = AbortedTxn>>(&mut self, txns: I) {
        for txn in txns {
            self.insert(txn.producer_id, txn.first_offset..=txn.last_offset);
        }
    }
}
