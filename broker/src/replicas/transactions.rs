//! Adds partitions to a transaction, or verifies that the producer did (KIP-890).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use alluvium_record_format::{ProducerEpoch, ProducerId};
use alluvium_recovery::TopicPartition;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TopicName, TransactionalId,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::Replicas;
use crate::cluster::{CallError, Cluster, Connection, TRANSACTIONS_TOPIC};
use crate::error::{ApiError, chain};

const VERSION: i16 = 5;
/// Concurrent requests per coordinator, each on its own connection.
const MAX_CONNECTIONS: usize = 32;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of `add.partitions.to.txn.retry.backoff.max.ms` in Kafka.
const RETRY_TIME: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The transaction of a produce request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transaction<'a> {
    pub(crate) id: &'a str,
    pub(crate) producer: (ProducerId, ProducerEpoch),
    pub(crate) produce_version: i16,
}

impl Transaction<'_> {
    /// Returns whether the producer uses transaction version 2, in which leaders add partitions.
    pub(crate) const fn is_version_2(&self) -> bool {
        self.produce_version >= 12
    }

    /// Asks the coordinator whether each partition may start this transaction.
    pub(crate) async fn confirm(
        &self,
        replicas: &Replicas,
        partitions: &[&TopicPartition],
    ) -> Vec<Result<(), ApiError>> {
        let request = self.request(partitions);
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            let codes = match self.call(replicas, &request).await {
                Ok(response) => codes(&response, partitions),
                Err(reason) => return vec![Err(Self::retry_later(&reason)); partitions.len()],
            };
            // The previous transaction's markers are in flight. Retrying here is faster than
            // having the producer back off and resend its records.
            let is_early = codes.contains(&ResponseError::ConcurrentTransactions.code());
            if !is_early || !self.is_version_2() || Instant::now() >= deadline {
                return codes.into_iter().map(|code| self.translate(code)).collect();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns an error that every producer version retries without a metadata refresh.
    pub(crate) fn retry_later(reason: &str) -> ApiError {
        ApiError::new(
            ResponseError::NotEnoughReplicas,
            format!("cannot verify the transaction: {reason}"),
        )
    }

    fn request(&self, partitions: &[&TopicPartition]) -> AddPartitionsToTxnRequest {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for name in partitions {
            topics.entry(name.topic()).or_default().push(name.partition());
        }
        let topics = topics.into_iter().map(|(name, indexes)| {
            AddPartitionsToTxnTopic::default()
                .with_name(TopicName(name.to_owned().into()))
                .with_partitions(indexes)
        });
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(TransactionalId(self.id.to_owned().into()))
            .with_producer_id(self.producer.0.get().into())
            .with_producer_epoch(self.producer.1.get())
            .with_verify_only(!self.is_version_2())
            .with_topics(topics.collect());
        AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
    }

    async fn call(
        &self,
        replicas: &Replicas,
        request: &AddPartitionsToTxnRequest,
    ) -> Result<AddPartitionsToTxnResponse, String> {
        let coordinator = replicas.cluster.coordinator(TRANSACTIONS_TOPIC, self.id);
        let address = coordinator.and_then(|id| replicas.cluster.inter_broker_address(id));
        let address = address.ok_or("the coordinator is not available")?;
        let pool = replicas.coordinators.pool(&address);
        let response = timeout(CALL_TIMEOUT, pool.call(&replicas.cluster, &address, request)).await;
        response
            .map_err(|_elapsed| "the coordinator did not respond")?
            .map_err(|error| chain(&error))
    }

    /// Maps a coordinator's error to one that this producer version handles.
    ///
    /// Source: `AddPartitionsToTxnManager` and `ReplicaManager.handleProduceAppend` in Kafka.
    fn translate(&self, code: i16) -> Result<(), ApiError> {
        use ResponseError as E;
        let Some(error) = E::try_from_code(code) else { return Ok(()) };
        Err(match error {
            E::ConcurrentTransactions if self.is_version_2() => error.into(),
            E::TransactionAbortable if self.produce_version >= 11 => error.into(),
            E::ProducerFenced => E::InvalidProducerEpoch.into(),
            E::TransactionAbortable | E::InvalidTxnState | E::ClusterAuthorizationFailed => {
                ApiError::new(E::InvalidTxnState, "the partition was not added to the transaction")
            }
            E::ConcurrentTransactions
            | E::CoordinatorLoadInProgress
            | E::CoordinatorNotAvailable
            | E::NotCoordinator
            | E::OperationNotAttempted => Self::retry_later(&error.to_string()),
            _ => error.into(),
        })
    }
}

/// Returns each partition's error code. A partition that the response omits is not confirmed.
fn codes(response: &AddPartitionsToTxnResponse, partitions: &[&TopicPartition]) -> Vec<i16> {
    if response.error_code != 0 {
        return vec![response.error_code; partitions.len()];
    }
    let mut codes = HashMap::new();
    for topic in response.results_by_transaction.iter().flat_map(|it| &it.topic_results) {
        for result in &topic.results_by_partition {
            codes
                .insert((topic.name.as_str(), result.partition_index), result.partition_error_code);
        }
    }
    let found = partitions.iter().map(|name| codes.get(&(name.topic(), name.partition())).copied());
    found.map(|code| code.unwrap_or(ResponseError::OperationNotAttempted.code())).collect()
}

/// Connection pools by coordinator address, so that a stalled coordinator delays no other.
#[derive(Debug, Default)]
pub(super) struct Coordinators(Mutex<HashMap<String, Arc<Pool>>>);

#[derive(Debug)]
struct Pool {
    permits: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

impl Coordinators {
    fn pool(&self, address: &str) -> Arc<Pool> {
        let new =
            || Arc::new(Pool { permits: Semaphore::new(MAX_CONNECTIONS), idle: Mutex::default() });
        Arc::clone(self.0.lock().entry(address.to_owned()).or_insert_with(new))
    }
}

impl Pool {
    async fn call(
        &self,
        cluster: &Cluster,
        address: &str,
        request: &AddPartitionsToTxnRequest,
    ) -> Result<AddPartitionsToTxnResponse, CallError> {
        let _permit = self.permits.acquire().await.ok();
        loop {
            let idle = self.idle.lock().pop();
            let (mut connection, is_new) = match idle {
                Some(connection) => (connection, false),
                None => (cluster.connect(address, "alluvium-transactions").await?, true),
            };
            match connection.call(VERSION, request, CALL_TIMEOUT).await {
                Ok(response) => {
                    self.idle.lock().push(connection);
                    return Ok(response);
                }
                Err(error) if is_new => return Err(error),
                // The coordinator may have closed the idle connection.
                Err(_) => {}
            }
        }
    }
}
