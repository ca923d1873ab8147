//! Resolves the partitions of a Produce request, and runs the checks that need no disk.

use std::ops::Range;

use alluvium_log_manager::Log;
use alluvium_log_manager::tasks::Disk;
use alluvium_record_format::{BatchHeader, Position};
use alluvium_recovery::VerificationGuard;
use kafka_protocol::ResponseError;

use super::{Request, TopicData, check_records, check_topic};
use crate::access::Access;
use crate::api::lookup::Local;
use crate::error::ApiError;
use crate::net::{Disconnect, Frame, Header};
use crate::state::BrokerState;

/// A produce request that has not been handed to its disks.
#[derive(Debug)]
pub(crate) struct PlannedProduce {
    pub(super) header: Header,
    pub(super) request: Request,
    pub(crate) frame: Frame,
    /// The capacity of the frame's buffer before the appends take their parts.
    pub(super) capacity: usize,
    pub(super) writes: Vec<Write>,
}

/// One partition's append.
#[derive(Debug)]
pub(super) struct Write {
    /// The topic's position in the request.
    pub(super) topic: usize,
    pub(super) index: i32,
    pub(super) records: Range<usize>,
    pub(super) target: Result<Local, ApiError>,
    pub(super) guard: Option<VerificationGuard>,
    /// The batch, if it can be the first of a replica.
    pub(super) first_batch: Option<Box<BatchHeader>>,
}

impl Write {
    pub(super) fn log(&self) -> Option<&Log> {
        self.target.as_ref().ok().map(Local::log)
    }

    /// Returns whether the records can be the first of their partition.
    pub(super) fn can_be_first(&self) -> bool {
        self.log().is_none_or(|it| it.log_end_offset().get() == 0)
    }
}

impl PlannedProduce {
    pub(crate) async fn new(
        state: &BrokerState,
        access: &Access<'_>,
        header: Header,
        frame: Frame,
    ) -> Result<Self, Disconnect> {
        let request = Request::read(&header, &frame.bytes)?;
        if let Some(replicas) = state.replicas() {
            replicas.await_leadership(request.topics.iter().flat_map(TopicData::keys)).await;
        }
        let writes = plan(state, access, &header, &request, &frame.bytes);
        Ok(Self { header, request, capacity: frame.bytes.capacity(), frame, writes })
    }

    pub(crate) fn disks(&self) -> impl Iterator<Item = &Disk> + Clone {
        self.writes.iter().filter_map(Write::log).map(Log::disk)
    }

    /// Returns whether the appends need the results of the connection's earlier appends:
    /// whether they have started the transaction, or were rejected by a new partition.
    pub(crate) fn depends_on_earlier_appends(&self, state: &BrokerState) -> bool {
        state.replicas().is_some()
            && (self.request.transactional_id.is_some()
                || self.writes.iter().any(Write::can_be_first))
    }
}

/// Resolves the partitions and runs the checks that precede an append.
fn plan(
    state: &BrokerState,
    access: &Access<'_>,
    header: &Header,
    request: &Request,
    frame: &[u8],
) -> Vec<Write> {
    // Transactional records without an ID are rejected during verification.
    let id = request.transactional_id.as_ref().filter(|_| is_transactional(request, frame));
    let transaction = id.map_or(Ok(()), |id| access.transaction(id));
    let mut last = None;
    let mut check =
        |topic: &TopicData, allowed: Result<(), ResponseError>, index, records: &[u8]| {
            allowed?;
            request.check_acks()?;
            let partition = Local::find_after(&mut last, state, topic.as_ref(), index)?;
            if request.transactional_id.is_some() && matches!(partition, Local::Sole(..)) {
                return Err(ApiError::new(
                    ResponseError::InvalidTxnState,
                    "transactions are not supported",
                ));
            }
            check_topic(partition.topic().0)?;
            check_records(header.version, records).map(|()| partition)
        };
    let mut writes = Vec::with_capacity(request.topics.iter().map(|it| it.partitions.len()).sum());
    for (position, topic) in request.topics.iter().enumerate() {
        let allowed = transaction.and_then(|()| access.topic_ref(topic.as_ref()));
        writes.extend(topic.partitions.iter().map(|data| {
            let records = data.records.clone().unwrap_or_default();
            let target = check(topic, allowed, data.index, &frame[records.clone()]);
            let index = data.index;
            Write { topic: position, index, records, target, guard: None, first_batch: None }
        }));
    }
    writes
}

fn is_transactional(request: &Request, frame: &[u8]) -> bool {
    let mut records =
        request.topics.iter().flat_map(|it| &it.partitions).filter_map(|it| it.records.clone());
    records.any(|range| {
        BatchHeader::parse(&frame[range], Position::new(0))
            .is_ok_and(|it| it.attributes().is_transactional())
    })
}
