//! Produce: appends records directly from the request buffer, without copying.
//!
//! A request is first planned, then appended on the threads of its disks, and then pending until
//! its syncs and its replication have ended.

pub(super) mod append;
pub(super) mod pending;
pub(super) mod plan;
mod sync;
mod verify;

use std::ops::Range;
use std::time::{Duration, Instant};

use alluvium_log_manager::append::ValidationError;
use alluvium_log_manager::tasks::Disk;
use alluvium_log_manager::{AppendError, Appended, LeaderRequest, Log};
use alluvium_record_format::{BatchHeader, Codec, Offset, Position, Timestamp, Uuid};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ApiKey, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;

use super::lookup::Local;
use crate::error::{ApiError, chain};
use crate::net::{Header, UsedDisks};
use crate::replicas::TopicRef;
use crate::state::BrokerState;
use crate::topic::{is_internal, leader_epoch};
use crate::wire::{Malformed, Reader};

/// On a full disk, every retry of every producer fails.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A decoded Produce request. Records are byte ranges of the frame.
#[derive(Debug)]
struct Request {
    transactional_id: Option<String>,
    acks: i16,
    timeout_ms: i32,
    topics: Vec<TopicData>,
}

#[derive(Debug)]
struct TopicData {
    name: String,
    id: Uuid,
    partitions: Vec<PartitionData>,
}

#[derive(Debug)]
struct PartitionData {
    index: i32,
    records: Option<Range<usize>>,
}

/// Returns the disks that a request may write to, given its start. Only its first partition is
/// known, because the records precede the next one.
pub(crate) fn predict_disks(state: &BrokerState, prefix: &[u8], used: &UsedDisks) -> Vec<Disk> {
    let Some((topic, index, is_only)) = first_partition(prefix) else { return Vec::new() };
    let first = Local::find(state, topic, index).map(|it| it.log().disk().clone());
    let others = if is_only { &[] } else { used.predict(&state.budget) };
    first.into_iter().chain(others.iter().cloned()).collect()
}

/// Returns the first partition of a Produce request, and whether the request has no other.
fn first_partition(prefix: &[u8]) -> Option<(TopicRef<'_>, i32, bool)> {
    let header =
        Header::parse(prefix, super::supports).ok().filter(|it| it.key == ApiKey::Produce)?;
    let mut reader = Reader::new(prefix, header.version >= 9);
    reader.skip(header.len).ok()?;
    reader.string().ok()?; // transactional ID
    reader.skip(6).ok()?; // acks and timeout
    let topics = reader.count().ok()?;
    let topic = match header.version {
        13.. => TopicRef::Id(reader.uuid().ok()?),
        _ => TopicRef::Name(reader.string().ok()??),
    };
    let partitions = reader.count().ok()?;
    Some((topic, reader.i32().ok()?, (topics, partitions) == (Some(1), Some(1))))
}

impl Request {
    fn read(header: &Header, frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, header.version >= 9);
        reader.skip(header.len)?;
        let transactional_id = reader.string()?.map(str::to_owned);
        let acks = reader.i16()?;
        let timeout_ms = reader.i32()?;
        let topics = reader.list(|reader| TopicData::read(header, reader))?;
        reader.tagged_fields()?;
        Ok(Self { transactional_id, acks, timeout_ms, topics })
    }

    const fn check_acks(&self) -> Result<(), ResponseError> {
        if matches!(self.acks, -1..=1) { Ok(()) } else { Err(ResponseError::InvalidRequiredAcks) }
    }
}

impl TopicData {
    fn read(header: &Header, reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (mut name, mut id) = (String::new(), Uuid::default());
        if header.version >= 13 {
            id = reader.uuid()?;
        } else {
            reader.string()?.unwrap_or_default().clone_into(&mut name);
        }
        let partitions = reader.list(|reader| {
            let (index, records) = (reader.i32()?, reader.bytes()?);
            reader.tagged_fields()?;
            Ok(PartitionData { index, records })
        })?;
        reader.tagged_fields()?;
        Ok(Self { name, id, partitions })
    }

    fn keys(&self) -> impl Iterator<Item = (TopicRef<'_>, i32)> {
        self.partitions.iter().map(|it| (self.as_ref(), it.index))
    }

    fn as_ref(&self) -> TopicRef<'_> {
        if self.id == Uuid::default() { TopicRef::Name(&self.name) } else { TopicRef::Id(self.id) }
    }

    fn response(&self, results: Vec<PartitionProduceResponse>) -> TopicProduceResponse {
        TopicProduceResponse::default()
            .with_name(TopicName(StrBytes::from_string(self.name.clone())))
            .with_topic_id(uuid::Uuid::from_bytes(self.id.into_bytes()))
            .with_partition_responses(results)
    }
}

fn check_topic(name: &str) -> Result<(), ApiError> {
    if is_internal(name) {
        let message = "clients cannot produce to an internal topic";
        return Err(ApiError::new(ResponseError::InvalidTopicException, message));
    }
    Ok(())
}

fn check_records(version: i16, records: &[u8]) -> Result<(), ApiError> {
    match first_batch(records) {
        FirstBatch::None => {
            let message = "the request must contain a complete record batch";
            Err(ApiError::new(ResponseError::InvalidRecord, message))
        }
        FirstBatch::Old => {
            let message = "only record batches with magic 2 are accepted";
            Err(ApiError::new(ResponseError::InvalidRecord, message))
        }
        FirstBatch::Current(Some(Codec::Zstd)) if version < 7 => {
            Err(ResponseError::UnsupportedCompressionType.into())
        }
        FirstBatch::Current(_) => Ok(()),
    }
}

fn accepted(index: i32, appended: &Appended, log: &Log) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(appended.first_offset.map_or(-1, Offset::get))
        .with_log_append_time_ms(appended.log_append_time.map_or(-1, Timestamp::get))
        .with_log_start_offset(log.log_start_offset().get())
}

/// The format of a partition's first batch.
enum FirstBatch {
    /// No complete batch.
    None,
    /// A batch of magic 0 or 1.
    Old,
    Current(Option<Codec>),
}

fn first_batch(records: &[u8]) -> FirstBatch {
    if records.get(MAGIC_AT).is_some_and(|magic| *magic < 2) {
        return FirstBatch::Old;
    }
    match BatchHeader::parse(records, Position::new(0)) {
        // Unknown magic or invalid size: the append reports the exact error.
        Err(_) if records.len() >= BatchHeader::LEN => FirstBatch::Current(None),
        Err(_) => FirstBatch::None,
        Ok(header) => match usize::try_from(header.size_bytes()) {
            Ok(size) if size <= records.len() => FirstBatch::Current(header.attributes().codec()),
            _ => FirstBatch::None,
        },
    }
}

/// An append error with its per-record errors.
struct Failure {
    api_error: ApiError,
    records: Vec<BatchIndexAndErrorMessage>,
    log_start_offset: i64,
}

impl Failure {
    /// Describes a failed append. Producers compare their own offsets with the log start offset.
    ///
    /// Source: `ReplicaManager.appendToLocalLog` in Kafka.
    fn of_append(error: &AppendError, log: &Log) -> Self {
        let api_error = ApiError::from(error);
        if api_error.code == ResponseError::KafkaStorageError.code() {
            report_storage_error(error, log);
        }
        let omits_start = matches!(
            ResponseError::try_from_code(api_error.code),
            Some(
                ResponseError::MessageTooLarge
                    | ResponseError::RecordListTooLarge
                    | ResponseError::CorruptMessage
                    | ResponseError::KafkaStorageError
            )
        );
        let log_start_offset = if omits_start { -1 } else { log.log_start_offset().get() };
        Self { api_error, records: record_errors(error), log_start_offset }
    }

    fn response(self, index: i32) -> PartitionProduceResponse {
        PartitionProduceResponse::default()
            .with_index(index)
            .with_error_code(self.api_error.code)
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(self.log_start_offset)
            .with_error_message(self.api_error.text())
            .with_record_errors(self.records)
    }
}

impl From<ApiError> for Failure {
    fn from(api_error: ApiError) -> Self {
        Self { api_error, records: Vec::new(), log_start_offset: -1 }
    }
}

/// Appends the records to a standalone broker's log, without a sync.
fn append_sole(log: &Log, records: &mut [u8]) -> Result<Appended, Failure> {
    let request = LeaderRequest::new(leader_epoch(log)).ignore_partial_batch();
    let appended = log.serving().deferring_syncs().append_as_leader(records, request);
    appended.map_err(|error| Failure::of_append(&error, log))
}

/// Logs an append that the disk failed, at most once per [`REPORT_INTERVAL`] in the process.
fn report_storage_error(error: &AppendError, log: &Log) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock();
    if last.is_none_or(|it| it.elapsed() >= REPORT_INTERVAL) {
        *last = Some(Instant::now());
        drop(last);
        tracing::error!(partition = log.name(), error = chain(error), "cannot append");
    }
}

fn record_errors(error: &AppendError) -> Vec<BatchIndexAndErrorMessage> {
    let AppendError::Refused { source: ValidationError::Records { records, .. }, .. } = error
    else {
        return Vec::new();
    };
    let of = |record: &alluvium_log_manager::append::RecordError| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(i32::try_from(record.index).unwrap_or(i32::MAX))
            .with_batch_index_error_message(Some(StrBytes::from_string(chain(&record.reason))))
    };
    records.iter().map(of).collect()
}

/// Position of the magic byte in every message format.
const MAGIC_AT: usize = 16;
