//! Rebuilds lost abort markers from the transaction indexes.

use std::collections::BTreeMap;

use alluvium_log::Log;
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_recovery::ProducerEntry;
use alluvium_sparse_index::{AbortedTxn, TransactionIndex};

use crate::install::{InstallError, append_abort};
use crate::{LogFile, Partition, RepairError};

/// The source's aborted transactions that the copy has not reached, by the offset of their marker.
pub(super) struct Aborts(BTreeMap<Offset, AbortedTxn>);

/// Returns the valid entries of the transaction indexes, by the offset of their marker.
pub(crate) fn aborted_transactions(
    partition: &Partition,
) -> Result<BTreeMap<Offset, AbortedTxn>, RepairError> {
    let mut aborts = BTreeMap::new();
    for (base, file) in
        partition.segments.iter().filter_map(|it| Some((it.base, it.txn_index.as_ref()?)))
    {
        let bytes = LogFile::open(&file.path)?.read_index()?;
        aborts.extend(
            TransactionIndex::new(base, &bytes).iter().flatten().map(|it| (it.last_offset, it)),
        );
    }
    Ok(aborts)
}

impl Aborts {
    pub(super) fn read(partition: &Partition) -> Result<Self, RepairError> {
        aborted_transactions(partition).map(Self)
    }

    /// Returns whether the producer's open transaction was aborted.
    pub(super) fn contains(&self, producer: &ProducerEntry) -> bool {
        self.0.values().any(|it| ends(it, producer))
    }

    /// Appends the markers below `end` that `log` lacks, and returns their transactions.
    pub(super) fn rebuild(
        &mut self,
        log: &Log,
        end: Offset,
    ) -> Result<Vec<AbortedTxn>, RepairError> {
        let mut rebuilt = Vec::new();
        while let Some(txn) =
            self.0.first_entry().filter(|it| *it.key() < end).map(|it| it.remove_entry().1)
        {
            if txn.last_offset >= log.log_end_offset()
                && let Some(producer) = log.active_producers()?.iter().find(|it| ends(&txn, it))
            {
                let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(0));
                let failed = |it: InstallError| {
                    RepairError::io("append an abort marker to", "the copy".as_ref())(
                        std::io::Error::other(it),
                    )
                };
                append_abort(log, producer, txn.last_offset, epoch).map_err(failed)?;
                rebuilt.push(txn);
            }
        }
        Ok(rebuilt)
    }
}

fn ends(txn: &AbortedTxn, producer: &ProducerEntry) -> bool {
    let is_inside = |first| (txn.first_offset..txn.last_offset).contains(&first);
    txn.producer_id == producer.producer_id
        && producer.current_txn_first_offset.is_some_and(is_inside)
}
