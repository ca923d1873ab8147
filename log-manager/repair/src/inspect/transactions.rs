//! Cross-checks the open transactions of partitions with the transaction log.

use std::collections::BTreeMap;
use std::time::Duration;

use alluvium_metadata::{InternalLog, TransactionMetadata, TransactionsImage};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::ProducerEntry;

use super::{InspectError, Inventory, Replica, or_collect};

/// What the transaction log says about an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionStatus {
    /// The coordinator tracks the transaction and will write its marker.
    Ongoing,
    /// The coordinator will not write a marker for this transaction.
    Hanging,
    /// The coordinator does not track it, but it is so recent that a replica may just be lagging.
    Suspect,
    /// The producer's part of the transaction log is missing, unreadable or out of date.
    Unknown,
}

impl TransactionStatus {
    /// Returns the name in lowercase.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ongoing => "ongoing",
            Self::Hanging => "hanging",
            Self::Suspect => "suspect",
            Self::Unknown => "unknown",
        }
    }
}

/// A transaction that has records but no marker in a partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OpenTransaction<'a> {
    /// The partition.
    pub replica: &'a Replica,
    /// The transaction's first offset.
    pub first_offset: Offset,
    /// The producer's state in the partition.
    pub producer: ProducerEntry,
    /// The producer's state at its coordinator.
    pub coordinator: Option<TransactionMetadata>,
    /// The result of comparing the two.
    pub status: TransactionStatus,
}

/// The parameters of [`Inventory::open_transactions`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TransactionCheck {
    /// The current time.
    pub now: Timestamp,
    /// The time since its last record after which an untracked transaction is hanging.
    pub max_timeout: Duration,
    /// The partition count of `__transaction_state`. Without it, a producer that is absent from the
    /// local partitions could be in another one.
    pub log_partitions: Option<usize>,
}

impl TransactionCheck {
    /// Uses Kafka's default `transaction.max.timeout.ms` and an unknown partition count.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { now, max_timeout: Duration::from_secs(15 * 60), log_partitions: None }
    }

    fn status(&self, open: &OpenTransaction<'_>, is_log_complete: bool) -> TransactionStatus {
        let (name, producer) = (&open.replica.name, &open.producer);
        let age = Duration::from_millis(self.now.get().abs_diff(producer.last_timestamp.get()));
        match &open.coordinator {
            Some(it) if it.producer_epoch < producer.producer_epoch => TransactionStatus::Unknown,
            Some(it) if it.owes_marker(&name.topic, name.partition) => TransactionStatus::Ongoing,
            None if !is_log_complete => TransactionStatus::Unknown,
            _ if age < self.max_timeout => TransactionStatus::Suspect,
            _ => TransactionStatus::Hanging,
        }
    }
}

impl Inventory {
    /// Returns the open transactions of the current replicas that `select` accepts.
    ///
    /// Partitions are read before and after the transaction log, so a transaction that a running
    /// broker begins or ends meanwhile is not mistaken for a hanging one.
    pub fn open_transactions(
        &self,
        check: &TransactionCheck,
        select: impl Fn(&Replica) -> bool,
        errors: &mut Vec<InspectError>,
    ) -> Vec<OpenTransaction<'_>> {
        let replicas = self.replicas().iter().filter(|it| it.is_current() && select(it));
        let mut found: Vec<_> = replicas.map(|it| (it, open_in(it, errors))).collect();
        found.retain(|(_, open)| !open.is_empty());
        if found.is_empty() {
            return Vec::new();
        }
        let (mut producers, mut partitions) = (BTreeMap::new(), 0);
        for replica in self.partitions(InternalLog::TransactionState.topic()).values() {
            let mut image = TransactionsImage::default();
            let read = replica.replay(|it| image.apply(it.key.unwrap_or_default(), it.value));
            // A partial replay is out of date, and would make ongoing transactions look hanging.
            if or_collect(read, errors).is_some() {
                producers.extend(image.finish().map(|it| (it.producer_id, it)));
                partitions += 1;
            }
        }
        for (replica, open) in &mut found {
            for it in open.iter_mut() {
                it.coordinator = producers.get(&it.producer.producer_id).cloned();
                it.status = check.status(it, check.log_partitions == Some(partitions));
            }
            if open.iter().any(|it| it.status != TransactionStatus::Ongoing) {
                let later = open_in(replica, errors);
                open.retain(|it| later.iter().any(|other| other.first_offset == it.first_offset));
            }
        }
        found.into_iter().flat_map(|(_, open)| open).collect()
    }
}

fn open_in<'a>(replica: &'a Replica, errors: &mut Vec<InspectError>) -> Vec<OpenTransaction<'a>> {
    let Some(end) = or_collect(replica.log_end(), errors) else { return Vec::new() };
    let open = end.open.iter().filter_map(|(id, first)| {
        Some(OpenTransaction {
            replica,
            first_offset: *first,
            producer: end.producers.producer(*id)?.clone(),
            coordinator: None,
            status: TransactionStatus::Unknown,
        })
    });
    open.collect()
}
